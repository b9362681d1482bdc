package redislock_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// together makes all calls at once.
func together(t *testing.T, calls int, call func(number int) error) {
	t.Helper()
	done := make(chan error, calls)
	for number := range calls {
		go func() { done <- call(number) }()
	}
	for range calls {
		check(t, <-done)
	}
}

// startSentinel starts a sentinel that calls its master "main".
func startSentinel(t *testing.T, master *server, settings ...string) *server {
	file := filepath.Join(t.TempDir(), "sentinel.conf")
	line := "sentinel monitor main " + strings.Replace(master.address, ":", " ", 1) + " 1\n"
	check(t, os.WriteFile(file, []byte(line+strings.Join(settings, "\n")), 0o600))
	return startProcess(t, file, "--sentinel")
}

func TestABurstOfTriesGetsPastAForgottenPool(t *testing.T) {
	t.Parallel()
	const poolSize = 10
	for _, setup := range []string{"single", "sentinel", "cluster", "first lock", "one connection works", "short waits"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			var s *server
			var count, upTo atomic.Int64
			options := &redis.UniversalOptions{PoolSize: poolSize, ReadTimeout: time.Hour}
			options.Dialer = func(_ context.Context, network, address string) (net.Conn, error) {
				conn, err := net.Dial(network, address)
				if err != nil || address != s.address {
					return conn, err
				}
				return muted{conn, count.Add(1), &upTo}, nil
			}
			switch setup {
			case "cluster":
				s, _ = startCluster(t)
				options.Addrs = []string{s.address}
				options.IsClusterMode = true
			case "sentinel":
				s = startServer(t)
				options.Addrs = []string{startSentinel(t, s).address}
				options.MasterName = "main"
			default:
				s = startServer(t)
				options.Addrs = []string{s.address}
			}
			client := closing(t, redis.NewUniversalClient(options))
			logger, _ := logFile(t)
			wait := time.Duration(0)
			if setup == "short waits" {
				wait = time.Millisecond
			}
			locks := closing(t, redislock.New(client, longLease, logger, redislock.WithWait(wait)))
			if setup != "first lock" {
				check(t, locks.Do(t.Context(), "key", nothing))
			}
			together(t, poolSize, func(int) error { // This fills the pool.
				client.BLPop(t.Context(), 2*time.Second, "nothing")
				return nil
			})
			if setup == "one connection works" {
				check(t, locks.Do(t.Context(), "key", nothing))
				upTo.Store(count.Load() - 1)
			} else {
				time.Sleep(1500 * time.Millisecond) // The package has now been idle for over 3 s.
				upTo.Store(count.Load())
			}
			together(t, 3*poolSize, func(number int) error { return locks.Do(t.Context(), fmt.Sprint(number), nothing) })
		})
	}
}

// Only deadlines can free the connections of this client. Each lock takes another one that is silent.
func TestAForgottenPoolRecoversWithOnlyTheTimeoutsOfContexts(t *testing.T) {
	t.Parallel()
	for _, idle := range []int{0, 1, 4} {
		t.Run(fmt.Sprint("MinIdleConns ", idle), func(t *testing.T) {
			t.Parallel()
			recoverForgottenPool(t, idle)
		})
	}
}

func recoverForgottenPool(t *testing.T, idle int) {
	const poolSize = 4
	s := startServer(t)
	var count, upTo atomic.Int64
	options := &redis.Options{
		Addr: s.address, PoolSize: poolSize, MinIdleConns: idle, ContextTimeoutEnabled: true, ReadTimeout: -1,
	}
	options.Dialer = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return muted{conn, count.Add(1), &upTo}, err
	}
	client := closing(t, redis.NewClient(options))
	logger, _ := logFile(t)
	locks := closing(t, redislock.New(client, longLease, logger, redislock.WithWait(time.Second)))
	together(t, poolSize, func(int) error { return client.Do(t.Context(), "WAIT", 1, 500).Err() })
	check(t, locks.Do(t.Context(), "key", nothing))
	upTo.Store(count.Load())
	together(t, poolSize, func(number int) error {
		_ = locks.Do(t.Context(), fmt.Sprint(number), nothing)
		return nil
	})
	eventually(t, "a free lock is granted", func() bool { return locks.Do(t.Context(), "free", nothing) == nil })
}

func TestTheLimitForASilentConnectionLeavesOutTheWaitForThePool(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := closing(t, redis.NewClient(&redis.Options{
		Addr: s.address, PoolSize: 1, ContextTimeoutEnabled: true, ReadTimeout: -1,
	}))
	logger, _ := logFile(t)
	mutex := closing(t, redislock.New(client, longLease, logger)).Mutex("key")
	go client.Do(t.Context(), "BLPOP", "nothing", 7)
	eventually(t, "the pool is busy", func() bool { return s.calls(t, "blpop") > 0 })
	lock(t, t.Context(), mutex)
	if misses := client.PoolStats().Misses; misses != 1 {
		t.Error("the pool has opened ", misses, " connections")
	}
}

func TestTheLimitForASilentConnectionLeavesANewOneMoreTime(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, idle := range []int{0, 2} {
		t.Run(fmt.Sprint("MinIdleConns ", idle), func(t *testing.T) {
			t.Parallel()
			client := closing(t, redis.NewClient(&redis.Options{
				Addr: s.address, ContextTimeoutEnabled: true, ReadTimeout: time.Minute, MinIdleConns: idle,
				OnConnect: func(ctx context.Context, conn *redis.Conn) error { return conn.Do(ctx, "WAIT", 1, 6000).Err() },
			}))
			eventually(t, "the idle connections open", func() bool { return int(client.PoolStats().IdleConns) == idle })
			logger, _ := logFile(t)
			lock(t, t.Context(), closing(t, redislock.New(client, longLease, logger)).Mutex(t.Name()))
		})
	}
}

func TestASlowLoginWorksAfterTheFirstLockWithMinIdleConns(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var loginMs atomic.Int64
	loginMs.Store(1)
	client := closing(t, redis.NewClient(&redis.Options{
		Addr: s.address, ContextTimeoutEnabled: true, ReadTimeout: time.Minute, PoolSize: 2, MinIdleConns: 2,
		OnConnect: func(ctx context.Context, conn *redis.Conn) error {
			return conn.Do(ctx, "WAIT", 1, loginMs.Load()).Err()
		},
	}))
	logger, _ := logFile(t)
	locks := closing(t, redislock.New(client, longLease, logger, redislock.WithWait(20*time.Second)))
	check(t, locks.Do(t.Context(), "first", nothing))
	loginMs.Store(6000)
	check(t, s.ClientKillByFilter(t.Context(), "TYPE", "normal").Err())
	check(t, locks.Do(t.Context(), "second", nothing))
}

// distant returns a client whose command takes longer.
func distant(t *testing.T, options *redis.Options, command string, delay time.Duration) *redis.Client {
	options.Dialer = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return slowed{conn, command, delay}, err
	}
	return closing(t, redis.NewClient(options))
}

type slowed struct {
	net.Conn
	command string
	delay   time.Duration
}

func (s slowed) Write(data []byte) (int, error) {
	if strings.Contains(string(data), s.command) {
		time.Sleep(s.delay)
	}
	return s.Conn.Write(data)
}

func TestGuardedCommandsMayQueueForLongerThanPoolTimeout(t *testing.T) {
	t.Parallel()
	options := &redis.Options{Addr: startServer(t).address, PoolSize: 2, PoolTimeout: 2 * time.Second}
	locks := closing(t, redislock.New(distant(t, options, "LOCK.GUARD", 50*time.Millisecond), longLease))
	mutex := locks.Mutex("key")
	work := lock(t, t.Context(), mutex)
	together(t, 120, func(int) error { return locks.Guard(work, "key", mutex.Token(), "INCR", "count").Err() })
}

func TestSlowGrantsDoNotProlongADeadline(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := distant(t, &redis.Options{Addr: s.address}, "LOCK.ACQUIRE", 900*time.Millisecond)
	locks := closing(t, redislock.New(client, longLease))
	check(t, locks.Do(t.Context(), "key", nothing))
	// The last request takes 900 ms. Only a grace from the slow grant would let its reply arrive.
	lock(t, t.Context(), locks.Mutex("key"))
	// A call that begins after its deadline sends nothing, so the deadline leaves time for a busy machine.
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := locks.Do(ctx, "key", nothing); !strings.Contains(err.Error(), "does not answer") {
		t.Fatal("the call has awaited a reply after its deadline:", err)
	}
}

func TestAShortWaitAllowsForSlowGrants(t *testing.T) {
	t.Parallel()
	client := distant(t, &redis.Options{Addr: startServer(t).address}, "LOCK.ACQUIRE", 400*time.Millisecond)
	check(t, client.Ping(t.Context()).Err()) // The time of an opening would hide a fault.
	locks := closing(t, redislock.New(client, longLease))
	check(t, locks.Do(t.Context(), "key", nothing))
	check(t, locks.Do(t.Context(), "key", nothing, redislock.WithWait(time.Millisecond)))
}
