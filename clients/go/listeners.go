package redislock

import (
	"slices"
	"sync"
)

// maxEndedHolds is how many holds are remembered after their end, so that a late guard waits for no server.
const maxEndedHolds = 1024

// listeners has the requests that a message wakes. A message names only the owner, and an owner has at most one request
// that waits: see [owner.admit].
type listeners struct {
	mu         sync.Mutex
	byOwner    map[string][]*request
	holds      map[holdName]*lease     // those of the granted requests
	ended      [maxEndedHolds]holdName // a ring
	endedCount uint
}

// holdName is how the caller of Guard or Commit names a hold. Two keys can have the same token.
type holdName struct {
	key   string
	token int64
}

func newListeners() *listeners {
	return &listeners{byOwner: map[string][]*request{}, holds: map[holdName]*lease{}}
}

func (ls *listeners) addHold(l *lease) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, key := range l.keys {
		ls.holds[holdName{key, l.grant.number}] = l
	}
}

// holdOf returns nil after the release or the loss, and for a lock of another Client.
func (ls *listeners) holdOf(name holdName) *lease {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.holds[name]
}

// hasEnded tells a recent hold of this Client from a hold of another process.
func (ls *listeners) hasEnded(name holdName) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return slices.Contains(ls.ended[:], name)
}

func (ls *listeners) add(r *request) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.byOwner[r.owner.name] = append(ls.byOwner[r.owner.name], r)
}

func (ls *listeners) remove(r *request) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l := r.granted.Load(); l != nil {
		for _, key := range l.keys {
			name := holdName{key, l.grant.number}
			delete(ls.holds, name)
			ls.ended[ls.endedCount%maxEndedHolds] = name
			ls.endedCount++
		}
	}
	rest := slices.DeleteFunc(ls.byOwner[r.owner.name], func(other *request) bool { return other == r })
	if len(rest) > 0 {
		ls.byOwner[r.owner.name] = rest
	} else {
		delete(ls.byOwner, r.owner.name)
	}
}

// isEmpty reports whether no lock is in use. Each request is listed until its release or loss.
func (ls *listeners) isEmpty() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return len(ls.byOwner) == 0
}

func (ls *listeners) of(owner string) []*request {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return slices.Clone(ls.byOwner[owner])
}

func (ls *listeners) wake(owner string) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.byOwner[owner] {
		r.wake()
	}
}

func (ls *listeners) wakeAll() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, requests := range ls.byOwner {
		for _, r := range requests {
			r.wake()
		}
	}
}

func (ls *listeners) tellNext(owner string, from *blockers) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, r := range ls.byOwner[owner] {
		r.tellNext(from)
	}
}
