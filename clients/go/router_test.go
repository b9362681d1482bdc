package redislock

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// Such an error would put the extension behind those of all other locks.
func TestTheClosedClientOfAReplacedMasterFailsNoExtension(t *testing.T) {
	f := &failover{}
	locks := New(f)
	old, next := new(redis.Client), new(redis.Client)
	f.master.Store(old)
	locks.router.masters[old] = &master{client: old, members: map[*request]string{}, orphan: true}
	r := newRequest(t.Context(), locks, newSettings("k"), nil)

	resume := locks.StallRouter()
	isOrphan := make(chan bool)
	go func() { isOrphan <- locks.router.isOrphan(r) }()
	time.Sleep(poll) // The extension has chosen the old master.
	locks.router.masters[next] = &master{client: next, members: map[*request]string{}}
	f.master.Store(next)
	resume()
	if <-isOrphan {
		t.Error("the client counts as closed")
	}
}
