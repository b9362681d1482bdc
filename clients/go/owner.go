package redislock

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// maxUsedKeys limits the memory of an owner that lasts as long as the program, such as that of a leader.
const maxUsedKeys = 10_000

// maxName keeps an owner within the 512 bytes that the server allows.
const maxName = 200

// owner is the name that a lock and the locks inside it share, so that the server finds deadlocks.
type owner struct {
	name        string
	isUnsettled atomic.Bool  // a write is unconfirmed or halted, and no guard or commit has worked since
	writes      atomic.Int64 // those of all its locks that are under way

	mu       sync.Mutex
	requests int // those that wait or hold
	// The owner must not request these keys: two requests would share a hold, or CANCEL has barred the owner.
	first []string        // those of the outermost lock, so that a lock without nested ones needs no map
	used  map[string]bool // those of the nested locks
}

// newOwner returns an owner that has one request, for these keys.
func newOwner(name string, keys []string) *owner {
	return &owner{name: uniqueName(name), requests: 1, first: keys}
}

// admit adds a request that is inside the leases outer. It returns false if the request needs an owner of its own.
func (o *owner) admit(keys []string, outer []*lease) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	// The server assumes that an owner releases nothing while it waits. Concurrent goroutines break this assumption, so
	// with one owner they would get false deadlock errors.
	siblings := o.requests
	for _, l := range outer {
		if l.owner == o {
			siblings--
		}
	}
	if siblings > 0 {
		return false
	}
	isUsed := func(key string) bool { return o.used[key] || slices.Contains(o.first, key) }
	if len(o.used) > maxUsedKeys || slices.ContainsFunc(keys, isUsed) {
		return false
	}
	o.requests++
	if o.used == nil {
		o.used = map[string]bool{}
	}
	for _, key := range keys {
		o.used[key] = true
	}
	return true
}

// dismiss removes a request. If reusable is true, the owner may request the keys again.
func (o *owner) dismiss(keys []string, reusable bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.requests--
	if reusable {
		for _, key := range keys {
			delete(o.used, key)
		}
	}
}

// uniqueName returns a unique name that contains the host name, the process ID and the given name.
func uniqueName(name string) string {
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
