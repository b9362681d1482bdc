package redislock

import (
	"slices"
	"sync"
)

// listeners has the requests that a message wakes. A message names only the owner, and an owner has at most one request
// that waits: see [owner.admit].
type listeners struct {
	mu      sync.Mutex
	byOwner map[string][]*request
}

func newListeners() *listeners { return &listeners{byOwner: map[string][]*request{}} }

func (ls *listeners) add(r *request) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.byOwner[r.owner.name] = append(ls.byOwner[r.owner.name], r)
}

func (ls *listeners) remove(r *request) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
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
