package redislock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// The probe follows the first grant, and asks two questions through the user's client.
//
// The first is whether the client's connections see the hold. The package's own connections miss a DialHook and a
// SELECT, and a lock in another place would exclude nobody. So no caller gets a lock until the answer is yes.
//
// The second is whether the program's own commands see the key. If a hook treats them differently, a commit would write
// data that the program never reads. Here, only a proved mismatch leads to a refusal.

// maxProbeTime is how long the second question may delay the first lock.
const maxProbeTime = time.Second

var (
	errUnseen    = errors.New("redislock: your client does not see the lock")
	errUnchecked = errors.New("redislock: your client has not confirmed that it sees the first lock")
)

// placeProbe is one run of the probe.
type placeProbe struct {
	ended chan struct{}
	err   error // nil if the callers may have their locks; it is set before the end
}

// noProbe serves a Client without a go-redis client of the user.
func noProbe() *placeProbe {
	p := &placeProbe{ended: make(chan struct{})}
	close(p.ended)
	return p
}

// awaitProbe returns an error if the caller must not get this grant. Concurrent callers share one probe.
func (r *request) awaitProbe(ctx context.Context, grant lockReply) (hasWaited bool, err error) {
	p := r.sharedProbe(grant)
	select {
	case <-p.ended: // All later locks end here, and need no timer.
		return false, p.err
	default:
	}
	// The user's client may need its first connection too.
	connectTimeout, _ := r.router.timeouts()
	r.client.firstProbe.CompareAndSwap(0, int64(r.now()))
	connected := instant(r.client.firstProbe.Load()).add(connectTimeout)
	r.patientUntil = max(r.patientUntil, connected)
	if _, err := awaitPatiently(ctx, r, p.ended, nil); err == errSilent {
		return true, fmt.Errorf("%w: %w", errUnchecked, errTimeout)
	} else if err != nil {
		return true, err
	}
	return true, p.err
}

// sharedProbe returns the probe of the Client, and starts it if there is none.
func (r *request) sharedProbe(grant lockReply) *placeProbe {
	for {
		if p := r.client.probe.Load(); p != nil {
			return p
		}
		if p := (&placeProbe{ended: make(chan struct{})}); r.client.probe.CompareAndSwap(nil, p) {
			go r.runProbe(p, grant)
			return p
		}
	}
}

func (r *request) runProbe(p *placeProbe, grant lockReply) {
	defer close(p.ended)
	connectTimeout, _ := r.router.timeouts()
	ctx, cancel := context.WithTimeout(r.trace, connectTimeout+handshakeTime)
	defer cancel() // This ends the retries of go-redis.

	if grant.isSent { // Otherwise, a hook has answered, as that of a mock does.
		p.err = r.probeConnections(ctx, grant.number)
	}
	if p.err == nil {
		left := time.Duration(validUntil(grant.asked, r.firstLease()) - r.now())
		p.err = r.probeCommands(ctx, grant.number, min(r.client.maxProbeTime, left/10))
	}
	if p.err != nil {
		r.client.probe.Store(nil) // The next grant probes again.
	}
}

// probeConnections asks the first question. If it stays open, the error is temporary unless that of the client is not.
func (r *request) probeConnections(ctx context.Context, token int64) error {
	// A failover client can be on a deposed master in the first round. The sentinels then turn it to the present one.
	for round := range 2 {
		time.Sleep(time.Duration(round) * poll)
		var seen lockReply
		select {
		case seen = <-goSend(func() lockReply { return r.isLive(ctx, token, r.askUsersClient) }):
		case <-ctx.Done(): // The client may have no ReadTimeout.
			seen.err = errTimeout
		}
		switch {
		case seen.err == nil && seen.number == 1:
			return nil
		case !saysLost(seen) && !redis.HasErrorPrefix(seen.err, "unknown command"):
			return fmt.Errorf("%w: %w", errUnchecked, seen.err)
		}
		if own := r.isLive(ctx, token, r.askOwnConnections); own.err != nil || own.number != 1 {
			return errUnchecked // The lock may have been lost meanwhile.
		}
	}
	return fmt.Errorf("%w %q that the package has got on its own connections: "+
		"use the option Dialer instead of a DialHook, and DB instead of SELECT", errUnseen, r.keys[0])
}

// isLive asks whether a token is live. An ACL can deny LOCK.FENCE, and a cluster client can send it to a replica. A
// hook or a proxy may not know it. An extension that is too short to change the lease then takes its place.
func (r *request) isLive(ctx context.Context, token int64, ask func(context.Context, []any) result) lockReply {
	answer := ask(ctx, []any{"LOCK.FENCE", r.keys[0], token})
	isUnknown := answer.value == int64(0) || redis.HasErrorPrefix(answer.err, "unknown command")
	if isUnknown || code(answer.err) == "NOPERM" || code(answer.err) == "READONLY" {
		answer = ask(ctx, r.words(extendVerb, []any{r.owner.name, 1, "TOKEN", token}, ""))
	}
	number, err := answer.number()
	return lockReply{number: number, err: err}
}

func (r *request) askUsersClient(ctx context.Context, words []any) result {
	cmd := newLockCmd(ctx, words)
	err := r.client.redis.Process(ctx, cmd)
	return result{cmd.Val(), err}
}

func (r *request) askOwnConnections(ctx context.Context, words []any) result {
	return r.router.newExchange(ctx, release).send(words)
}

// probeCommands asks the second question.
func (r *request) probeCommands(ctx context.Context, token int64, limit time.Duration) error {
	// The limit is no deadline, because go-redis could then close a connection that is only slow.
	verdict := within(limit, goSend(func() lockReply {
		for range 2 { // The master can change in the first round.
			if !r.clientMissesKey(ctx) || !r.isLiveWithoutHooks(ctx, token) {
				return lockReply{}
			}
		}
		return lockReply{err: errUnseen}
	}))
	if verdict.err != errUnseen {
		return nil
	}
	return fmt.Errorf("%w %q, so it uses another server, database or key name than its options say: "+
		"let your hook treat LOCK commands like all others", errUnseen, r.keys[0])
}

// clientMissesKey asks with a write, because that reaches the master, and passes any cache.
func (r *request) clientMissesKey(ctx context.Context) bool {
	// The expiry has passed, so nobody sees the value. Another probe would take it for the lock.
	reply, err := r.client.redis.SetArgs(ctx, r.keys[0], 0, redis.SetArgs{Mode: "NX", ExpireAt: time.UnixMilli(1)}).Result()
	return reply == "OK" && err == nil
}

// isLiveWithoutHooks looks for the lock where the options say. It may have been lost meanwhile. And a hook may keep only
// the locks under another name, which is no mistake.
func (r *request) isLiveWithoutHooks(ctx context.Context, token int64) bool {
	node := r.router.clientOf(r.keys[0])
	if node == nil {
		return false
	}
	pool := redis.NewClient(ownOptions(node))
	context.AfterFunc(ctx, func() { _ = pool.Close() })
	isLive, _ := pool.Do(ctx, "LOCK.FENCE", r.keys[0], token).Bool()
	return isLive
}
