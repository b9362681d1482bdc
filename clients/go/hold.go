package redislock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// brief is how long a hold lasts before it listens for its loss. Shorter work causes no further command, connection or
// goroutine.
const brief = 20 * time.Millisecond

// hold is a granted request. While keepAlive runs, deadline, trouble and forfeit belong to it.
type hold struct {
	*request
	grant    reply // has the token
	deadline instant
	trouble  error // why the last LOCK.EXTEND has failed, unless a later one has succeeded
	loss     atomic.Pointer[error]
	forfeit  bool  // the lock was lost, and not only given up by Close
	outer    *hold // the enclosing hold, of any client

	work   context.Context
	cancel context.CancelCauseFunc // ends work

	ended     atomic.Bool
	keeping   sync.WaitGroup // keepAlive
	extending sync.WaitGroup // the LOCK.EXTEND commands without a reply
}

// startHold plans the extensions of a grant.
func startHold(ctx context.Context, r *request, grant reply) *hold {
	h := &hold{
		request: r, grant: grant, deadline: r.validUntil(grant.asked),
		outer: innermost(ctx),
	}
	h.work, h.cancel = context.WithCancelCause(context.WithValue(ctx, holdKey{}, h))
	r.client.starter.add(h, min(grant.answered.add(brief), grant.asked.add(r.ttl/3)))
	return h
}

// stop ends the extensions.
func (h *hold) stop() {
	h.ended.Store(true)
	if !h.client.starter.remove(h) {
		h.wake()
		h.keeping.Wait()
	}
}

// lose tells the work. The cause is ErrLost itself, because programs compare it with ==.
func (h *hold) lose(reason string) {
	// The error of the server is only text here. Otherwise, a loss could pass for a timeout or a refusal.
	loss := fmt.Errorf("%w: %s", ErrLost, reason)
	if h.trouble != nil {
		loss = fmt.Errorf("%w; the last error of LOCK.EXTEND was: %v", loss, h.trouble)
	}
	h.forfeit = h.forfeit || reason != closed
	if h.loss.CompareAndSwap(nil, &loss) {
		h.cancel(ErrLost)
		h.warn("redislock: a lock was lost", loss)
	}
}

const (
	expired = "its lease has expired"
	gone    = "the server no longer has it"
	closed  = "the Client was closed"
)

func (h *hold) warn(message string, err error) {
	h.log().WarnContext(h.work, message, "keys", h.keys, "owner", h.unit.owner, "error", err)
}

var errSilent = errors.New("the server does not answer")

// keepAlive extends the lease each time a third of the ttl has passed, and whenever the lock may have been lost. It
// returns when the hold has ended.
func (h *hold) keepAlive() {
	defer h.keeping.Done()
	running, stop := context.WithCancel(context.WithoutCancel(h.work))
	defer stop()
	links, notices, replies := h.client.links, h.client.notices, make(chan reply)
	next := h.grant.asked.add(h.ttl / 3)
	if h.grant.channel == notices.channel {
		links.listen(h.request, h.grant)
	} else if notices.allows(forLosses) { // The server does not report a loss on a shard channel.
		next = 0
	}
	tries, failures, unanswered := 0, 0, 0
	for !h.ended.Load() {
		at := now()
		if at >= h.deadline {
			if h.trouble == nil && unanswered > 0 {
				h.trouble = errSilent
			}
			h.lose(expired)
			return
		}
		if at >= next {
			if unanswered >= 2 { // Both ways are silent.
				links.with(running, h.request, (*link).retirePool)
			}
			// Every second try uses the user's client, which follows redirections, and may connect through a hook.
			via := h.client.redis.Process
			if tries%2 == 0 {
				via = links.ownWay(h)
			}
			h.extend(running, via, replies)
			tries, unanswered = tries+1, unanswered+1
			next = at.add(h.ttl / 15) // If there is no reply by then, try another connection.
		}
		// Timers can stop while the machine is suspended, so check the clock at least once per second.
		pause := min(time.Duration(min(next, h.deadline)-at), time.Second)
		select {
		case <-time.After(pause):
		case <-h.client.open.Done():
			h.lose(closed)
			return
		case <-h.woken:
			next, tries = at, 0
		case answer := <-replies:
			switch unanswered = 0; {
			case answer.err == nil && answer.number == 1:
				h.deadline, h.trouble = max(h.deadline, h.validUntil(answer.asked)), nil
				next, tries, failures = max(next, answer.asked.add(h.ttl/3)), 0, 0
				links.listen(h.request, answer)
			case saysLost(answer):
				h.lose(gone)
				return
			default:
				h.trouble = answer.err
				if doubtsMaster(answer.err) {
					links.lookAgain(running, h.request)
				}
				retry := min(time.Duration(failures)*redial, h.ttl/20, time.Second)
				next, failures = min(next, answer.answered.add(retry)), failures+1
			}
		}
	}
}

// extend sends LOCK.EXTEND in the background, because a dead connection can delay the reply for a long time.
func (h *hold) extend(running context.Context, via redis.ProcessHook, replies chan<- reply) {
	h.extending.Add(1)
	go func() {
		args := []any{h.unit.owner, h.ttl.Milliseconds(), "TOKEN", h.grant.number}
		extension := call{name: "EXTEND", args: args, once: true, via: via}
		answer := h.runNotifying(running, extension, forLosses)
		if saysLost(answer) { // A DialHook can lead the user's client to another server than the package's own pool.
			extension.via = h.client.redis.Process
			second := within(patience, func() reply { return h.runNotifying(running, extension, forLosses) })
			if second.err == nil {
				answer = second
			}
		}
		h.extending.Done()
		select {
		case replies <- answer:
			if answer.err != nil && !saysLost(answer) {
				h.warn("redislock: a lease could not be extended", answer.err)
			}
		case <-running.Done():
		}
	}()
}

// saysLost reports whether a reply to LOCK.EXTEND or LOCK.RELEASE means that the owner did not hold the lock.
func saysLost(answer reply) bool {
	if answer.err == nil {
		return answer.number == 0
	}
	return code(answer.err) == "WRONGTYPE" || code(answer.err) == "STALE"
}
