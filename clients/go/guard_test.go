package redislock_test

import (
	"context"
	"os"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func TestAGuardedWriteRunsOnceBehindAHookThatSendsACopy(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := s.connect(t)
	client.AddHook(commandHook{name: "lock.guard", send: func(_ context.Context, cmd redis.Cmder, _ redis.ProcessHook) error {
		s.Do(t.Context(), cmd.Args()...)
		return context.DeadlineExceeded // a timeout of its own
	}})
	locks := closing(t, redislock.New(client))
	mutex := locks.Mutex("k")
	ctx := lock(t, t.Context(), mutex)
	expectKind(t, locks.Guard(ctx, "k", mutex.Token(), "INCR", "count").Err(), redislock.ErrUnconfirmed)
	if count := s.Get(ctx, "count").Val(); count != "1" {
		t.Errorf("the write has run %s times", count)
	}
}

func TestAWriteIsRepeatedAfterATimeoutBeforeItWasSent(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	token, err := s.Do(t.Context(), "LOCK.ACQUIRE", "k", "other", 600_000).Int64()
	check(t, err)
	tries := 0
	s.AddHook(onCommit(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if tries++; tries == 1 {
			return os.ErrDeadlineExceeded // Nothing is sent, as after a login that has timed out.
		}
		return next(ctx, cmd)
	}))
	locks := closing(t, redislock.New(s.Client))
	check(t, locks.Guard(t.Context(), "k", token, "EXISTS", "count").Err()) // shows that the address is right
	_, err = locks.Commit(t.Context(), "k", token, increment)
	check(t, err)
}
