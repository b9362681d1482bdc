package redislock

import (
	"context"
	"fmt"
	"slices"
)

// leaseKey is the key of the context value with the innermost lease.
type leaseKey struct{}

func innermost(ctx context.Context) *lease {
	l, _ := ctx.Value(leaseKey{}).(*lease)
	return l
}

// workContext is the context of a lease. It has the channel of the context inside, so its children need no goroutine.
type workContext struct {
	context.Context
	lease *lease
}

func (c workContext) Done() <-chan struct{} {
	c.readClock()
	return c.Context.Done()
}

func (c workContext) Err() error {
	c.readClock()
	return c.Context.Err()
}

func (c workContext) readClock() {
	for l := c.lease; l != nil; l = l.outer {
		l.isOverdue()
	}
}

// enclosing returns those leases of a context and a client that have not ended, from the innermost outwards.
func enclosing(ctx context.Context, client *Client) (leases []*lease) {
	for l := innermost(ctx); l != nil; l = l.outer {
		if l.client == client && !l.ended.Load() && !l.isLost() {
			leases = append(leases, l)
		}
	}
	return leases
}

// Cause is like [context.Cause], but says why a lock was lost. If the lock of ctx or an enclosing lock was lost, Cause
// returns an error that wraps [ErrLost] and names the reason, also after [Mutex.Unlock].
func Cause(ctx context.Context) error {
	for l := innermost(ctx); l != nil; l = l.outer {
		if loss := l.loss.Load(); loss != nil {
			return *loss
		}
		if l.isOverdue() {
			return fmt.Errorf("%w: %s", ErrLost, l.expiry())
		}
	}
	return context.Cause(ctx)
}

// isBlockedBy reports whether the Mutex cannot be locked before one of these leases has ended.
func (m *Mutex) isBlockedBy(leases []*lease) bool {
	for _, key := range m.settings.keys {
		held := 0
		allowed := m.settings.holders // The strictest mode among the holders counts.
		for _, l := range leases {
			if slices.Contains(l.keys, key) {
				held++
				allowed = min(allowed, l.holders)
			}
		}
		if held > 0 && held >= allowed {
			return true
		}
	}
	// Even in a mode with room, one Mutex has only one holder.
	return slices.Contains(leases, m.lease.Load())
}
