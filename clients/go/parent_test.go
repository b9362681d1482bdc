package redislock_test

import (
	"context"
	"runtime"
	"strings"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func TestClosingTheRedisClientEndsWaitsAndRefusesLocks(t *testing.T) {
	t.Parallel()
	node, cluster := startCluster(t)
	check(t, node.Do(t.Context(), "LOCK.ACQUIRE", "taken", "holder", 600_000).Err())
	for _, client := range []redis.UniversalClient{redis.NewClient(&redis.Options{Addr: node.address}), cluster} {
		locks := closing(t, redislock.New(client))
		check(t, locks.Do(t.Context(), "free", nothing))
		waited := make(chan error)
		go func() { waited <- locks.Do(t.Context(), "taken", nothing) }()
		eventually(t, "the waiter listens", locks.HasSubscription)
		check(t, client.Close())
		expectError(t, <-waited, "client is closed")
		expectError(t, locks.Do(t.Context(), "free", nothing), "client is closed")
	}
}

func TestAForgottenClientClosesItsConnections(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
	for range 5 {
		check(t, redislock.New(client).Do(context.Background(), "key", nothing))
	}
	eventually(t, "the lanes close", func() bool {
		runtime.GC()
		return !strings.Contains(s.ClientList(t.Context()).Val(), "cmd=lock.release")
	})
}

func TestAHookNeedNotKnowTheCommandOfTheProbe(t *testing.T) {
	t.Parallel()
	client := startServer(t).connect(t)
	client.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() == "lock.fence" {
			return next(ctx, cmd)
		}
		return renameInPlace(ctx, cmd, next)
	}))
	check(t, closing(t, redislock.New(client)).Do(t.Context(), "key", nothing, redislock.WithWait(0)))
}
