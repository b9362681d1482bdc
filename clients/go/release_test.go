package redislock_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func TestAtLeastCountsFromTheGrantAndOutlastsAnError(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, longLease, redislock.WithWait(0))
	ctx, failed := lock(t, t.Context(), locks.Mutex("outer")), errors.New("the job has failed")
	expectKind(t, locks.Do(ctx, "a", func(context.Context, int64) error {
		time.Sleep(300 * time.Millisecond)
		return failed
	}, redislock.WithKeys("b"), redislock.WithAtLeast(10*time.Minute)), failed)
	eventually(t, "the lease is shortened", func() bool { return s.lease(t, "b") <= 10*time.Minute })
	if left := s.lease(t, "a"); left < 9*time.Minute || left > 10*time.Minute-100*time.Millisecond {
		t.Error(left)
	}
	expectKind(t, locks.Do(ctx, "a", nothing), redislock.ErrTaken)
}

func TestWorkThatOutlastsAtLeastReleasesTheLock(t *testing.T) {
	s := startServer(t)
	check(t, redislock.New(s.Client, longLease).Do(t.Context(), "key", func(context.Context, int64) error {
		time.Sleep(20 * time.Millisecond)
		return nil
	}, redislock.WithAtLeast(10*time.Millisecond), redislock.WithCooldown(time.Hour)))
	eventually(t, "the lock is free", func() bool { return s.Exists(t.Context(), "key").Val() == 0 })
}

func TestAtLeastIsSettledBeforeTheWork(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client)
	for d, text := range map[time.Duration]string{
		25 * time.Hour: "WithAtLeast is too long", 600: "10*time.Minute", -time.Second: "1ms or more",
	} {
		_, err := locks.Mutex("key", redislock.WithAtLeast(d)).Lock(t.Context())
		expectError(t, err, text)
	}
	lock(t, t.Context(), locks.Mutex("key", redislock.WithAtLeast(time.Hour)))
	if left := s.lease(t, "key"); left < 59*time.Minute {
		t.Error("after a crash, the lock would end in ", left)
	}
}

func TestALateExtendDoesNotUndoAtLeast(t *testing.T) {
	s, events := startServer(t), make(chan struct{}, 100)
	s.AddHook(hook{before: func(cmd redis.Cmder) {
		if cmd.Name() == "lock.extend" && !slices.Contains(cmd.Args(), "EXACT") {
			events <- struct{}{}
			time.Sleep(200 * time.Millisecond)
		}
	}})
	mutex := redislock.New(s.Client, longLease).Mutex("key", redislock.WithAtLeast(time.Minute))
	lock(t, t.Context(), mutex)
	eventually(t, "LOCK.EXTEND is on its way", func() bool { return len(events) > 0 })
	check(t, mutex.Unlock())
	eventually(t, "the lease stays short", func() bool {
		return s.calls(t, "lock.extend") > 1 && s.lease(t, "key") <= time.Minute
	})
}

func TestAnOverwrittenLockIsLostAndThenTaken(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithWait(0))
	expectKind(t, locks.Do(t.Context(), "key", func(context.Context, int64) error {
		return s.Set(t.Context(), "key", "a lock of another kind", 0).Err()
	}), redislock.ErrLost)
	err := locks.Do(t.Context(), "key", nothing)
	if !errors.Is(err, redislock.ErrTaken) || !redis.HasErrorPrefix(err, "WRONGTYPE") {
		t.Error(err)
	}
}
