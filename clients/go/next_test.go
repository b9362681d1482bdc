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

// sayNext repeats the message for the first waiter of each key, who may have missed it while it subscribed. The messages
// travel together, so that the blocked requests overlap also on a busy machine.
func (s *server) sayNext(t *testing.T, keys ...string) {
	channels := s.PubSubChannels(t.Context(), "*:grants:*").Val()
	messages := s.Pipeline()
	for _, key := range keys {
		for _, waiter := range s.lockInfo(t, key)["queue"].([]any) {
			for _, channel := range channels {
				messages.Publish(t.Context(), channel, fmt.Sprint(waiter.(map[any]any)["owner"], "+next"))
			}
		}
	}
	_, err := messages.Exec(t.Context())
	check(t, err)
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

// After a failover, the subscription and its blockers may still lead to the old master.
func TestABlockedRequestOnAnotherServerGetsNoGrant(t *testing.T) {
	t.Parallel()
	s, other := startServer(t), startServer(t)
	var dials atomic.Int64
	dial := func(context.Context, string, string) (net.Conn, error) {
		if dials.Add(1) == 3 { // The lane and the subscription connect first.
			return net.Dial("tcp", other.address)
		}
		return net.Dial("tcp", s.address)
	}
	locks := closing(t, redislock.New(closing(t, redis.NewClient(&redis.Options{Dialer: dial}))))
	waitAsNext(t, locks, s, "{key}", func() bool { return other.calls(t, "lock.acquire") >= 2 })
	if other.DBSize(t.Context()).Val() > 0 {
		t.Error("the other server has a lock")
	}
}

func TestABlockedRequestPassesTheHooksOfACluster(t *testing.T) {
	t.Parallel()
	for name, rename := range map[string]processHook{
		"in place": renameInPlace, "restored": renameAndRestore, "copy": renameACopy, "wrapper": renameInAWrapper,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, cluster := startCluster(t)
			cluster.AddHook(rename)
			waitAsNext(t, closing(t, redislock.New(cluster)), node, "app:{key}", func() bool { return node.isBlocking(t) })
		})
	}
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
	const blocker = 3 // The lane and the subscription connect first.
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
	waitAsNext(t, closing(t, redislock.New(client)), s, "{key}", func() bool {
		return requests.Load() >= 2 && s.ConfigSet(t.Context(), "maxclients", "100").Err() == nil
	})
	if dials.Load() != blocker+1 { // The probe comes last.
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
		first.sayNext(t, keys...)
		for range 20 { // The blocked requests follow the messages, and soon end.
			if first.InfoMap(t.Context(), "clients").Item("Clients", "blocked_clients") == "8" {
				return true
			}
		}
		return false
	})
	check(t, first.Del(t.Context(), keys...).Err())

	waitAsNext(t, locks, second, "{key}", func() bool { return second.isBlocking(t) })
}
