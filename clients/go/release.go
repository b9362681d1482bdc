package redislock

import (
	"context"
	"errors"
	"time"
)

const (
	// refuse is how long the server rejects LOCK.ACQUIRE from an owner after LOCK.RELEASE with the option CANCEL.
	refuse = 10 * time.Second
	// releaseTimeout is the maximum time that Unlock and a cancelled Lock wait for the server.
	releaseTimeout = 500 * time.Millisecond
)

// withdraw removes the owner from the wait queue, and from the lock if the server has granted it meanwhile.
func (r *request) withdraw() {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	await(ctx, func() reply { return r.release("CANCEL", refuse.Milliseconds()) })
}

// end gives up the lock, and returns [ErrLost] if it was lost. If the server does not answer in time, the command is
// repeated in the background.
func (h *hold) end() error {
	h.stop()
	<-h.stopped
	left := time.Duration(h.deadline - now())
	lost := h.lost || left <= 0
	h.cancel(nil)
	ctx, cancel := context.WithTimeout(context.Background(), min(left, releaseTimeout))
	defer cancel()
	var answer reply
	reusable := false
	switch {
	case lost && h.cooldown > 0: // LOCK.RELEASE would end the cooldown.
	case h.rest() > 0:
		answer = await(ctx, h.keepForRest)
	case h.nested && !h.pending && !lost: // The unit of work may need the keys again, which CANCEL would prevent.
		answer = await(ctx, func() reply { return h.release("TOKEN", h.token) })
		reusable = answer.number == 1
	default:
		answer = await(ctx, func() reply { return h.release("TOKEN", h.token, "CANCEL", refuse.Milliseconds()) })
	}
	h.close(reusable)
	if lost || saysLost(answer) {
		return ErrLost
	}
	return nil
}

// rest returns what remains of the time of [WithAtLeast].
func (h *hold) rest() time.Duration { return time.Duration(h.granted.add(h.atLeast) - now()) }

// keepForRest lets the lease expire at the time of [WithAtLeast].
func (h *hold) keepForRest() reply {
	h.extending.Wait() // An earlier LOCK.EXTEND that arrived later would make the lease longer again.
	return h.client.insist(func() command {
		return newCommand("EXTEND", h.keys, h.unit.owner, max(h.rest().Milliseconds(), 1), "TOKEN", h.token, "EXACT")
	})
}

func (r *request) release(options ...any) reply {
	args := append([]any{r.unit.owner}, options...)
	return r.client.insist(func() command { return newCommand("RELEASE", r.keys, args...) })
}

// insist repeats a command that ends a hold until the server answers, for a limited time.
func (c *Client) insist(build func() command) reply {
	ctx, cancel := context.WithTimeout(context.Background(), refuse)
	defer cancel()
	for repeated := false; ; time.Sleep(poll) {
		cmd := build()
		cmd.once = true // A second RELEASE returns 0, even if the first one released the lock.
		answer := c.run(ctx, cmd)
		if repeated && saysLost(answer) {
			return reply{err: errors.New("an earlier request may have released the lock")}
		}
		if answer.err == nil || ctx.Err() != nil || !isTemporary(answer.err) {
			return answer
		}
		repeated = repeated || mayHaveRun(answer.err)
	}
}
