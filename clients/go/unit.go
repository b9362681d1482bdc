package redislock

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
)

// maxUsedKeys limits the memory of a unit that lasts as long as the program, such as that of a leader.
const maxUsedKeys = 10_000

// maxName keeps an owner within the 512 bytes that the server allows.
const maxName = 200

// unit is a unit of work: a lock and the locks inside it. They have one owner, so that the server finds deadlocks.
type unit struct {
	owner    string
	mu       sync.Mutex
	requests int // those that wait or hold
	// The owner must not request these keys: it would share a hold, or CANCEL has barred it.
	first []string // those of the outermost lock
	used  map[string]bool
}

// newUnit returns a unit that has one request, for these keys.
func newUnit(name string, keys []string) *unit {
	return &unit{owner: newOwner(name), requests: 1, first: keys}
}

// admit adds a request that is inside the holds outer. It returns false if the request needs an owner of its own.
func (u *unit) admit(keys []string, outer []*hold) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	// The server assumes that an owner releases nothing while it waits. Goroutines that run side by side do, so with
	// one owner they would get deadlock errors without a deadlock.
	siblings := u.requests
	for _, h := range outer {
		if h.unit == u {
			siblings--
		}
	}
	isUsed := func(key string) bool { return u.used[key] || slices.Contains(u.first, key) }
	if siblings > 0 || len(u.used) > maxUsedKeys || slices.ContainsFunc(keys, isUsed) {
		return false
	}
	u.requests++
	if u.used == nil {
		u.used = map[string]bool{}
	}
	for _, key := range keys {
		u.used[key] = true
	}
	return true
}

// dismiss removes a request. If reusable is true, the owner may request the keys again.
func (u *unit) dismiss(keys []string, reusable bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.requests--
	if reusable {
		for _, key := range keys {
			delete(u.used, key)
		}
	}
}

// newOwner returns a unique owner that contains the host name, the process ID and the given name.
func newOwner(name string) string {
	var random [8]byte
	_, _ = rand.Read(random[:]) // never fails
	if len(name) > maxName {
		name = strings.ToValidUTF8(name[:maxName], "")
	}
	return process() + ":" + name + ":" + hex.EncodeToString(random[:])
}

var process = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%.100s:%d", host, os.Getpid())
})
