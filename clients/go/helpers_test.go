package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// lock locks a mutex until the end of the test. The context has a deadline, so that a test fails instead of hanging.
func lock(t *testing.T, ctx context.Context, mutex *redislock.Mutex) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	t.Cleanup(cancel)
	ctx, err := mutex.Lock(ctx)
	check(t, err)
	t.Cleanup(func() { _ = mutex.Unlock() })
	return ctx
}

func inBackground(ctx context.Context, locks *redislock.Client, key string, options ...redislock.Option) <-chan error {
	done := make(chan error, 1)
	go func() { done <- locks.Do(ctx, key, nothing, options...) }()
	return done
}

func expectKind(t *testing.T, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Fatalf("%v instead of %q", err, kind)
		}
	}
}

// expectLoss deletes a key, and checks that the work is stopped.
func expectLoss(t *testing.T, s *server, work context.Context, key string) {
	t.Helper()
	time.Sleep(300 * time.Millisecond) // The check after a new subscription would hide a missing message.
	check(t, s.Del(t.Context(), key).Err())
	<-work.Done()
	expectKind(t, context.Cause(work), redislock.ErrLost)
}

func (s *server) lockInfo(t *testing.T, key string) map[any]any {
	t.Helper()
	info, err := s.Do(t.Context(), "LOCK.INFO", key).Result()
	check(t, err)
	return info.(map[any]any)
}

func (s *server) awaitWaiters(t *testing.T, key string, count int64) {
	t.Helper()
	eventually(t, "the queue has the expected length", func() bool { return s.lockInfo(t, key)["waiters"] == count })
}

func (s *server) awaitNoKeys(t *testing.T) {
	t.Helper()
	eventually(t, "all locks are free", func() bool { return s.DBSize(t.Context()).Val() == 0 })
}

// awaitExtension waits until a holder has all its connections.
func (s *server) awaitExtension(t *testing.T) {
	t.Helper()
	eventually(t, "a lease is extended", func() bool { return s.calls(t, "lock.extend") > 0 })
}

// lease returns what is left of the lease of the first holder.
func (s *server) lease(t *testing.T, key string) time.Duration {
	t.Helper()
	holders := s.lockInfo(t, key)["held-by"].([]any)
	if len(holders) == 0 {
		t.Fatal("nobody holds ", key)
	}
	return time.Duration(holders[0].(map[any]any)["ttl-ms"].(int64)) * time.Millisecond
}

func (s *server) forbid(t *testing.T, command string) {
	t.Helper()
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "default", "-"+command).Err())
}

// calls returns how often the server has run a command.
func (s *server) calls(t *testing.T, command string) (count int) {
	_, _ = fmt.Sscanf(s.InfoMap(t.Context(), "commandstats").Item("Commandstats", "cmdstat_"+command), "calls=%d", &count)
	return count
}

// expectCommits proves that a sample writes with LOCK.COMMIT. A guarded write would leave the same data.
func (s *server) expectCommits(t *testing.T, expected int) {
	t.Helper()
	if count := s.calls(t, "lock.commit"); count != expected {
		t.Errorf("%d commits instead of %d", count, expected)
	}
}

// hook is a hook of go-redis. It calls before for each command, and connects to the address if there is one.
type hook struct {
	before  func(context.Context, redis.Cmder)
	address string
}

func (h hook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if h.address != "" {
			network, address = "tcp", h.address
		}
		return next(ctx, network, address)
	}
}

func (hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if h.before != nil && strings.HasPrefix(cmd.Name(), "lock.") {
			h.before(ctx, cmd)
		}
		return next(context.WithoutCancel(ctx), cmd)
	}
}
