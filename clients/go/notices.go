package redislock

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// suspension is how long a refusal counts. An operator may change the permissions, or upgrade the module.
const suspension = time.Minute

// use is a use of pub/sub channels. A server can refuse each of them.
type use int

const (
	forGrants    use = iota // NOTIFY with QUEUE, and SSUBSCRIBE
	forLosses               // NOTIFY without QUEUE
	forListening            // SUBSCRIBE
	uses
)

// notices chooses the channels on which the server tells an owner that it has got or lost a lock, and wakes the
// requests of that owner.
type notices struct {
	channel      string      // for all owners, except the waiters in a cluster
	sharded      atomic.Bool // a waiter needs a shard channel in the slot of its key
	refusedUntil [uses]atomic.Int64

	mu       sync.Mutex
	requests map[string][]*request // by owner
}

func newNotices(r redis.UniversalClient) *notices {
	n := &notices{channel: newOwner("grants"), requests: map[string][]*request{}}
	switch r := r.(type) {
	case *redis.Client, *redis.Ring:
	case *redis.ClusterClient: // With ClusterSlots, as for Sentinel, the servers need not be a cluster.
		n.sharded.Store(r.Options().ClusterSlots == nil)
	default: // The package cannot find the master of a key.
		n.refusedUntil[forListening].Store(int64(never))
	}
	return n
}

func (n *notices) join(r *request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.requests[r.unit.owner] = append(n.requests[r.unit.owner], r)
}

func (n *notices) leave(r *request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if rest := slices.DeleteFunc(n.requests[r.unit.owner], func(o *request) bool { return o == r }); len(rest) > 0 {
		n.requests[r.unit.owner] = rest
	} else {
		delete(n.requests, r.unit.owner)
	}
}

func (n *notices) hasRequests() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.requests) > 0
}

func (n *notices) wake(owner string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.requests[owner] {
		r.wake()
	}
}

// channelFor returns the channel for the option NOTIFY, or "" if the command should do without it.
func (n *notices) channelFor(use use, key string) string {
	switch {
	case !n.allows(use):
		return ""
	case use == forGrants && n.sharded.Load():
		return n.channel + tagFor(key)
	}
	return n.channel
}

func (n *notices) allows(use use) bool {
	until := max(n.refusedUntil[use].Load(), n.refusedUntil[forListening].Load())
	return until == 0 || now() >= instant(until)
}

// refuse notes that the server has refused a use of a channel.
func (n *notices) refuse(use use, channel string, err error) {
	if channel == n.channel && strings.HasPrefix(err.Error(), "CROSSSLOT") && use == forGrants {
		n.sharded.Store(true)
	} else {
		n.refusedUntil[use].Store(int64(now().add(suspension)))
	}
}
