package redsync

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

const (
	// logAfter is how long Lock may meet only errors or a quarantine before it logs that.
	logAfter = 5 * time.Second
	// maxForeignKeys limits the memory of foreignKeys.
	maxForeignKeys = 1000
)

// wait logs what the error of one call of Lock would tell too late, or not at all.
type wait struct {
	mutex        *Mutex
	trouble      error // the error of the last try, unless the lock was taken
	troubleSince time.Time
	probed       time.Time // when the wait last looked for a quarantine
	warned       bool
	turn         chan struct{} // nil unless the caller waits behind others of this process
}

func newWait(m *Mutex) *wait { return &wait{mutex: m, probed: time.Now()} }

// try asks for the lock once, unless the caller waits for its turn.
func (w *wait) try(ctx context.Context, value string, options []any) (bool, error) {
	if w.turn != nil {
		return false, nil
	}
	m := w.mutex
	// In a quarantine, the server returns an error only to a request without QUEUE. The position in the queue stays.
	isQueued := m.position != 0
	if isQueued && !w.warned && time.Since(w.probed) >= logAfter {
		w.probed = time.Now()
		ok, err := m.hold(ctx, "LOCK.ACQUIRE", value)
		if ok {
			return true, nil
		}
		if err != nil && strings.Contains(err.Error(), "QUARANTINE") {
			w.warn("redsync: a wait has met a quarantine", err)
		}
	}
	asked := time.Now()
	m.metForeignKey = false
	ok, err := m.hold(ctx, "LOCK.ACQUIRE", value, options...)
	switch {
	case ctx.Err() != nil: // The error is the caller's own doing.
	case isTaken(err) && m.metForeignKey:
		w.fail(asked, errForeign)
	case err == nil || isTaken(err):
		w.trouble = nil
	default:
		w.fail(asked, err)
	}
	return ok, err
}

// fail records the error of a try, and logs it if the errors last.
func (w *wait) fail(asked time.Time, err error) {
	if w.trouble == nil {
		w.troubleSince = asked
	}
	w.trouble = err
	if time.Since(w.troubleSince) >= logAfter {
		w.warn("redsync: a wait has met only errors for 5 s", err)
	}
}

// end logs the error of the last try, unless Lock returns that error.
func (w *wait) end(result error) {
	if w.trouble != nil && w.trouble != result {
		w.warn("redsync: a wait has ended after an error", w.trouble)
	}
}

// warn logs at most one line for each wait.
func (w *wait) warn(message string, err error) {
	if w.warned {
		return
	}
	if err == errForeign {
		isNew := w.mutex.foreignKeys.add(w.mutex.name)
		if !isNew {
			return
		}
	}
	w.warned = true
	slog.Warn(message, "key", w.mutex.name, "error", err)
}

// foreignKeys has the keys for which WRONGTYPE has been logged. That reply is frequent while some programs still use
// the original redsync.
type foreignKeys struct {
	mu   sync.Mutex
	keys map[string]bool
}

// add reports whether the key is new.
func (f *foreignKeys) add(key string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.keys[key] {
		return false
	}
	if f.keys == nil || len(f.keys) >= maxForeignKeys {
		f.keys = map[string]bool{}
	}
	f.keys[key] = true
	return true
}
