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
func (r *request) withdraw() { r.release(releaseTimeout, "CANCEL", refuse.Milliseconds()) }

// end gives up the lock. If the lock was lost, it returns [ErrLost] with the reason.
func (h *hold) end() error {
	h.stop()
	at := now()
	limit := min(time.Duration(h.deadline-at), releaseTimeout)
	if limit <= 0 {
		h.lose(expired)
	} else if h.client.open.Err() != nil {
		h.lose(closed)
	}
	h.cancel(nil)
	var answer reply
	reusable, early := false, at < h.grant.answered.add(h.atLeast)
	switch {
	case h.forfeit && (early || h.cooldown > 0): // LOCK.RELEASE would end the time of WithAtLeast, or the cooldown.
	case early:
		answer = h.keepForRest(limit)
	case h.nested && !h.pending && !h.forfeit: // The unit of work may need the keys again, which CANCEL would prevent.
		answer = h.release(limit, "TOKEN", h.grant.number)
		reusable = answer.number == 1
	default:
		answer = h.release(limit, "TOKEN", h.grant.number, "CANCEL", refuse.Milliseconds())
	}
	h.close(reusable)
	if answer.asked != 0 && saysLost(answer) {
		h.lose(gone)
	}
	if loss := h.loss.Load(); loss != nil {
		return *loss
	}
	return nil
}

// keepForRest lets the lease expire at the time of [WithAtLeast].
func (h *hold) keepForRest(limit time.Duration) reply {
	return within(limit, func() reply {
		h.extending.Wait() // An earlier LOCK.EXTEND that arrived later would make the lease longer again.
		return h.insist(false, func() call {
			rest := max(time.Duration(h.grant.answered.add(h.atLeast)-now()), 0).Milliseconds() + 1
			return call{name: "EXTEND", args: []any{h.unit.owner, rest, "TOKEN", h.grant.number, "EXACT"}}
		})
	})
}

// release sends LOCK.RELEASE. If the server has not answered within the limit, it goes on in the background.
func (r *request) release(limit time.Duration, options ...any) reply {
	release, repeated := call{name: "RELEASE", args: append([]any{r.unit.owner}, options...), once: true}, false
	if way := r.client.releasing.way(r.client); way != nil && limit == releaseTimeout {
		release.via = way.send
		answer := r.run(way.limit, release, "")
		if answer.err == nil || !isTemporary(answer.err) {
			return answer
		}
		limit, repeated = limit-time.Duration(answer.answered-answer.asked), mayHaveRun(answer.err)
	}
	return within(limit, func() reply { return r.insist(repeated, func() call { return release }) })
}

func within(limit time.Duration, run func() reply) reply {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return await(ctx, nil, run)
}

// insist repeats a command that ends a hold until the server answers, for a limited time. If repeated is true, the
// server may have run the command already.
func (r *request) insist(repeated bool, build func() call) reply {
	ctx, cancel := context.WithTimeout(context.Background(), refuse)
	defer cancel()
	for ; ; time.Sleep(poll) {
		c := build()
		c.via, c.once = r.client.redis.Process, true // A second RELEASE returns 0, even if the first one has worked.
		answer := r.run(ctx, c, "")
		if repeated && saysLost(answer) {
			return reply{err: errors.New("an earlier request may have released the lock")}
		}
		if answer.err == nil || !isTemporary(answer.err) || ctx.Err() != nil || r.client.links.life.Err() != nil {
			return answer
		}
		r.client.links.reloadSlots()
		repeated = repeated || mayHaveRun(answer.err)
	}
}
