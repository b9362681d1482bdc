package redsync

import (
	"context"
	"log/slog"
	"strings"
	"time"
)

// repeat is a failed release that goes on in the background.
type repeat struct {
	value    string
	stop     chan struct{}
	released chan bool // gets the result
}

// startRepeat logs the error of a release, and repeats the release until the lease ends.
func (m *Mutex) startRepeat(ctx context.Context, err error) {
	if m.repeat == nil || m.repeat.value != m.value {
		slog.WarnContext(ctx, "redsync: a release has failed, so the lock may stay until its lease expires",
			"key", m.name, "error", err)
	}
	r := &repeat{value: m.value, stop: make(chan struct{}), released: make(chan bool, 1)}
	m.repeat = r
	// The caller may use m meanwhile.
	twin := &Mutex{
		name: m.name, expiry: m.expiry, timeoutFactor: m.timeoutFactor, acquireOnExtend: m.acquireOnExtend,
		pools: m.pools, quorum: m.quorum,
	}
	twin.mayArrive.Store(m.mayArrive.Load())
	go func() {
		r.released <- r.run(ctx, twin, err)
		close(r.released)
	}()
}

func (r *repeat) run(ctx context.Context, m *Mutex, err error) bool {
	end := time.Now().Add(m.expiry) // No extension has reached further.
	for pause := releasePause; mayPass(err) && time.Now().Before(end); pause = min(2*pause, time.Second) {
		select {
		case <-time.After(pause):
		case <-r.stop:
			return false
		}
		var released map[int]int64
		if released, err = m.release(ctx, r.value); len(released) >= m.quorum {
			return true
		}
	}
	return false
}

// mayPass reports whether a failed release may work later. The pools of redsync have no common types of errors.
func mayPass(err error) bool {
	return err != nil && !isTaken(err) &&
		!strings.Contains(err.Error(), "NOPERM") && !strings.Contains(err.Error(), "client is closed")
}

// stopRepeat ends the repeat for the present owner, and reports once whether that repeat has released the lock.
func (m *Mutex) stopRepeat() bool {
	r := m.repeat
	if r == nil || r.value != m.value {
		return false
	}
	select {
	case r.stop <- struct{}{}:
		return <-r.released
	case released := <-r.released:
		return released
	}
}
