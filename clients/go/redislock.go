// Package redislock provides distributed locks on Redis and Valkey servers that have loaded the module redis-lock.
//
//	locks := redislock.New(redis.NewClient(&redis.Options{Addr: "localhost:6379"}))
//	err := locks.Do(ctx, "seat:42", func(ctx context.Context, token int64) error {
//		return locks.Guard(ctx, "seat:42", token, "SET", "seat:42:guest", "alice").Err()
//	})
//
// [Client.Do] extends the lease while its function runs, and cancels the context of the function if the lock is lost.
package redislock

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// Client acquires locks, and is safe for concurrent use. Create only one Client per program, because all locks of a
// Client share one pub/sub connection.
type Client struct {
	redis    redis.UniversalClient
	grants   *grants
	defaults []Option
	reached  atomic.Bool // the server has answered at least once
}

// New returns a [Client] that sends its commands through r. The default options apply to all locks of the Client.
func New(r redis.UniversalClient, defaults ...Option) *Client {
	return &Client{redis: r, grants: newGrants(r), defaults: defaults}
}

// Do waits for the lock of key, runs the given function, and releases the lock.
//
// If the lock is lost, Do cancels the context of the given function with the cause [ErrLost]. To reject late writes,
// send the fencing token with every write: see [Client.Guard] and [ExecFenced].
//
// Do returns the error of the given function, joined with [ErrLost] if the lock was lost before the function returned.
// If ctx ends while Do waits for the lock, Do returns the reason why ctx ended.
//
// Locks that are requested with the context of the given function belong to the same unit of work: see [ErrDeadlock]
// and [ErrNested].
func (c *Client) Do(
	ctx context.Context, key string, work func(ctx context.Context, token int64) error, options ...Option,
) (err error) {
	m := c.Mutex(key, options...)
	held, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	defer func() { // also after a panic
		if lost := m.Unlock(); lost != nil && !errors.Is(err, ErrLost) {
			err = errors.Join(lost, err)
		}
	}()
	return work(held, m.Token())
}
