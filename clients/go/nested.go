package redislock

import (
	"context"
	"slices"
)

// holdKey is the key of the context value with the innermost hold.
type holdKey struct{}

func innermost(ctx context.Context) *hold {
	h, _ := ctx.Value(holdKey{}).(*hold)
	return h
}

// enclosing returns those holds of a context and a client that have not ended, from the innermost outwards.
func enclosing(ctx context.Context, client *Client) (holds []*hold) {
	for h := innermost(ctx); h != nil; h = h.outer {
		if h.client == client && !h.ended.Load() && h.loss.Load() == nil {
			holds = append(holds, h)
		}
	}
	return holds
}

// Cause is like [context.Cause], but says why a lock was lost. If the lock of ctx or an enclosing lock was lost, Cause
// returns an error that wraps [ErrLost] and names the reason, also after [Mutex.Unlock].
func Cause(ctx context.Context) error {
	for h := innermost(ctx); h != nil; h = h.outer {
		if loss := h.loss.Load(); loss != nil {
			return *loss
		}
	}
	return context.Cause(ctx)
}

// isBlockedBy reports whether the Mutex cannot be locked before one of these holds has ended.
func (m *Mutex) isBlockedBy(holds []*hold) bool {
	for _, key := range m.settings.keys {
		held, allowed := 0, m.settings.holders
		for _, h := range holds {
			if slices.Contains(h.keys, key) {
				held, allowed = held+1, min(allowed, h.holders)
			}
		}
		if held > 0 && held >= allowed {
			return true
		}
	}
	return slices.Contains(holds, m.hold.Load())
}
