package redislock_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// slowLocks returns a client with a pool of 10, in which one command is slow. The test fails if that command piles up.
func slowLocks(t *testing.T, s *server, command string) *redislock.Client {
	var running atomic.Int64
	var hasPiledUp atomic.Bool
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address, PoolSize: 10}))
	client.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() == command {
			if running.Add(1) > 50 { // On a busy machine, silent commands make room for others.
				hasPiledUp.Store(true)
			}
			defer running.Add(-1)
			time.Sleep(50 * time.Millisecond)
		}
		return next(ctx, cmd)
	}))
	t.Cleanup(func() {
		if hasPiledUp.Load() {
			t.Error("a crowd has waited in go-redis with ", command)
		}
	})
	return closing(t, redislock.New(client, longLease))
}

// The pool of go-redis serves in order, so the program's own commands wait for all that is in it.
func TestACrowdWaitsOutsideThePool(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"lock.acquire", "lock.extend", "lock.release"} {
		t.Run(command, func(t *testing.T) {
			const callers = 300
			s := startServer(t)
			locks := slowLocks(t, s, command)
			mayEnd, done := make(chan struct{}), make(chan error, callers)
			work := func(context.Context, int64) error { <-mayEnd; return nil }
			logger, _ := logFile(t)
			for number := range callers {
				go func() { done <- locks.Do(t.Context(), fmt.Sprint(number), work, logger) }()
			}
			eventually(t, "all hold their locks", func() bool { return s.DBSize(t.Context()).Val() == callers })
			eventually(t, "the subscription is killed", func() bool {
				return s.ClientKillByFilter(t.Context(), "TYPE", "pubsub").Val() > 0
			})
			eventually(t, "all check their locks", func() bool { return s.calls(t, "lock.extend") >= callers })
			close(mayEnd)
			for range callers {
				check(t, <-done)
			}
			s.awaitNoKeys(t)
		})
	}
}

// With a part of the pool, each waiter of a large crowd would ask so rarely that its position expires.
func TestWaitersMayUseTheWholePool(t *testing.T) {
	t.Parallel()
	const poolSize, waiters = 10, 150
	s := startServer(t)
	var running atomic.Int64
	var isWatched, hasFilledThePool atomic.Bool
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address, PoolSize: poolSize}))
	client.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if running.Add(1) >= poolSize && isWatched.Load() {
			hasFilledThePool.Store(true)
		}
		defer running.Add(-1)
		time.Sleep(100 * time.Millisecond)
		return next(ctx, cmd)
	}))
	locks := closing(t, redislock.New(client, longLease))
	logger, _ := logFile(t)
	work := func(context.Context, int64) error { return nil }
	for number := range waiters {
		check(t, s.Do(t.Context(), "LOCK.ACQUIRE", number, "other", 600_000).Err())
		go locks.Do(t.Context(), fmt.Sprint(number), work, logger, redislock.WithAtMost(time.Hour)) // It never blocks.
	}
	eventually(t, "only timers cause requests", func() bool { return s.calls(t, "lock.acquire") > 4*waiters })
	isWatched.Store(true)
	eventually(t, "the requests fill the pool", hasFilledThePool.Load)
}
