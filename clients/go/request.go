package redislock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// maxKeep is the maximum time for which a waiter keeps its position in the queue without a new request.
	maxKeep = 5 * time.Second
	// poll is the pause before a command is repeated, if no message will say when to repeat it.
	poll = 50 * time.Millisecond
	// askTimeout is the maximum time for which Lock asks the server for the reason after its wait has ended.
	askTimeout = 250 * time.Millisecond
	// patience is the maximum time for which Lock waits for a reply without watching its context.
	patience = 100 * time.Millisecond
)

var errLate = errors.New("the reply of the server took longer than the lease")

// request is one call of Lock.
type request struct {
	*settings
	client  *Client
	unit    *unit
	nested  bool          // the owner is that of an enclosing lock
	pending bool          // the server may still act on an earlier LOCK.ACQUIRE
	woken   chan struct{} // says when to ask the server again
	link    *link         // nil until the request needs the package's own connections
}

func newRequest(client *Client, s *settings, outer []*hold) *request {
	r := &request{settings: s, client: client, woken: make(chan struct{}, 1)}
	if len(outer) > 0 && outer[0].unit.admit(s.keys, outer) {
		r.unit, r.nested = outer[0].unit, true
	} else {
		r.unit = newUnit(s.name, s.keys)
	}
	client.notices.join(r)
	return r
}

func (r *request) wake() {
	select {
	case r.woken <- struct{}{}:
	default: // already woken
	}
}

// close ends the request. If reusable is true, nothing of the request remains on the server.
func (r *request) close(reusable bool) {
	r.client.notices.leave(r)
	r.client.links.leave(r)
	r.unit.dismiss(r.keys, reusable)
}

// acquire returns the grant. If there is none, it withdraws and closes the request.
func (r *request) acquire(ctx context.Context, waits bool) (answer reply) {
	if waits {
		answer = r.queue(ctx)
	} else {
		answer = r.try(ctx)
	}
	if answer.err == nil {
		return answer
	}
	refused := errors.Is(answer.err, ErrDeadlock) || !waits && (answer.err == ErrTaken || isRefusal(answer.err))
	reusable := refused && !r.pending
	if !reusable {
		r.withdraw()
	}
	r.close(reusable)
	return answer
}

// send sends LOCK.ACQUIRE. The server repeats its reply if the owner has the lock already.
func (r *request) send(ctx context.Context, use use, options ...any) reply {
	// The first lease covers WithAtLeast. So that time survives a crash, and the server checks it before the work.
	args := append([]any{r.unit.owner, max(r.ttl, r.atLeast).Milliseconds()}, r.mode...)
	if r.cooldown > 0 {
		args = append(args, "COOLDOWN", r.cooldown.Milliseconds())
	}
	acquire := call{name: "ACQUIRE", args: append(args, options...), once: true}
	if way := r.client.acquiring.way(r.client); way != nil {
		acquire.via = way.send
		if answer := r.note(r.runNotifying(ctx, acquire, use)); answer.err == nil || !doubtsMaster(answer.err) {
			return answer
		}
	}
	// A waiter repeats its request itself, because go-redis would stay with an old master.
	acquire.via, acquire.once = r.client.redis.Process, use == forGrants && r.client.reached.Load()
	answer := await(ctx, r.client.open.Done(), func() reply { return r.runNotifying(ctx, acquire, use) })
	r.pending = r.pending || ctx.Err() != nil
	return r.note(answer)
}

// note remembers whether the server may still act on a LOCK.ACQUIRE, and explains its error.
func (r *request) note(answer reply) reply {
	r.pending = r.pending || answer.err != nil && mayHaveRun(answer.err)
	answer.err = explain(answer.err)
	return answer
}

func (r *request) try(ctx context.Context) reply {
	answer := r.send(ctx, forLosses)
	if answer.err == redis.Nil {
		answer.err = ErrTaken
	} else if answer.err == nil && answer.answered >= r.validUntil(answer.asked) {
		answer.err = fmt.Errorf("%w: %w", ErrLost, errLate)
	} else if answer.err != nil && r.client.reached.Load() && doubtsMaster(answer.err) {
		r.client.links.lookAgain(ctx, r) // for the next caller
	}
	return answer
}

// queue repeats the request until the lock is granted, ctx ends, or a permanent error occurs.
func (r *request) queue(ctx context.Context) reply {
	links := r.client.links
	keep := min(maxKeep, r.ttl) // The server accepts neither above redislock.max-ttl-ms.
	var trouble error           // the error of the last request
	for missed := false; ; {
		answer := r.send(ctx, forGrants, "QUEUE", keep.Milliseconds())
		pause := min(poll, keep/3)
		switch err := answer.err; {
		case ctx.Err() != nil, r.client.open.Err() != nil: // handled below
		case err == nil && answer.answered < r.validUntil(answer.asked):
			if missed { // The subscription may lead to an old master.
				links.lookAgain(ctx, r)
			}
			return answer
		case err == nil:
			trouble, pause = errLate, 0
		case err == redis.Nil:
			if trouble = nil; links.listen(r, answer) {
				pause = min(time.Second, keep/3)
			}
		case errors.Is(err, ErrTaken), isTemporary(err) && (r.client.reached.Load() || isRefusal(err)):
			if trouble = err; doubtsMaster(err) {
				links.lookAgain(ctx, r)
			}
		default:
			return answer
		}
		select {
		case <-r.woken:
			missed = false
		case <-time.After(pause):
			missed = pause == time.Second
		case <-ctx.Done():
		case <-r.client.open.Done():
			return reply{err: ErrClosed}
		}
		if ctx.Err() != nil {
			if trouble == nil && ctx.Err() == context.DeadlineExceeded {
				trouble = r.askWhy()
			}
			r.pending = true // The owner is still in the queue, whatever the cause of ctx says.
			return reply{err: afterWait(context.Cause(ctx), trouble)}
		}
	}
}

// askWhy returns the server's reason for not granting the lock, or nil if others hold it. In quarantine, the server
// lets owners wait, and returns an error only if the request does not wait.
func (r *request) askWhy() error {
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	switch err := r.send(ctx, forLosses).err; {
	case err == nil || err == redis.Nil:
		return nil
	case isRefusal(err):
		return err
	}
	return errSilent
}
