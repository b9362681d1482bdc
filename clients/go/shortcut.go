package redislock

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// shortcut sends commands in the caller's goroutine, because a second goroutine would cost as much as the command.
// Nothing but a timeout interrupts go-redis, and a timeout costs the connection. So the shortcut is only for a server
// that answers at once.
type shortcut struct {
	timeout time.Duration
	last    atomic.Pointer[madeWay]
}

type madeWay struct {
	send redis.ProcessHook
	made time.Time
	// limit is for a command without a context. It ends the wait for a connection if somebody else has taken the idle
	// one. The commands of a moment share it, because a timer for each of them could wake another thread.
	limit context.Context
}

// way returns a way that sends a command through the user's client, and gives up after the timeout. It returns
// nil if the shortcut cannot be used at present.
func (s *shortcut) way(c *Client) *madeWay {
	client, ok := c.redis.(*redis.Client)
	if !ok || !c.prompt.Load() || client.PoolStats().IdleConns == 0 {
		return nil
	}
	if options := client.Options(); options.ReadTimeout < 0 || options.WriteTimeout < 0 {
		return nil // The connections may not support deadlines.
	}
	last := s.last.Load()
	if last == nil || time.Since(last.made) > brief { // The function has a copy of the hooks, and the user may add one.
		limit, cancel := context.WithCancel(context.Background())
		time.AfterFunc(s.timeout, cancel)
		last = &madeWay{withTimeout(client, s.timeout), time.Now(), limit}
		s.last.Store(last)
	}
	return last
}
