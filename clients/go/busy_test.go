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

func TestABurstOfTriesGetsPastForgottenConnections(t *testing.T) {
	t.Parallel()
	const lanes = 8
	for _, setup := range []string{"single", "sentinel", "cluster", "one connection works", "short waits"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			var s *server
			var count, upTo atomic.Int64
			options := &redis.UniversalOptions{ReadTimeout: time.Hour}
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
			check(t, locks.Do(t.Context(), "key", nothing))
			openLanes(t, s, locks, lanes)
			if setup == "one connection works" {
				check(t, locks.Do(t.Context(), "key", nothing))
				upTo.Store(count.Load() - 1)
			} else {
				time.Sleep(3100 * time.Millisecond) // The package has now been idle for over 3 s.
				upTo.Store(count.Load())
			}
			together(t, 4*lanes, func(number int) error { return locks.Do(t.Context(), fmt.Sprint(number), nothing) })
		})
	}
}

func TestAClientWithoutAReadTimeoutRecoversFromForgottenConnections(t *testing.T) {
	t.Parallel()
	const lanes = 4
	s := startServer(t)
	var count, upTo atomic.Int64
	options := &redis.Options{Addr: s.address, ReadTimeout: -1}
	options.Dialer = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return muted{conn, count.Add(1), &upTo}, err
	}
	logger, _ := logFile(t)
	locks := closing(t, redislock.New(closing(t, redis.NewClient(options)), longLease, logger, redislock.WithWait(time.Second)))
	check(t, locks.Do(t.Context(), "key", nothing))
	openLanes(t, s, locks, lanes)
	upTo.Store(count.Load())
	together(t, lanes, func(number int) error {
		_ = locks.Do(t.Context(), fmt.Sprint(number), nothing)
		return nil
	})
	eventually(t, "a free lock is granted", func() bool { return locks.Do(t.Context(), "free", nothing) == nil })
	eventually(t, "the silent connections close", func() bool {
		return !strings.Contains(s.ClientList(t.Context()).Val(), "cmd=lock.commit")
	})
}

func TestALoginMayTakeLongerThanACommand(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var loginMs atomic.Int64
	loginMs.Store(1)
	client := closing(t, redis.NewClient(&redis.Options{
		Addr: s.address, ContextTimeoutEnabled: true, ReadTimeout: time.Minute,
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
