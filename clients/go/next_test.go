package redislock_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// processHook is a hook that decides how a lock command is passed on.
type processHook func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error

func (processHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (processHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h processHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if !strings.HasPrefix(cmd.Name(), "lock.") {
			return next(ctx, cmd)
		}
		return h(ctx, cmd, next)
	}
}

func renameInPlace(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
	cmd.Args()[1] = fmt.Sprint("app:", cmd.Args()[1])
	return next(ctx, cmd)
}

func renameAndRestore(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
	args := cmd.Args()
	key := args[1]
	defer func() { args[1] = key }()
	return renameInPlace(ctx, cmd, next)
}

func renameACopy(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
	other := redis.NewCmd(ctx, slices.Clone(cmd.Args())...)
	err := renameInPlace(ctx, other, next)
	if err == nil {
		cmd.(interface{ SetVal(any) }).SetVal(other.Val())
	}
	return err
}

// sayNext repeats the message for the first waiter of a key, who may have missed it while it subscribed.
func (s *server) sayNext(t *testing.T, key string) {
	for _, waiter := range s.lockInfo(t, key)["queue"].([]any) {
		message := fmt.Sprint(waiter.(map[any]any)["owner"], "+next")
		for _, channel := range s.PubSubChannels(t.Context(), "*:grants:*").Val() {
			check(t, s.Publish(t.Context(), channel, message).Err())
		}
	}
}

// waitAsNext lets a client wait for "{key}", which a hook turns into realKey on the server s. The waiter hears that it
// is next until the condition is true. It must not get the lock before the holder releases it.
func waitAsNext(t *testing.T, locks *redislock.Client, s *server, realKey string, isEnough func() bool) {
	t.Helper()
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", realKey, "holder", time.Minute.Milliseconds()).Err())
	done := inBackground(t.Context(), locks, "{key}")
	eventually(t, "the waiter has had its chance to block", func() bool {
		if len(done) > 0 {
			t.Fatal("the wait has ended while the lock is held: ", <-done)
		}
		s.sayNext(t, realKey)
		return isEnough()
	})
	check(t, s.Do(t.Context(), "LOCK.RELEASE", realKey, "holder").Err())
	check(t, <-done)
}

func TestABlockedRequestPassesTheHooksAndNeedsNoFurtherPermission(t *testing.T) {
	t.Parallel()
	for _, protocol := range []int{2, 3} {
		s := startServer(t)
		check(t, s.Do(t.Context(), "ACL", "SETUSER", "app", "on", ">secret", "~app:*", "&*:grants:*", "+subscribe",
			"+lock.acquire", "+lock.extend", "+lock.release", "+lock.info").Err())
		options := &redis.Options{Addr: s.address, Username: "app", Password: "secret", Protocol: protocol}
		client := closing(t, redis.NewClient(options))
		client.AddHook(processHook(renameInPlace))
		waitAsNext(t, closing(t, redislock.New(client)), s, "app:{key}", func() bool { return s.isBlocking(t) })
	}
}

func TestNoBlockedRequestBypassesADialHook(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	other := startServer(t)
	client := closing(t, redis.NewClient(&redis.Options{Addr: other.address}))
	client.AddHook(hook{address: s.address})
	waitAsNext(t, closing(t, redislock.New(client)), s, "{key}", func() bool { return other.calls(t, "lock.info") >= 3 })
	if other.calls(t, "lock.acquire") > 0 {
		t.Error("a request has reached the other server")
	}
}

func TestNoBlockedRequestBypassesAHookOfACluster(t *testing.T) {
	t.Parallel()
	for name, rename := range map[string]processHook{
		"in place": renameInPlace, "restored": renameAndRestore, "copy": renameACopy,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, cluster := startCluster(t)
			// The hook spares the first wait, so that a line opens. A line would not find the waiter of a renamed key.
			var renames atomic.Bool
			var requests atomic.Int64
			cluster.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
				if !renames.Load() {
					return next(ctx, cmd)
				}
				requests.Add(1)
				return rename(ctx, cmd, next)
			}))
			locks := closing(t, redislock.New(cluster))
			waitAsNext(t, locks, node, "{key}", func() bool { return node.isBlocking(t) })
			renames.Store(true)
			waitAsNext(t, locks, node, "app:{key}", func() bool { return requests.Load() >= 3 })
		})
	}
}

func (s *server) isBlocking(t *testing.T) bool {
	return s.InfoMap(t.Context(), "clients").Item("Clients", "blocked_clients") == "1"
}

func TestARefusedLineIsNotOpenedAgainAtEachMessage(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
	var tries, requests atomic.Int64
	client.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() == "lock.info" {
			tries.Add(1)
			s.ConfigSet(ctx, "maxclients", "1")
		} else if tries.Load() > 0 {
			requests.Add(1)
		}
		return next(ctx, cmd)
	}))
	waitAsNext(t, closing(t, redislock.New(client)), s, "{key}", func() bool { return requests.Load() >= 2 })
	if tries.Load() != 1 {
		t.Error(tries.Load(), " lines were opened")
	}
}
