package redislock_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// With this lease, a holder that gets no message notices nothing during a test.
var longLease = redislock.WithTTL(time.Hour)

func TestAHolderHearsOfALossInACluster(t *testing.T) {
	t.Parallel()
	nodes, cluster := startCluster(t, 1)
	for _, r := range []redis.UniversalClient{cluster, nodes[0].Client} {
		locks := redislock.New(r, longLease)
		for _, wait := range []time.Duration{0, time.Minute} {
			expectLoss(t, nodes[0], lock(t, t.Context(), locks.Mutex("key", redislock.WithWait(wait))), "key")
		}
	}
}

func TestAHolderHearsOfALossAfterARestartWithData(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--appendonly", "yes", "--appendfsync", "always")
	work := lock(t, t.Context(), redislock.New(s.Client, longLease).Mutex("a", redislock.WithKeys("b")))
	s.kill()
	check(t, s.start())
	eventually(t, "the server has loaded the lock", func() bool { return s.Exists(t.Context(), "b").Val() == 1 })
	check(t, work.Err())
	expectLoss(t, s, work, "b")
}

func TestAHolderReplacesASubscriptionThatHasFallenSilent(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	proxy := startProxy(t, s.address)
	client := redis.NewClient(&redis.Options{Addr: proxy.address, ReadTimeout: time.Second})
	defer client.Close()
	work := lock(t, t.Context(), redislock.New(client, longLease).Mutex("key"))
	eventually(t, "the holder has checked its lock", func() bool {
		return strings.Contains(s.Info(t.Context(), "commandstats").Val(), "lock.extend")
	})
	time.Sleep(100 * time.Millisecond)
	proxy.frozen.Store(proxy.accepted.Load())
	expectLoss(t, s, work, "key")
}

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

func TestAUserMayNotSubscribe(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "default", "-subscribe").Err())
	useEverything(t, s)
}

// The released module knows NOTIFY only together with QUEUE.
func TestTheReleasedModule(t *testing.T) {
	t.Parallel()
	module, err := filepath.Abs("../../target/released/5f66fe7/libredis_lock.so")
	check(t, err)
	if _, err := os.Stat(module); err != nil {
		t.Skip("run scripts/released first")
	}
	useEverything(t, startProcess(t, "--save", "", "--loadmodule", module))
}

// useEverything sends each form of each command. It uses new clients, because a client remembers refusals.
func useEverything(t *testing.T, s *server) {
	for _, keys := range [][]string{nil, {"second"}} {
		options := []redislock.Option{redislock.WithKeys(keys...), redislock.WithWait(0)}
		check(t, redislock.New(s.Client).Do(t.Context(), "key", nothing, options...))
	}
	locks := redislock.New(s.Client, redislock.WithTTL(3*time.Second))
	one := locks.Mutex("one")
	work := lock(t, t.Context(), one)
	two := lock(t, t.Context(), redislock.New(s.Client, redislock.WithTTL(3*time.Second)).
		Mutex("a", redislock.WithKeys("b")))
	waiter := inBackground(t.Context(), locks, "one")
	check(t, locks.Do(work, "inner", nothing))
	check(t, locks.Do(work, "inner", nothing, redislock.WithAtLeast(time.Hour)))
	time.Sleep(3500 * time.Millisecond)
	check(t, one.Unlock())
	check(t, <-waiter)
	check(t, context.Cause(two))
	expectLoss(t, s, two, "b")
}
