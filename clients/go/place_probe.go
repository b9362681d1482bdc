package redislock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// maxProbeTime is how long the probe may delay the first lock.
const maxProbeTime = time.Second

var errUnseen = errors.New("redislock: your client does not see the lock")

// placeProbe finds out whether the program's own commands see a lock. If they do not, a commit would write data that
// the program never reads.
type placeProbe struct {
	ended chan struct{}
	err   error // nil unless the mismatch is proved; it is set before the end
}

// noProbe serves a Client without a go-redis client of the user.
func noProbe() *placeProbe {
	p := &placeProbe{ended: make(chan struct{})}
	close(p.ended)
	return p
}

// awaitProbe returns an error if the caller must not get this grant. Concurrent callers share one probe.
func (r *request) awaitProbe(ctx context.Context, grant lockReply) error {
	left := time.Duration(validUntil(grant.asked, r.firstLease()) - grant.replied)
	limit := min(r.client.maxProbeTime, left/10)
	p := r.sharedProbe(grant.number, limit)
	select {
	case <-p.ended: // All later locks end here, and need no timer.
		return p.err
	default:
	}
	select {
	case <-p.ended:
		return p.err
	case <-time.After(limit):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-r.client.open.Done():
		return ErrClosed
	}
}

// sharedProbe returns the probe of the Client, and starts it if there is none.
func (r *request) sharedProbe(token int64, limit time.Duration) *placeProbe {
	for {
		if p := r.client.probe.Load(); p != nil {
			return p
		}
		if p := (&placeProbe{ended: make(chan struct{})}); r.client.probe.CompareAndSwap(nil, p) {
			go r.runProbe(p, token, limit)
			return p
		}
	}
}

func (r *request) runProbe(p *placeProbe, token int64, limit time.Duration) {
	defer close(p.ended)
	// The limit is no deadline, because go-redis could then close a connection that is only slow.
	ctx, cancel := context.WithTimeout(r.trace, handshakeTime)
	defer cancel() // This ends the retries of go-redis.
	verdict := within(limit, goSend(func() lockReply {
		// A failover client can be on a deposed master in the first round. The new connection then turns it to the
		// present one.
		for range 2 {
			if !r.clientMissesKey(ctx) || !r.isLiveWithoutHooks(ctx, token) {
				return lockReply{}
			}
		}
		return lockReply{err: errUnseen}
	}))
	if verdict.err == errUnseen {
		p.err = fmt.Errorf("%w %q, so it uses another server, database or key name than its options say: "+
			"let your hook or wrapper treat LOCK commands like all others", errUnseen, r.keys[0])
		r.client.probe.Store(nil) // The next grant probes again.
	}
}

// clientMissesKey asks with a write, because that reaches the master, and passes any cache.
func (r *request) clientMissesKey(ctx context.Context) bool {
	defer func() { _ = recover() }() // A mock may implement only Process.
	// The expiry has passed, so nobody sees the value. Another probe would take it for the lock.
	reply, err := r.client.redis.SetArgs(ctx, r.keys[0], 0, redis.SetArgs{Mode: "NX", ExpireAt: time.UnixMilli(1)}).Result()
	return reply == "OK" && err == nil
}

// isLiveWithoutHooks looks for the lock where the options say. It may have been lost meanwhile. And a hook may keep only
// the locks under another name, which is no mistake.
func (r *request) isLiveWithoutHooks(ctx context.Context, token int64) bool {
	via := r.client.redis.Process
	if node := r.router.clientOf(r.keys[0]); node != nil {
		pool := redis.NewClient(poolOptions(node))
		context.AfterFunc(ctx, func() { _ = pool.Close() })
		via = pool.Process
	}
	cmd := redis.NewCmd(ctx, "LOCK.FENCE", r.keys[0], token)
	cmd.SetFirstKeyPos(1)
	_ = via(ctx, once{cmd}) // The command keeps its error.
	isLive, _ := cmd.Bool()
	return isLive && cmd.Args()[1] == any(r.keys[0]) // The hooks inside a wrapper cannot be skipped.
}
