package redislock_test

import (
	"context"
	"fmt"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func TestAHookSeesTheTokenOfAGuardAsAnInt64(t *testing.T) {
	t.Parallel()
	client := closing(t, redis.NewClient(&redis.Options{Addr: startServer(t).address}))
	var seen any
	client.AddHook(hook{before: func(_ context.Context, cmd redis.Cmder) {
		if cmd.Name() == "lock.guard" {
			seen = cmd.Args()[2]
		}
	}})
	locks := closing(t, redislock.New(client))
	mutex := locks.Mutex("k")
	ctx := lock(t, t.Context(), mutex)
	for _, name := range []string{"INCR", "GET"} {
		check(t, locks.Guard(ctx, "k", mutex.Token(), name, "count").Err())
		if seen != mutex.Token() {
			t.Errorf("%s has a token of type %T", name, seen)
		}
	}
}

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
	expectKind(t, locks.Guard(ctx, "k", mutex.Token(), "INCR", "count").Err(), context.DeadlineExceeded)
	if count := s.Get(ctx, "count").Val(); count != "1" {
		t.Errorf("the write has run %s times", count)
	}
}
