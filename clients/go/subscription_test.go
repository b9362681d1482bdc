package redislock_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// With this lease, a holder that gets no message notices nothing during a test.
var longLease = redislock.WithTTL(time.Hour)

func TestOneSubscriptionLastsWhileLocksAreHeld(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*:grants:*", "+subscribe",
		"+lock.acquire", "+lock.extend", "+lock.release").Err())
	app := redis.NewClient(&redis.Options{Addr: s.address, Username: "app", Password: "secret"})
	defer app.Close()
	awaitSubscriptions := func(count int) {
		eventually(t, "the number of subscriptions is right", func() bool {
			return strings.Count(s.ClientList(t.Context()).Val(), " sub=1 ") == count
		})
	}
	locks := redislock.New(app, longLease)
	a, b := locks.Mutex("a"), locks.Mutex("b")
	lock(t, t.Context(), a)
	work := lock(t, t.Context(), b)
	eventually(t, "the server refuses a PING", func() bool {
		return strings.Contains(s.Do(t.Context(), "ACL", "LOG").String(), "ping")
	})
	awaitSubscriptions(1)
	expectLoss(t, s, work, "b")
	check(t, a.Unlock())
	expectKind(t, b.Unlock(), redislock.ErrLost)
	awaitSubscriptions(0)
	expectLoss(t, s, lock(t, t.Context(), a), "a")
}

// expectMessage lets a caller wait until its subscription is the one that the server publishes the grant to.
func expectMessage(t *testing.T, s *server, r redis.UniversalClient, key, kind string) {
	t.Helper()
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", key, "other", 600_000).Err())
	locks := redislock.New(r, longLease)
	done := inBackground(t.Context(), locks, key)
	var channels []string
	eventually(t, "the waiter has subscribed", func() bool {
		channels, _ = s.Do(t.Context(), "PUBSUB", kind, "*:grants:*").StringSlice()
		return len(channels) == 1
	})
	subscribe := map[string]func(context.Context, ...string) *redis.PubSub{
		"CHANNELS": s.Subscribe, "SHARDCHANNELS": s.SSubscribe,
	}
	witness := subscribe[kind](t.Context(), channels...)
	_, err := witness.Receive(t.Context())
	check(t, err)
	check(t, s.Do(t.Context(), "LOCK.RELEASE", key, "other").Err())
	_, err = witness.ReceiveTimeout(t.Context(), 20*time.Second)
	check(t, errors.Join(err, <-done, witness.Close(), locks.Close()))
	eventually(t, "the subscription has ended", func() bool { return len(s.PubSubChannels(t.Context(), "*").Val()) == 0 })
}

func TestEachKindOfClientAndKeyGetsMessages(t *testing.T) {
	t.Parallel()
	node, cluster := startCluster(t)
	for _, key := range []string{"key", "{tag}:a", "a{}b", "a}b{", "{a}{b}", "\xff\x00", strings.Repeat("long", 500)} {
		expectMessage(t, node, cluster, key, "SHARDCHANNELS")
	}
	expectMessage(t, node, node.Client, "key", "SHARDCHANNELS") // This client does not know of the cluster.

	s := startServer(t)
	slots := func(context.Context) ([]redis.ClusterSlot, error) { // as in NewFailoverClusterClient
		return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: s.address}}}}, nil
	}
	expectMessage(t, s, closing(t, redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: slots})), "key", "CHANNELS")
}

// After a failover, the subscription may still lead to the old master.
func TestAClientThatMissesAGrantSubscribesAgain(t *testing.T) {
	t.Parallel()
	s, old := startServer(t), startServer(t)
	var connections atomic.Int64
	client := closing(t, redis.NewClient(&redis.Options{Dialer: func(context.Context, string, string) (net.Conn, error) {
		if connections.Add(1) == 2 { // The first one sends commands.
			return net.Dial("tcp", old.address)
		}
		return net.Dial("tcp", s.address)
	}}))
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 2500).Err())
	lock(t, t.Context(), redislock.New(client).Mutex("key"))
	eventually(t, "the master has the subscription", func() bool { return s.calls(t, "subscribe") > 0 })
}
