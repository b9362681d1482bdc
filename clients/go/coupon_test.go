package redislock_test

// Tests examples/coupon, with the servers and hooks of this package.

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis-lock/redis-lock/clients/go/examples/coupon"
	"github.com/redis/go-redis/v9"
)

func expectClaim(t *testing.T, locks *redislock.Client, user string, expected bool) {
	t.Helper()
	if hasCoupon, err := coupon.Claim(t.Context(), locks, user); hasCoupon != expected || err != nil {
		t.Fatal(user, hasCoupon, err)
	}
}

func expectOnlyAliceWon(t *testing.T, s *server, stock string) {
	t.Helper()
	left := s.Get(t.Context(), "{sale}:stock").Val()
	winners := s.SMembers(t.Context(), "{sale}:winners").Val()
	if left != stock || strings.Join(winners, " ") != "alice" {
		t.Error(left, winners)
	}
}

// aroundFirstCommit returns locks whose first commit goes through the function.
func aroundFirstCommit(t *testing.T, s *server, around func(send func() error) error) *redislock.Client {
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
	var commits atomic.Int64
	client.AddHook(onCommit(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		send := func() error { return next(ctx, cmd) }
		if commits.Add(1) == 1 {
			return around(send)
		}
		return send()
	}))
	return closing(t, redislock.New(client))
}

// group is a master with confirmed grants, and its two replicas.
type group struct {
	*server
	replicas []*server
}

func startGroup(t *testing.T) group {
	confirm := []string{"--redislock.confirm-grants", "yes", "--appendonly", "yes", "--repl-diskless-sync-delay", "0"}
	g := group{server: startServer(t, confirm...)}
	for range 2 {
		replica := startServer(t, append(confirm, "--replicaof", strings.Replace(g.address, ":", " ", 1))...)
		g.replicas = append(g.replicas, replica)
	}
	return g
}

// dropReplicas keeps the replicas away with a wrong password, so that they can return without a full synchronization.
func (g group) dropReplicas(t *testing.T) {
	g.setPasswordOfReplicas(t, "wrong")
	check(t, g.ClientKillByFilter(t.Context(), "TYPE", "replica").Err())
}

func (g group) setPasswordOfReplicas(t *testing.T, password string) {
	for _, replica := range g.replicas {
		check(t, replica.ConfigSet(t.Context(), "masterauth", password).Err())
	}
}

func TestEachUserGetsOneCouponWhileTheStockLasts(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	locks := closing(t, redislock.New(s.Client))
	expectClaim(t, locks, "alice", false) // The stock has no key yet.
	check(t, s.Set(t.Context(), "{sale}:stock", 1, 0).Err())
	expectClaim(t, locks, "alice", true)
	expectClaim(t, locks, "alice", true)
	expectClaim(t, locks, "bob", false)
	expectOnlyAliceWon(t, s, "0")
	s.expectCommits(t, 2) // The second one only confirms the first.
}

func TestAClaimSettlesACommitWhoseReplyIsLost(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.Set(t.Context(), "{sale}:stock", 5, 0).Err())
	locks := aroundFirstCommit(t, s, func(send func() error) error {
		check(t, send())
		return io.EOF
	})
	expectClaim(t, locks, "alice", true)
	expectOnlyAliceWon(t, s, "4")
	s.expectCommits(t, 2)
}

func TestAClaimOutlastsALostLock(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.Set(t.Context(), "{sale}:stock", 5, 0).Err())
	locks := aroundFirstCommit(t, s, func(send func() error) error {
		check(t, s.Del(t.Context(), "{sale}:lock").Err())
		return send()
	})
	expectClaim(t, locks, "alice", true)
	expectOnlyAliceWon(t, s, "4")
}

func TestAClaimPassesOtherErrorsOn(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.Set(t.Context(), "{sale}:stock", 5, 0).Err())
	s.forbid(t, "lock.commit")
	_, err := coupon.Claim(t.Context(), closing(t, redislock.New(s.Client)), "alice")
	if !redis.HasErrorPrefix(err, "NOPERM") {
		t.Error(err)
	}
}

func TestAClaimOutlastsMissingReplicas(t *testing.T) {
	t.Parallel()
	g := startGroup(t)
	check(t, g.Set(t.Context(), "{sale}:stock", 5, 0).Err())
	var refusal error
	locks := aroundFirstCommit(t, g.server, func(send func() error) error {
		g.dropReplicas(t)
		refusal = send()
		g.setPasswordOfReplicas(t, "")
		return refusal
	})
	expectClaim(t, locks, "alice", true)
	if !redis.HasErrorPrefix(refusal, "NOREPLICAS") {
		t.Error("the first commit has got ", refusal)
	}
	expectOnlyAliceWon(t, g.server, "4")
}

// Claim waits for a minute, so this test gives its condition the error of a shorter wait.
func TestAWaitWithoutReplicasEndsWithTheErrorThatAClaimRepeats(t *testing.T) {
	t.Parallel()
	g := startGroup(t)
	locks := closing(t, redislock.New(g.Client))
	expectClaim(t, locks, "alice", false) // waits for the replicas
	g.dropReplicas(t)
	eventually(t, "a wait ends with NOREPLICAS", func() bool { // On a busy machine, it can end before any reply.
		err := locks.Do(t.Context(), "{sale}:lock", nothing, redislock.WithWait(1500*time.Millisecond))
		return redis.IsNoReplicasError(err)
	})
}
