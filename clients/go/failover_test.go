package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func failoverTo(sentinels ...*server) *redis.FailoverOptions {
	options := &redis.FailoverOptions{MasterName: "main"}
	for _, sentinel := range sentinels {
		options.SentinelAddrs = append(options.SentinelAddrs, sentinel.address)
	}
	return options
}

// announce lets the sentinel name another master, without a failover.
func announce(t *testing.T, sentinel, master *server) {
	t.Helper()
	host, port, _ := net.SplitHostPort(master.address)
	check(t, sentinel.Do(t.Context(), "SENTINEL", "REMOVE", "main").Err())
	check(t, sentinel.Do(t.Context(), "SENTINEL", "MONITOR", "main", host, port, 1).Err())
}

func TestNewFailoverUsesTheOptionsOfTheMasterAndOfTheSentinels(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := startServer(t, "--user", "app", "on", ">secret", "~*", "&*", "+@all")
	sentinel := startSentinel(t, s)
	s.forbid(t, "lock.acquire")
	check(t, sentinel.Do(ctx, "ACL", "SETUSER", "default", "resetpass", ">other").Err())
	options := failoverTo(sentinel)
	options.Username = "app"
	options.Password = "secret"
	options.SentinelPassword = "other"
	options.DB = 3
	options.ReadTimeout = -2
	options.ReplicaOnly = true
	options.RouteRandomly = true
	locks := closing(t, redislock.NewFailover(options))
	check(t, locks.Do(ctx, "key", func(ctx context.Context, token int64) error {
		return locks.Guard(ctx, "key", token, "SET", "guest", "alice").Err()
	}))
	if keyspace := s.Info(ctx, "keyspace").Val(); !strings.Contains(keyspace, "db3:keys=1") {
		t.Fatal(keyspace)
	}
}

func TestNewFailoverNamesAWrongSetting(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	sentinel, dead, guarded := startSentinel(t, s), startSentinel(t, s), startSentinel(t, s)
	dead.kill()
	check(t, guarded.Do(t.Context(), "ACL", "SETUSER", "default", "resetpass", ">other").Err())
	for cause, options := range map[string]*redis.FailoverOptions{
		"SentinelAddrs is empty":          failoverTo(),
		"connection refused":              failoverTo(dead),
		"NOAUTH":                          failoverTo(dead, guarded),
		`no master with the name "other"`: {MasterName: "other", SentinelAddrs: []string{sentinel.address}},
	} {
		logger, _ := logFile(t)
		err := closing(t, redislock.NewFailover(options, logger)).Do(t.Context(), "key", nothing)
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("expected %s, got %v", cause, err)
		}
	}
}

func TestNewFailoverClosesItsConnectionsButStillReleasesLateWork(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	sentinel := startSentinel(t, s)
	options := failoverTo(sentinel)
	options.ClientName = "of-the-package"
	haveClosed := func() bool {
		clients := s.ClientList(t.Context()).Val() + sentinel.ClientList(t.Context()).Val()
		return !strings.Contains(clients, options.ClientName)
	}
	logger, _ := logFile(t)
	locks := redislock.NewFailover(options, longLease, logger)
	mutex := locks.Mutex("key")
	lock(t, t.Context(), mutex)
	if haveClosed() {
		t.Fatal("the connections have no name")
	}
	check(t, locks.Close())
	eventually(t, "the connections close", haveClosed)
	expectKind(t, mutex.Unlock(), redislock.ErrLost)
	s.awaitNoKeys(t)
	eventually(t, "the connection of the release closes", haveClosed)
}

func TestNewFailoverGuardsOnTheNewMasterWithoutALockOfItsOwn(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old, next := startServer(t), startServer(t)
	sentinel := startSentinel(t, old)
	locks := closing(t, redislock.NewFailover(failoverTo(sentinel)))
	for _, master := range []*server{old, next} {
		announce(t, sentinel, master)
		time.Sleep(time.Second) // A reply of the sentinels counts for this long.
		token, err := master.Do(ctx, "LOCK.ACQUIRE", "key", "other", 600_000).Int64()
		check(t, err)
		check(t, locks.Guard(ctx, "key", token, "SET", "guest", "alice").Err())
		check(t, master.Get(ctx, "guest").Err())
	}
}

func TestNewFailoverAcceptsNoLateSuccessOfAReplacedMaster(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old, next := startServer(t), startServer(t)
	sentinel := startSentinel(t, old)
	options := failoverTo(sentinel)
	options.ReadTimeout = time.Minute
	locks := closing(t, redislock.NewFailover(options))
	token, err := old.Do(ctx, "LOCK.ACQUIRE", "key", "other", 600_000).Int64()
	check(t, err)
	check(t, old.Do(ctx, "CLIENT", "PAUSE", 60_000, "WRITE").Err())
	result := make(chan error, 1)
	go func() {
		_, err := locks.Commit(ctx, "key", token, [][]any{{"INCR", "count"}})
		result <- err
	}()
	eventually(t, "the commit is paused", func() bool {
		return strings.Contains(old.ClientList(ctx).Val(), "cmd=lock.commit")
	})
	announce(t, sentinel, next)
	time.Sleep(time.Second) // A reply of the sentinels counts for this long.
	check(t, locks.Do(ctx, "other", nothing))
	check(t, old.ClientUnpause(ctx).Err())
	if err := <-result; !errors.Is(err, redislock.ErrUnconfirmed) {
		t.Errorf("the outcome is %v", err)
	}
}

// The tokens come from another process, so the Client has had no success yet.
func TestNewFailoverMovesTheWritesThatWaitInALogin(t *testing.T) {
	t.Parallel()
	const writes = 4
	ctx := t.Context()
	old, next := startServer(t), startServer(t)
	sentinel := startSentinel(t, old)
	var logins sync.RWMutex
	var dialsOfOld, dialsOfNext atomic.Int64
	options := failoverTo(sentinel)
	options.DialTimeout, options.ReadTimeout = time.Minute, time.Minute
	options.Dialer = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		if address == next.address {
			dialsOfNext.Add(1)
		} else if address == old.address { // A write would take any connection that works.
			dialsOfOld.Add(1)
			return stalled{conn, &logins}, err
		}
		return conn, err
	}
	locks := closing(t, redislock.NewFailover(options))
	logins.Lock()
	results := make(chan error, writes)
	for _, key := range []string{"key", strings.Repeat("long", 20_000)} {
		token, err := old.Do(ctx, "LOCK.ACQUIRE", key, "other", 600_000).Int64()
		check(t, err)
		check(t, next.Restore(ctx, key, time.Hour, old.Dump(ctx, key).Val()).Err())
		go func() { results <- locks.Guard(ctx, key, token, "INCR", "count").Err() }()
		go func() {
			_, err := locks.Commit(ctx, key, token, increment)
			results <- err
		}()
	}
	eventually(t, "the writes wait in a login", func() bool { return dialsOfOld.Load() >= writes })
	announce(t, sentinel, next)
	eventually(t, "the package has moved", func() bool {
		brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		locks.Guard(brief, "free", 1, "GET", "count") // starts a lookup
		return dialsOfNext.Load() > 0
	})
	logins.Unlock()
	for range writes {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if onOld, onNext := old.Get(ctx, "count").Val(), next.Get(ctx, "count").Val(); onOld != "" || onNext != fmt.Sprint(writes) {
		t.Errorf("the old master has counted to %q, and the new one to %q", onOld, onNext)
	}
}

// Close waits only briefly for the work, and a busy machine can miss that time. So one of three rounds is enough.
func TestCloseReleasesALockWhoseCommitAwaitsAReplacedMaster(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	for range 3 {
		old, next := startServer(t), startServer(t)
		sentinel := startSentinel(t, old)
		options := failoverTo(sentinel)
		options.ReadTimeout = time.Minute
		locks := closing(t, redislock.NewFailover(options))
		result := make(chan error, 1)
		go func() {
			result <- locks.Do(ctx, "key", func(ctx context.Context, token int64) error {
				copied := next.Restore(ctx, "key", time.Minute, old.Dump(ctx, "key").Val())
				paused := old.Do(ctx, "CLIENT", "PAUSE", 60_000, "WRITE")
				if err := errors.Join(copied.Err(), paused.Err()); err != nil {
					return err
				}
				_, err := locks.Commit(ctx, "key", token, [][]any{{"INCR", "count"}})
				return err
			})
		}()
		eventually(t, "the commit is paused", func() bool {
			return strings.Contains(old.ClientList(ctx).Val(), "cmd=lock.commit")
		})
		announce(t, sentinel, next)
		eventually(t, "the package has moved", func() bool { return strings.Contains(next.ClientList(ctx).Val(), "cmd=lock.") })
		check(t, locks.Close())
		isReleased := next.Exists(ctx, "key").Val() == 0
		if err := <-result; !errors.Is(err, redislock.ErrUnconfirmed) {
			t.Fatal(err)
		}
		if isReleased {
			return
		}
	}
	t.Error("Close has left the lock on the new master")
}

// The listed sentinel names the old master, as in a zone that is cut off.
func TestNewFailoverDiscoversTheOtherSentinelsOfOneAddress(t *testing.T) {
	t.Parallel()
	old, next := startServer(t), startServer(t)
	// Both sentinels know this replica, which shows that they watch one group. It passes none of their messages on.
	replica := startServer(t, "--replicaof", strings.Replace(old.address, ":", " ", 1))
	replica.forbid(t, "subscribe")
	knowsReplica := "sentinel known-replica main " + strings.Replace(replica.address, ":", " ", 1)
	sound := startSentinel(t, next, "sentinel config-epoch main 1", knowsReplica)
	// The other sentinel must not hear of the listed one, or it would correct its view.
	check(t, sound.Do(t.Context(), "ACL", "SETUSER", "default", "-publish").Err())
	listed := startSentinel(t, old, knows(sound, "b"), knowsReplica)
	id := replica.InfoMap(t.Context(), "server").Item("Server", "run_id")
	for _, sentinel := range []*server{sound, listed} {
		eventually(t, "the sentinel has reached the replica", func() bool {
			return strings.Contains(fmt.Sprint(sentinel.Do(t.Context(), "SENTINEL", "REPLICAS", "main").Val()), id)
		})
	}
	check(t, next.Do(t.Context(), "LOCK.ACQUIRE", "key", "other", 600_000).Err())
	locks := closing(t, redislock.NewFailover(failoverTo(listed), redislock.WithWait(0)))
	eventually(t, "the new master refuses the lock", func() bool {
		return errors.Is(locks.Do(t.Context(), "key", nothing), redislock.ErrTaken)
	})

	listed.kill()
	announce(t, sound, old)
	eventually(t, "the discovered sentinel is enough", func() bool { return locks.Do(t.Context(), "key", nothing) == nil })
}

func TestNewFailoverIgnoresAnotherGroupAtAnAnnouncedAddress(t *testing.T) {
	t.Parallel()
	own, foreign, third := startServer(t), startServer(t), startServer(t)
	third.kill()
	// Behind NAT, two groups can have the same addresses. With copied files, their sentinels have the same IDs too.
	stranger := startSentinel(t, foreign, "sentinel config-epoch main 1", knows(third, "c"))
	check(t, stranger.Do(t.Context(), "ACL", "SETUSER", "default", "-publish").Err())
	listed := startSentinel(t, own, knows(stranger, "b"), knows(third, "c"))
	check(t, own.Do(t.Context(), "LOCK.ACQUIRE", "key", "other", 600_000).Err())
	locks := closing(t, redislock.NewFailover(failoverTo(listed), redislock.WithWait(0)))
	eventually(t, "the package has left the other group's sentinel", func() bool {
		if locks.Do(t.Context(), "key", nothing) == nil {
			t.Fatal("the lock has a second holder")
		}
		return locks.HasRejectedASentinel()
	})
	if err := locks.Do(t.Context(), "key", nothing); !errors.Is(err, redislock.ErrTaken) {
		t.Fatal(err)
	}
}

// knows returns the setting with which a sentinel remembers another one, whose ID repeats the digit.
func knows(other *server, digit string) string {
	return "sentinel known-sentinel main " + strings.Replace(other.address, ":", " ", 1) + " " + strings.Repeat(digit, 40)
}

func TestNewFailoverAcceptsADialTimeoutWithoutALimit(t *testing.T) {
	t.Parallel()
	options := failoverTo(startSentinel(t, startServer(t)))
	options.DialTimeout = -1
	check(t, closing(t, redislock.NewFailover(options)).Do(t.Context(), "key", nothing, redislock.WithWait(0)))
}

// awaitMutexWait returns when a goroutine waits for a mutex inside the function.
func awaitMutexWait(t *testing.T, function string) {
	t.Helper()
	eventually(t, function+" waits for a mutex", func() bool {
		var stacks strings.Builder
		check(t, pprof.Lookup("goroutine").WriteTo(&stacks, 1))
		return slices.ContainsFunc(strings.Split(stacks.String(), "\n\n"), func(stack string) bool {
			return strings.Contains(stack, function) && strings.Contains(stack, "sync.(*Mutex).Lock")
		})
	})
}

// The end of a subscription asks for a lookup, and a lookup that finds another master ends the subscriptions. The test
// is not parallel, because it looks at all goroutines.
func TestNewFailoverGoesOnIfASubscriptionEndsDuringAChangeOfMaster(t *testing.T) {
	ctx := t.Context()
	old, next := startServer(t), startServer(t)
	sentinel := startSentinel(t, old)
	logger, _ := logFile(t)
	locks := closing(t, redislock.NewFailover(failoverTo(sentinel), logger))
	check(t, old.Do(ctx, "LOCK.ACQUIRE", "key", "other", 600_000).Err())
	done := inBackground(ctx, locks, "key")
	eventually(t, "the waiter has a subscription", locks.HasSubscription)

	resume := locks.StallRouter()
	check(t, old.ClientKillByFilter(ctx, "TYPE", "pubsub").Err())
	awaitMutexWait(t, "(*master).subscribe")
	announce(t, sentinel, next)
	awaitMutexWait(t, "(*router).dropAll")
	resume()

	eventually(t, "the waiter gets the lock on the new master", func() bool { return len(done) > 0 })
	check(t, <-done)
}
