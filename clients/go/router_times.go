package redislock

import (
	"cmp"
	"time"

	"github.com/redis/go-redis/v9"
)

// These values decide together when a wait with a limit gives up a silent request. renewPatience takes the later of two
// times:
//   - The time for a reply: wait.grace after the limit, or after the request if that is later. grantTime can lengthen
//     the grace, by at most maxSilence.
//   - The time for a connection. Until the first reply, this is the end of one connect timeout, which begins at
//     firstRequest. Otherwise it is fastestOpening plus waitGrace, counted from the request or from endOfIdleCheck,
//     whichever is later.
//
// Only a rest resets firstRequest. nextRequest moves only after lastReply has caught up with it. So new callers in
// an outage restart neither the connect timeout nor the idle check. No mutex orders these writes, so the values are
// estimates. No deadline of a lease is computed from them.

const (
	// defaultTimeout is the DialTimeout and the ReadTimeout of go-redis, if the user has set none.
	defaultTimeout = 5 * time.Second
	// idleCheckTime is how long it takes to notice a forgotten connection, and to get another one.
	idleCheckTime = maxIdleSilence + 500*time.Millisecond
)

// reached reports whether the server has replied at least once.
func (ro *router) reached() bool { return ro.lastReply.Load() != 0 }

// timeouts returns DialTimeout and ReadTimeout of the user's client. The second one is 0 or less for no limit.
func (ro *router) timeouts() (connect, read time.Duration) {
	switch client := ro.redis.(type) {
	case *redis.Client:
		connect, read = client.Options().DialTimeout, client.Options().ReadTimeout
	case *redis.ClusterClient:
		connect, read = client.Options().DialTimeout, client.Options().ReadTimeout
	case *failover:
		connect, read = client.options.DialTimeout, cmp.Or(client.options.ReadTimeout, defaultTimeout)
	}
	return cmp.Or(max(connect, 0), defaultTimeout), read
}

// timeoutOf returns how long the connection of a command may be silent before the command fails.
func (ro *router) timeoutOf(kind kind) time.Duration {
	_, read := ro.timeouts()
	switch {
	case !kind.isGuarded(): // A dead connection must not keep a lock command, whatever the user has set.
		return max(read, defaultTimeout)
	case read <= 0:
		return unlimited
	case kind == guardedWrite:
		return read + maxReplicaWait
	}
	return read
}

// recordRest gives the next opening a whole connect timeout. A rare job must not fail because its lane was closed.
func (ro *router) recordRest() {
	ro.firstRequest.Store(0)
	ro.isRested.Store(true)
}

func (ro *router) recordOpening(took time.Duration) {
	ro.isRested.Store(false)
	if fastest := ro.fastestOpening.Load(); fastest == 0 || int64(took) < fastest {
		ro.fastestOpening.Store(max(int64(took), 1))
	}
}

// patienceOfOpening returns how long a lane may open before another one begins, if a command has the given patience.
func (ro *router) patienceOfOpening(ofCommand time.Duration) time.Duration {
	fastest := time.Duration(ro.fastestOpening.Load())
	if fastest == 0 {
		return quiet
	}
	return max(ofCommand, backOff, 2*fastest)
}

// timeToConnect returns how long a request may take even if its wait is shorter. Until the first reply, all requests
// share one DialTimeout. Later, only the fastest opening counts, because a pause of the server can stretch any other.
func (ro *router) timeToConnect() time.Duration {
	if ro.reached() && !ro.isRested.Load() {
		return time.Duration(ro.fastestOpening.Load()) + waitGrace
	}
	timeout, _ := ro.timeouts()
	ro.firstRequest.CompareAndSwap(0, int64(ro.now()))
	return timeout - time.Duration(ro.now()-instant(ro.firstRequest.Load()))
}

// endOfIdleCheck returns when the connections of an idle time have been checked, or 0. A proxy may have forgotten them,
// so the first requests get the time for that, once for all callers.
func (ro *router) endOfIdleCheck(at instant) instant {
	lastReply := ro.lastReply.Load()
	if earlier := ro.nextRequest.Load(); earlier <= lastReply {
		ro.nextRequest.CompareAndSwap(earlier, int64(at))
	}
	woken := instant(ro.nextRequest.Load())
	if lastReply == 0 || woken < instant(lastReply).add(idleAfter) {
		return 0
	}
	return woken.add(idleCheckTime)
}
