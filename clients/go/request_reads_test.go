package redislock_test

import (
	"context"
	"fmt"
	"net"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// watchedLocks calls before for each write to the server, with its connection.
func watchedLocks(t *testing.T, s *server, before func(conn net.Conn, data string)) *redislock.Client {
	dial := func(context.Context, string, string) (net.Conn, error) {
		conn, err := net.Dial("tcp", s.address)
		return watched{conn, func(data string) { before(conn, data) }}, err
	}
	logger, _ := logFile(t)
	return closing(t, redislock.New(closing(t, redis.NewClient(&redis.Options{Dialer: dial})), logger))
}

// expectRead runs an update that writes nothing.
func expectRead(t *testing.T, ctx context.Context, locks *redislock.Client, reads [][]any, expected ...any) {
	_, err := locks.Update(ctx, "{k}", reads, func(_ context.Context, read []any) ([][]any, error) {
		if !reflect.DeepEqual(read, expected) {
			t.Errorf("%q instead of %q", read, expected)
		}
		return nil, nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestTheReadsGoInTheWriteOfEachRequest(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	locks := watchedLocks(t, s, func(_ net.Conn, data string) {
		requests, guards := strings.Count(data, "LOCK.ACQUIRE"), strings.Count(data, "LOCK.GUARD")
		if guards != 2*requests || guards != strings.Count(data, "\r\nOWNER\r\n") {
			t.Errorf("%q", data)
		}
	})
	reads := [][]any{{"GET", "count"}, {"GET", "missing"}}
	check(t, s.Set(t.Context(), "count", "old", 0).Err())
	expectRead(t, t.Context(), locks, reads, "old", nil)

	token, err := s.Do(t.Context(), "LOCK.ACQUIRE", "{k}", "holder", 600_000).Int64()
	check(t, err)
	var waiter sync.WaitGroup
	waiter.Go(func() { expectRead(t, t.Context(), locks, reads, "new", nil) })
	eventually(t, "the waiter blocks", func() bool {
		s.sayNext(t, "{k}")
		return s.isBlocking(t)
	})
	check(t, s.Do(t.Context(), "LOCK.COMMIT", "{k}", token, "RELEASE", 3, "SET", "count", "new").Err())
	waiter.Wait()
}

func TestReadsThatBreakOrSilenceAConnectionAreLeftOut(t *testing.T) {
	t.Parallel()
	for name, trouble := range map[string]func(net.Conn){
		"broken": func(conn net.Conn) { _ = conn.Close() },
		"silent": func(net.Conn) { <-t.Context().Done() },
	} {
		s := startServer(t)
		check(t, s.Set(t.Context(), "count", name, 0).Err())
		var tries atomic.Int64
		locks := watchedLocks(t, s, func(conn net.Conn, data string) {
			if strings.Contains(data, "OWNER") {
				tries.Add(1)
				trouble(conn)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		expectRead(t, ctx, locks, getCount, name)
		cancel()
		if tries.Load() != 1 {
			t.Error(name, ": ", tries.Load(), " tries with reads")
		}
	}
}

func TestHooksSeeEachReadWithTheContextOfTheCaller(t *testing.T) {
	t.Parallel()
	type traceKey struct{}
	node, cluster := startCluster(t)
	check(t, node.Set(t.Context(), "app:{k}count", "value", 0).Err())
	for _, client := range []redis.UniversalClient{node.connect(t), cluster} {
		client.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
			if ctx.Value(traceKey{}) != "caller" {
				t.Error(cmd, " has lost its trace")
			}
			if cmd.Name() != "lock.guard" {
				return renameInPlace(ctx, cmd, next)
			}
			words := cmd.Args()
			words[len(words)-1] = fmt.Sprint("app:", words[len(words)-1])
			err := renameInPlace(context.WithValue(ctx, traceKey{}, "hook"), cmd, next)
			reply := cmd.(interface {
				Val() any
				SetVal(any)
			})
			reply.SetVal(fmt.Sprint(reply.Val(), " by the hook"))
			return err
		}))
		ctx := context.WithValue(t.Context(), traceKey{}, "caller")
		reads := [][]any{{"GET", "{k}count"}, {"STRLEN", "{k}count"}}
		expectRead(t, ctx, closing(t, redislock.New(client)), reads, "value by the hook", "5 by the hook")
	}
}

func TestAReadThatAHookChangesIsSentAgain(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.MSet(t.Context(), "count", "wrong", "app:count", "value").Err())
	prefix := func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		cmd.Args()[4] = "app:count"
		return next(ctx, cmd)
	}
	expectRead(t, t.Context(), newUpdater(t, s, commandHook{name: "lock.guard", send: prefix}).locks, getCount, "value")
}

// A hook that limits the commands under way would otherwise wait for itself.
func TestHooksSeeAReadOnceAndAfterItsRequest(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.Set(t.Context(), "count", "value", 0).Err())
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", "{k}", "holder", 100).Err())
	var requests, guards atomic.Int64
	u := newUpdater(t, s, processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() == "lock.acquire" {
			requests.Add(1)
			defer requests.Add(-1)
		} else if cmd.Name() == "lock.guard" && guards.Add(1)+requests.Load() > 1 {
			t.Error(cmd, " comes again, or inside its request")
		}
		return next(ctx, cmd)
	}))
	expectRead(t, t.Context(), u.locks, getCount, "value")
	if guards.Load() != 1 {
		t.Error(guards.Load(), " guards")
	}
}
