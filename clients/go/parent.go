package redislock

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// parent is the user's client for the master of a link. If the user closes it, the lanes would not notice that. Waits
// and extensions would then go on for ever.
type parent struct {
	detour                      // only fills the interface of a hook
	client    *redis.Client     // a clone, which has the same pool
	process   redis.ProcessHook // passes no hooks
	nextCheck atomic.Int64      // an instant
	isClosed  atomic.Bool
}

func newParent(client *redis.Client) *parent {
	p := &parent{client: client.WithTimeout(0)}
	p.client.Options().Limiter = nil
	p.client.AddHook(p)
	return p
}

// ProcessHook implements [redis.Hook].
func (p *parent) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	p.process = next
	return next
}

// isOrphan reports whether the user has closed the client. The idle lanes then close too.
func (k *link) isOrphan() bool {
	p := k.parent
	if p == nil || p.client.PoolStats().TotalConns > 0 {
		return false
	}
	// go-redis tells only by the error of a command. With a context that has ended, it sends nothing.
	if at := k.router.now(); !p.isClosed.Load() && at >= instant(p.nextCheck.Load()) {
		p.nextCheck.Store(int64(at.add(poll)))
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		if errors.Is(p.process(ended, redis.NewCmd(ended, "PING")), redis.ErrClosed) {
			p.isClosed.Store(true)
			k.renew()
		}
	}
	return p.isClosed.Load()
}
