package redislock

import (
	"context"
	"slices"
)

// holdsKey is the key of the context value that lists the enclosing holds of one client, from the outermost inwards.
type holdsKey struct{ client *Client }

func withHolds(ctx context.Context, client *Client, holds []*hold) context.Context {
	return context.WithValue(ctx, holdsKey{client}, holds)
}

// enclosing returns those holds of a context that have not ended.
func enclosing(ctx context.Context, client *Client) []*hold {
	holds, _ := ctx.Value(holdsKey{client}).([]*hold)
	return slices.DeleteFunc(slices.Clone(holds), func(h *hold) bool { return h.running.Err() != nil })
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
