package redislock

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// brief is how long a hold lasts before it listens for its loss. Shorter work causes no further command or connection.
const brief = 20 * time.Millisecond

// hold is a granted request. Until stopped is closed, deadline and lost belong to keepAlive.
type hold struct {
	*request
	token     int64
	granted   instant
	deadline  instant
	lost      bool
	cancel    context.CancelCauseFunc // ends the context of the work
	running   context.Context         // ends with the hold
	stop      context.CancelFunc      // ends running
	stopped   chan struct{}
	extending sync.WaitGroup // the LOCK.EXTEND commands without a reply
}

// startHold begins to extend the lease of a grant, and returns the context for the work.
func startHold(ctx context.Context, r *request, grant reply) (*hold, context.Context) {
	work, cancel := context.WithCancelCause(ctx)
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	h := &hold{
		request: r, token: grant.number, granted: now(), deadline: r.validUntil(grant.asked),
		cancel: cancel, running: running, stop: stop, stopped: make(chan struct{}),
	}
	go h.keepAlive(grant)
	return h, work
}

func (h *hold) lose() {
	h.lost = true
	h.stop()
	h.cancel(ErrLost)
}

// keepAlive extends the lease each time a third of the ttl has passed, and whenever the lock may have been lost. It
// returns when the hold has ended.
func (h *hold) keepAlive(grant reply) {
	defer close(h.stopped)
	grants, replies, lasting := h.client.grants, make(chan reply), time.After(brief)
	next, retry := grant.asked.add(h.ttl/3), h.ttl/20
	for {
		at := now()
		if at >= h.deadline {
			h.lose()
			return
		}
		if at >= next {
			next = at.add(h.ttl / 15) // If there is no reply by then, try another connection of the pool.
			h.extend(replies)
		}
		// Timers can stop while the machine is suspended, so check the clock at least once per second.
		pause := min(time.Duration(min(next, h.deadline)-at), time.Second)
		select {
		case <-h.running.Done():
			return
		case <-time.After(pause):
		case <-lasting:
			if grant.notifies {
				grants.listen()
			} else if grants.allows(forLosses) { // In a cluster, a waiter cannot name the channel.
				next = at
			}
		case <-h.woken:
			next, retry = at, min(retry, poll)
		case answer := <-replies:
			switch {
			case answer.err == nil && answer.number == 1:
				h.deadline = max(h.deadline, h.validUntil(answer.asked))
				next, retry = max(next, answer.asked.add(h.ttl/3)), h.ttl/20
				if answer.notifies {
					grants.listen()
				}
			case saysLost(answer):
				h.lose()
				return
			default:
				next = min(next, now().add(retry))
			}
		}
	}
}

// extend sends LOCK.EXTEND in the background, because a dead connection can delay the reply for a long time.
func (h *hold) extend(replies chan<- reply) {
	h.extending.Add(1)
	go func() {
		defer h.extending.Done()
		args := []any{h.unit.owner, h.ttl.Milliseconds(), "TOKEN", h.token}
		answer := h.client.runNotifying(h.running, forLosses, "EXTEND", h.keys, args...)
		select {
		case replies <- answer:
		case <-h.running.Done():
		}
	}()
}

// saysLost reports whether a reply to LOCK.EXTEND or LOCK.RELEASE means that the owner did not hold the lock.
func saysLost(answer reply) bool {
	return answer.err == nil && answer.number == 0 || redis.HasErrorPrefix(answer.err, "WRONGTYPE")
}
