package redislock_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// impatient sends a copy of each guard, and then reports a timeout of its own.
type impatient struct{ *redis.Client }

func (c impatient) Process(ctx context.Context, cmd redis.Cmder) error {
	if cmd.Name() != "lock.guard" {
		return c.Client.Process(ctx, cmd)
	}
	var words []any
	for _, arg := range cmd.Args() {
		words = append(words, fmt.Sprint(arg))
	}
	c.Do(ctx, words...)
	return context.DeadlineExceeded
}

func TestAGuardedWriteRunsOnceBehindAClientThatSendsACopy(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	locks := closing(t, redislock.New(impatient{s.Client}))
	mutex := locks.Mutex("k")
	ctx := lock(t, t.Context(), mutex)
	expectKind(t, locks.Guard(ctx, "k", mutex.Token(), "INCR", "count").Err(), redislock.ErrUnconfirmed)
	if count := s.Get(ctx, "count").Val(); count != "1" {
		t.Errorf("the write has run %s times", count)
	}
}

func TestASilentLoginLeavesAWriteTimeForItsRepeat(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	token, err := s.Do(t.Context(), "LOCK.ACQUIRE", "k", "other", 600_000).Int64()
	check(t, err)
	tries := 0
	s.AddHook(onCommit(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if tries++; tries == 1 {
			return os.ErrDeadlineExceeded // The token is unread, as after a login that has timed out.
		}
		return next(ctx, cmd)
	}))
	locks := closing(t, redislock.New(s.Client))
	check(t, locks.Guard(t.Context(), "k", token, "EXISTS", "count").Err()) // shows that the address is right
	locks.ShiftableClock()(-15 * time.Second)                               // Each try seems to take that long.
	_, err = locks.Commit(t.Context(), "k", token, increment)
	check(t, err)
}
