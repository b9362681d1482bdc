package redislock_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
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

// watched is a connection that calls a function before each write.
type watched struct {
	net.Conn
	before func(data string)
}

func (w watched) Write(data []byte) (int, error) {
	w.before(string(data))
	return w.Conn.Write(data)
}

func TestALateExtendDoesNotUndoAtLeast(t *testing.T) {
	s, events := startServer(t), make(chan struct{}, 100)
	dial := func(context.Context, string, string) (net.Conn, error) {
		conn, err := net.Dial("tcp", s.address)
		return watched{conn, func(data string) {
			if strings.Contains(data, "LOCK.EXTEND") && !strings.Contains(data, "EXACT") {
				events <- struct{}{}
				time.Sleep(200 * time.Millisecond)
			}
		}}, err
	}
	locks := closing(t, redislock.New(closing(t, redis.NewClient(&redis.Options{Dialer: dial})), longLease))
	mutex := locks.Mutex("key", redislock.WithAtLeast(time.Minute))
	lock(t, t.Context(), mutex)
	eventually(t, "LOCK.EXTEND is on its way", func() bool { return len(events) > 0 })
	check(t, mutex.Unlock())
	eventually(t, "the lease stays short", func() bool {
		return s.calls(t, "lock.extend") > 1 && s.lease(t, "key") <= time.Minute
	})
}

func TestOnlyAnUnansweredRequestIsCancelled(t *testing.T) {
	s, releases := startServer(t), make(chan []any, 100)
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var requests atomic.Int64
	client.AddHook(hook{before: func(_ context.Context, cmd redis.Cmder) {
		if cmd.Name() == "lock.release" {
			releases <- cmd.Args()
		} else if cmd.Name() == "lock.acquire" {
			requests.Add(1)
		}
	}})
	check(t, redislock.New(client).Do(t.Context(), "free", nothing))
	if slices.Contains(<-releases, "CANCEL") { // On a busy machine, the package can repeat a request.
		eventually(t, "the cancelled request was repeated", func() bool { return requests.Load() > 1 })
	}
	check(t, s.Do(t.Context(), "CLIENT", "PAUSE", 30_000, "WRITE").Err())
	done := inBackground(ctx, redislock.New(client), "unanswered")
	eventually(t, "the request is paused", func() bool { return s.isBlocking(t) })
	cancel()
	expectKind(t, <-done, context.Canceled)
	eventually(t, "the request is cancelled", func() bool {
		select {
		case words := <-releases:
			return words[1] == "unanswered" && slices.Contains(words, "CANCEL")
		default:
			return false
		}
	})
}

func TestEachCommandHasTheValuesOfItsOwnRequest(t *testing.T) {
	type traceKey struct{}
	s := startServer(t)
	s.AddHook(hook{before: func(ctx context.Context, cmd redis.Cmder) {
		if trace := ctx.Value(traceKey{}); trace != cmd.Args()[1] {
			t.Errorf("%v belongs to the trace %v", cmd.Args(), trace)
		}
	}})
	locks := closing(t, redislock.New(s.Client, longLease))
	for _, key := range []string{"a", "b"} {
		mutex := locks.Mutex(key)
		lock(t, context.WithValue(t.Context(), traceKey{}, key), mutex)
		s.awaitExtension(t)
		check(t, mutex.Unlock())
	}
	s.awaitNoKeys(t)
}

func TestALockOfAnotherKindIsTakenAndKeepsTheErrorOfTheServer(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithWait(0))
	check(t, s.Set(t.Context(), "key", "a lock of another kind", 0).Err())
	err := locks.Do(t.Context(), "key", nothing)
	if !errors.Is(err, redislock.ErrTaken) || !redis.HasErrorPrefix(err, "WRONGTYPE") {
		t.Error(err)
	}
	expectError(t, err, "holds other data, or is held by a client of another kind (WRONGTYPE)")
}
