package redislock

import (
	"context"
	"errors"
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
)

// request is one call of Lock.
type request struct {
	*settings
	client  *Client
	unit    *unit
	nested  bool          // the owner is that of an enclosing lock
	pending bool          // the server may still act on an earlier LOCK.ACQUIRE
	woken   chan struct{} // says when to ask the server again
}

func newRequest(client *Client, s *settings, outer []*hold) *request {
	r := &request{settings: s, client: client}
	if n := len(outer); n > 0 && outer[n-1].unit.admit(s.keys, outer) {
		r.unit, r.nested = outer[n-1].unit, true
	} else {
		r.unit = newUnit(s.name, s.keys)
	}
	r.woken = client.grants.join(r.unit.owner)
	return r
}

// close ends the request. If reusable is true, nothing of the request remains on the server.
func (r *request) close(reusable bool) {
	r.client.grants.leave(r.unit.owner, r.woken)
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

// send sends LOCK.ACQUIRE once.
func (r *request) send(ctx context.Context, use use, options ...any) reply {
	// The first lease covers WithAtLeast. So that time survives a crash, and the server checks it before the work.
	args := append([]any{r.unit.owner, max(r.ttl, r.atLeast).Milliseconds()}, r.mode...)
	if r.cooldown > 0 {
		args = append(args, "COOLDOWN", r.cooldown.Milliseconds())
	}
	args = append(args, options...)
	answer := await(ctx, func() reply { return r.client.runNotifying(ctx, use, "ACQUIRE", r.keys, args...) })
	r.pending = r.pending || ctx.Err() != nil || answer.err != nil && mayHaveRun(answer.err)
	return answer
}

func (r *request) try(ctx context.Context) reply {
	answer := r.send(ctx, forLosses)
	if answer.err == redis.Nil {
		answer.err = ErrTaken
	} else if answer.err == nil && now() >= r.validUntil(answer.asked) {
		answer.err = ErrLost // The reply took longer than the lease.
	}
	return answer
}

// queue repeats the request until the lock is granted, ctx ends, or a permanent error occurs.
func (r *request) queue(ctx context.Context) reply {
	grants := r.client.grants
	keep := min(maxKeep, r.ttl) // The server accepts neither above redislock.max-ttl-ms.
	var trouble error           // the error of the last request
	for missed := false; ; {
		answer := r.send(ctx, forGrants, "QUEUE", keep.Milliseconds())
		pause := poll
		switch err := answer.err; {
		case ctx.Err() != nil: // handled below
		case err == nil && now() < r.validUntil(answer.asked):
			if missed {
				grants.reconnect()
			}
			return answer
		case err == nil: // The reply took longer than the lease.
			pause = 0
		case err == redis.Nil:
			trouble = nil
			if answer.notifies && grants.listen() {
				pause = min(time.Second, keep/3)
			}
		case errors.Is(err, ErrTaken), isTemporary(err) && (r.client.reached.Load() || isRefusal(err)):
			trouble = err
		default:
			return answer
		}
		select {
		case <-r.woken:
			missed = false
		case <-time.After(pause):
			missed = pause == time.Second
		case <-ctx.Done():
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
	if err := r.send(ctx, forLosses).err; err != redis.Nil && isRefusal(err) {
		return err
	}
	return nil
}
