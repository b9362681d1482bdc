package redislock_test

import (
	"context"
	"fmt"
	"net"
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

// wrapper is a command that has other words than the command in it.
type wrapper struct {
	redis.Cmder
	args []any
}

func (w wrapper) Args() []any { return w.args }

func renameInAWrapper(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
	return renameInPlace(ctx, wrapper{cmd, slices.Clone(cmd.Args())}, next)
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
			"+lock.acquire", "+lock.extend", "+lock.release").Err())
		options := &redis.Options{Addr: s.address, Username: "app", Password: "secret", Protocol: protocol}
		client := closing(t, redis.NewClient(options))
		client.AddHook(processHook(renameInPlace))
		waitAsNext(t, closing(t, redislock.New(client)), s, "app:{key}", func() bool { return s.isBlocking(t) })
	}
}

func TestABlockedRequestThatBypassesADialHookGetsNoGrant(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	other := startServer(t)
	client := closing(t, redis.NewClient(&redis.Options{Addr: other.address}))
	client.AddHook(hook{address: s.address})
	locks := closing(t, redislock.New(client))
	waitAsNext(t, locks, s, "{key}", func() bool { return other.calls(t, "lock.acquire") >= 2 })
	if other.DBSize(t.Context()).Val() > 0 {
		t.Error("the other server has a lock")
	}
}

// renamingCluster returns a cluster with a hook. The function counts the requests that have passed the hook, and at
// least those that have reached the node without it.
func renamingCluster(t *testing.T, rename processHook) (*server, *redislock.Client, func() (passed, bypassed int)) {
	node, cluster := startCluster(t)
	var requests atomic.Int64
	cluster.AddHook(processHook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() == "lock.acquire" {
			requests.Add(1)
		}
		return rename(ctx, cmd, next)
	}))
	return node, closing(t, redislock.New(cluster)), func() (passed, bypassed int) {
		all := node.calls(t, "lock.acquire") - 1 // One is the holder's.
		passed = int(requests.Load())
		return passed, all - passed
	}
}

func TestABlockedRequestThatBypassesAHookOfAClusterGetsNoGrant(t *testing.T) {
	t.Parallel()
	for name, rename := range map[string]processHook{
		"restored": renameAndRestore, "copy": renameACopy, "wrapper": renameInAWrapper,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, locks, count := renamingCluster(t, rename)
			waitAsNext(t, locks, node, "app:{key}", func() bool {
				_, bypassed := count()
				return bypassed >= 2
			})
		})
	}
}

// Without the hook, the nested key is the one that the owner holds, so a blocked request would get that grant again.
func TestANestedWaiterInAClusterDoesNotBlock(t *testing.T) {
	t.Parallel()
	node, locks, count := renamingCluster(t, renameAndRestore)
	locks.SetSecondOpinionTimeout(time.Minute)
	check(t, node.Do(t.Context(), "LOCK.ACQUIRE", "app:app:{key}", "holder", time.Minute.Milliseconds()).Err())
	done := inBackground(lock(t, t.Context(), locks.Mutex("{key}")), locks, "app:{key}")
	eventually(t, "the waiter has had its chance to block", func() bool {
		if len(done) > 0 {
			t.Fatal("the wait has ended while the lock is held: ", <-done)
		}
		node.sayNext(t, "app:app:{key}")
		passed, _ := count()
		return passed >= 6
	})
}

func TestAWaiterDoesNotBlockIfAHookOfAClusterVisiblyRenamesItsKey(t *testing.T) {
	t.Parallel()
	node, locks, count := renamingCluster(t, renameInPlace)
	waitAsNext(t, locks, node, "app:{key}", func() bool {
		passed, bypassed := count()
		if bypassed > 0 {
			t.Fatal("a request has bypassed the hook")
		}
		return passed >= 5
	})
}

func TestAWaiterDoesNotBlockWithoutAChannel(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
	var requests atomic.Int64
	client.AddHook(hook{before: func(_ context.Context, cmd redis.Cmder) {
		switch args := cmd.Args(); {
		case slices.Contains(args, "BLOCK"):
			t.Error("the waiter has sent ", args)
		case slices.Contains(args, "QUEUE"):
			requests.Add(1)
		}
	}})
	locks := closing(t, redislock.New(client))
	// The server refuses the channel for losses once, so the package avoids it for a while.
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "default", "resetchannels").Err())
	check(t, locks.Do(t.Context(), "other", nothing, redislock.WithWait(0)))
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "default", "allchannels").Err())
	waitAsNext(t, locks, s, "{key}", func() bool { return requests.Load() >= 4 })
}

func (s *server) isBlocking(t *testing.T) bool {
	return s.InfoMap(t.Context(), "clients").Item("Clients", "blocked_clients") == "1"
}

func TestARefusedBlockerIsNotOpenedAgainAtEachMessage(t *testing.T) {
	t.Parallel()
	const blocker = 3 // The pool and the subscription connect first.
	s := startServer(t)
	var dials, requests atomic.Int64
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if dials.Add(1) == blocker {
			s.ConfigSet(ctx, "maxclients", "1")
		}
		return net.Dial(network, address)
	}
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address, Dialer: dial}))
	client.AddHook(hook{before: func(context.Context, redis.Cmder) {
		if dials.Load() >= blocker {
			requests.Add(1)
		}
	}})
	waitAsNext(t, closing(t, redislock.New(client)), s, "{key}", func() bool { return requests.Load() >= 2 })
	if dials.Load() != blocker {
		t.Error(dials.Load(), " connections were opened")
	}
}

func TestIdleBlockersMakeRoomForAnotherMaster(t *testing.T) {
	t.Parallel()
	first, second, cluster := startTwoMasters(t, func() {})
	locks := closing(t, redislock.New(cluster))
	// This hold keeps the connections to the first master open.
	lock(t, t.Context(), locks.Mutex("{b}leader"))

	var keys []string
	for number := range 8 {
		key := fmt.Sprint("{b}", number)
		keys = append(keys, key)
		check(t, first.Do(t.Context(), "LOCK.ACQUIRE", key, "holder", time.Minute.Milliseconds()).Err())
		inBackground(t.Context(), locks, key)
	}
	eventually(t, "all blockers lead to the first master", func() bool {
		for _, key := range keys {
			first.sayNext(t, key)
		}
		return first.InfoMap(t.Context(), "clients").Item("Clients", "blocked_clients") == "8"
	})
	check(t, first.Del(t.Context(), keys...).Err())

	waitAsNext(t, locks, second, "{key}", func() bool { return second.isBlocking(t) })
}
