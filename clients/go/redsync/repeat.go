package redsync

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"
)

// maxErrorPause is the longest pause before a failed release is repeated.
const maxErrorPause = time.Second

// repeat is a failed release that goes on in the background.
type repeat struct {
	value    string        // the owner
	stop     chan struct{} // has no buffer, so a send succeeds only between two releases
	released chan bool     // gets the result once, and is then closed
}

// startRepeat logs the error of a release, and repeats the release until the lease ends.
func (m *Mutex) startRepeat(ctx context.Context, err error) {
	hasLogged := m.repeat != nil && m.repeat.value == m.value
	if !hasLogged {
		slog.WarnContext(ctx, "redsync: a release has failed, so the lock may stay until its lease expires",
			"key", m.name, "error", err)
	}
	r := &repeat{value: m.value, stop: make(chan struct{}), released: make(chan bool, 1)}
	m.repeat = r
	twin := m.twin()
	go func() {
		r.released <- r.run(ctx, twin, err)
		close(r.released)
	}()
}

// run reports whether one of its releases has worked. The parameter err is the error of the first release.
func (r *repeat) run(ctx context.Context, m *Mutex, err error) bool {
	end := time.Now().Add(m.expiry) // No extension has reached further.
	for pause := releasePause; mayPass(err) && time.Now().Before(end); pause = min(2*pause, maxErrorPause) {
		select {
		case <-time.After(pause):
		case <-r.stop:
			return false
		}
		var released map[int]int64
		released, err = m.release(ctx, r.value)
		if len(released) >= m.quorum {
			return true
		}
	}
	return false
}

var (
	// refusal matches the replies of a server, and a closed pool. Other errors are those of a connection.
	refusal   = regexp.MustCompile(`(^|: )[A-Z]{3,} |lock already taken|client is closed|closed pool`)
	temporary = regexp.MustCompile(`NOREPLICAS|READONLY|UNBLOCKED|MASTERDOWN|MOVED|ASK |QUARANTINE|LOADING|BUSY|` +
		`TRYAGAIN|CLUSTERDOWN|MISCONF|max number of clients`)
)

// mayPass reports whether a failed release may work later. The pools of redsync have no common types of errors.
func mayPass(err error) bool {
	if err == nil || isTaken(err) {
		return false
	}
	ofEachServer := strings.Split(err.Error(), "\n")
	return slices.ContainsFunc(ofEachServer, func(text string) bool {
		return temporary.MatchString(text) || !refusal.MatchString(text)
	})
}

// stopRepeat ends the repeat for the present owner, and reports whether that repeat has released the lock. It waits for
// a release that is under way, which could otherwise overtake the caller's next command. A second call returns false,
// as a second Unlock does.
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
