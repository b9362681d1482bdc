package redislock_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

var scenarios = map[string]func(t *testing.T){
	"acquire":    acquire,
	"contention": contention,
	"deleted": func(t *testing.T) {
		broken(t, func(s *server) error { return s.Del(t.Context(), "key").Err() })
	},
	"flushed": func(t *testing.T) {
		broken(t, func(s *server) error { return s.FlushAll(t.Context()).Err() })
	},
	"expired":          expired,
	"cancelled":        cancelled,
	"restarted":        restarted,
	"failover":         failover,
	"quarantine":       quarantine,
	"slow-server":      slowServer,
	"dead-network":     deadNetwork,
	"thousand-waiters": thousandWaiters,
}

func TestConformance(t *testing.T) {
	table, err := os.ReadFile("../conformance/README.md")
	check(t, err)
	table, _, _ = bytes.Cut(table, []byte("## With real processes")) // These run with internal/worker.
	names := regexp.MustCompile(`(?m)^\| ([a-z][a-z-]*) \|`).FindAllSubmatch(table, -1)
	for _, name := range names[1:] { // The first match is the table header.
		t.Run(string(name[1]), func(t *testing.T) {
			scenario := scenarios[string(name[1])]
			if scenario == nil {
				t.Fatal("this package lacks the scenario")
			}
			scenario(t)
		})
	}
}

func acquire(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client)
	check(t, locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
		if live := s.Do(ctx, "LOCK.FENCE", "key", token).Val(); live != int64(1) {
			t.Errorf("token %d is not live", token)
		}
		return nil
	}))
	if s.Exists(t.Context(), "key").Val() != 0 {
		t.Error("the key still exists")
	}
}

func contention(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client)
	var workers sync.WaitGroup
	var latest atomic.Int64
	for range 10 {
		workers.Add(1)
		go func() {
			defer workers.Done()
			for range 10 {
				err := locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
					if earlier := latest.Swap(token); earlier >= token {
						t.Errorf("token %d was granted after %d", token, earlier)
					}
					hits, _ := s.Get(ctx, "hits").Int()
					return s.Set(ctx, "hits", hits+1, 0).Err()
				})
				if err != nil {
					t.Error(err)
				}
			}
		}()
	}
	workers.Wait()
	if hits := s.Get(t.Context(), "hits").Val(); hits != "100" {
		t.Errorf("the counter is %s", hits)
	}
}

// The scenarios "deleted" and "flushed" check that the holder's context is cancelled soon after breakLock has deleted
// the lock.
func broken(t *testing.T, breakLock func(*server) error) {
	const ttl = 3 * time.Second
	s := startServer(t)
	var since time.Time
	err := redislock.New(s.Client).Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		since = time.Now()
		check(t, breakLock(s))
		<-ctx.Done()
		return context.Cause(ctx)
	}, redislock.WithTTL(ttl))
	if !errors.Is(err, redislock.ErrLost) {
		t.Error(err)
	}
	if took := time.Since(since); took > ttl/3+ttl/10 {
		t.Errorf("the work stopped after %v", took)
	}
}

// The scenario "expired" pauses the process of a lock holder for longer than the lease.
func expired(t *testing.T) {
	s := startServer(t)
	holder := exec.Command(os.Args[0], "-test.run=^TestHolder$")
	holder.Env = append(os.Environ(), "HOLDER="+s.address)
	output, err := holder.StdoutPipe()
	check(t, err)
	check(t, holder.Start())
	defer holder.Wait()
	defer holder.Process.Kill()
	lines := bufio.NewScanner(output)
	expect := func(line string) {
		if lines.Scan(); lines.Text() != line {
			t.Fatalf("the holder says %q instead of %q", lines.Text(), line)
		}
	}
	expect("held")
	check(t, holder.Process.Signal(syscall.SIGSTOP))
	eventually(t, "the lease expires", func() bool { return s.Exists(t.Context(), "key").Val() == 0 })
	check(t, holder.Process.Signal(syscall.SIGCONT))
	expect("stopped")
	expect("lost")
}

// TestHolder holds the lock in the scenario "expired", and runs in a separate process.
func TestHolder(t *testing.T) {
	address := os.Getenv("HOLDER")
	if address == "" {
		t.Skip("part of the scenario expired")
	}
	locks := redislock.New(redis.NewClient(&redis.Options{Addr: address}), redislock.WithTTL(time.Second))
	err := locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		fmt.Println("held")
		<-ctx.Done()
		fmt.Println("stopped")
		return nil
	})
	if errors.Is(err, redislock.ErrLost) {
		fmt.Println("lost")
	}
}

// The scenario "cancelled" cancels 3,000 waits, or as many as the environment variable CANCELLATIONS says.
func cancelled(t *testing.T) {
	const workers, keys, round = 50, 5, 1000
	total, err := strconv.ParseInt(os.Getenv("CANCELLATIONS"), 10, 64)
	if err != nil {
		total = 3 * round
	}
	s := startServer(t)
	locks := redislock.New(s.Client)
	var count, granted atomic.Int64
	for done := int64(0); done < total; done += round {
		var group sync.WaitGroup
		for worker := range workers {
			group.Add(1)
			go func() {
				defer group.Done()
				mutex := locks.Mutex(fmt.Sprint("key-", worker%keys))
				for count.Load() < done+round {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rand.Int64N(int64(20*time.Millisecond))))
					if _, err := mutex.Lock(ctx); err == nil {
						granted.Add(1)
						check(t, mutex.Unlock())
					} else if count.Add(1); !errors.Is(err, context.DeadlineExceeded) {
						t.Error(err)
					}
					cancel()
				}
			}()
		}
		group.Wait()
		// Fail after three seconds, before an abandoned lock can expire on its own.
		free := time.Now().Add(3 * time.Second)
		for s.DBSize(t.Context()).Val() != 0 {
			if time.Now().After(free) {
				t.Fatal("locks without a worker: ", s.Do(t.Context(), "LOCK.LIST", 0).Val())
			}
		}
	}
	t.Logf("%d waits were cancelled, %d were granted", count.Load(), granted.Load())
}

// waitAcross checks that a waiter gets the lock, even if the function interrupt makes the server unavailable for a
// while. The test must first acquire the lock for the owner "somebody", and pass the fencing token as `held`.
func waitAcross(t *testing.T, client *redis.Client, held int64, interrupt func()) {
	granted := make(chan int64)
	go func() {
		err := redislock.New(client).Do(t.Context(), "key", func(_ context.Context, token int64) error {
			granted <- token
			return nil
		})
		if err != nil {
			t.Error(err)
			close(granted)
		}
	}()
	waiting := func() bool {
		info, _ := client.Do(t.Context(), "LOCK.INFO", "key").Result()
		return strings.Contains(fmt.Sprint(info), "waiters:1")
	}
	eventually(t, "the caller waits", waiting)
	interrupt()
	eventually(t, "the caller waits again", waiting)
	select {
	case <-granted:
		t.Fatal("the lock was granted twice")
	default:
	}
	check(t, client.Do(t.Context(), "LOCK.RELEASE", "key", "somebody").Err())
	select {
	case token := <-granted:
		if token <= held {
			t.Errorf("token %d was granted after %d", token, held)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the caller still waits")
	}
}

func restarted(t *testing.T) {
	s := startServer(t, "--appendonly", "yes", "--appendfsync", "always")
	held, err := s.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 60_000).Int64()
	check(t, err)
	waitAcross(t, s.Client, held, func() {
		s.kill()
		check(t, s.start())
	})
}

func failover(t *testing.T) {
	master := startServer(t, "--repl-diskless-sync-delay", "0")
	_, port, _ := strings.Cut(master.address, ":")
	replica := startServer(t, "--replicaof", "127.0.0.1 "+port)
	eventually(t, "the replica is connected", func() bool {
		return strings.Contains(replica.Info(t.Context(), "replication").Val(), "master_link_status:up")
	})
	config := filepath.Join(t.TempDir(), "sentinel.conf")
	check(t, os.WriteFile(config, []byte(strings.Join([]string{
		"sentinel monitor main 127.0.0.1 " + port + " 1",
		"sentinel down-after-milliseconds main 1000",
		"sentinel failover-timeout main 5000",
	}, "\n")+"\n"), 0o600))
	sentinel := startProcess(t, config, "--sentinel")
	eventually(t, "the sentinel knows the replica", func() bool {
		replicas, _ := sentinel.Do(t.Context(), "SENTINEL", "REPLICAS", "main").Slice()
		return len(replicas) == 1 && strings.Contains(fmt.Sprint(replicas), "master-link-status:ok")
	})
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "main", SentinelAddrs: []string{sentinel.address},
	})
	defer client.Close()
	held, err := client.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 60_000).Int64()
	check(t, err)
	eventually(t, "the replica knows the lock", func() bool { return replica.Exists(t.Context(), "key").Val() == 1 })
	waitAcross(t, client, held, func() {
		master.kill()
		eventually(t, "the replica is promoted", func() bool {
			return strings.Contains(replica.Info(t.Context(), "replication").Val(), "role:master")
		})
	})
}

func quarantine(t *testing.T) {
	s := startServer(t, "--redislock.quarantine", "yes", "--redislock.max-ttl-ms", "3000")
	locks := redislock.New(s.Client, redislock.WithTTL(time.Second))
	_, err := locks.Mutex("key").TryLock(t.Context())
	if !errors.Is(err, redislock.ErrQuarantine) || errors.Is(err, redislock.ErrTaken) {
		t.Error(err)
	}
	check(t, locks.Do(t.Context(), "key", nothing))
}

func slowServer(t *testing.T) {
	const ttl = 3 * time.Second
	s := startServer(t)
	slow := startProxy(t, s.address)
	locks := redislock.New(redis.NewClient(&redis.Options{Addr: slow.address}), redislock.WithTTL(ttl))
	check(t, locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		slow.network.Lock()
		time.Sleep(ttl / 2)
		slow.network.Unlock()
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(ttl):
			return nil
		}
	}))
	if s.Exists(t.Context(), "key").Val() != 0 {
		t.Error("the key still exists")
	}
}

func deadNetwork(t *testing.T) {
	const ttl = 3 * time.Second
	s := startServer(t)
	dead := startProxy(t, s.address)
	locks := redislock.New(redis.NewClient(&redis.Options{Addr: dead.address}), redislock.WithTTL(ttl))
	var stopped time.Time
	done := make(chan error)
	go func() {
		done <- locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
			dead.network.Lock()
			<-ctx.Done()
			stopped = time.Now()
			return nil
		})
	}()
	eventually(t, "the lock is held", func() bool { return s.Exists(t.Context(), "key").Val() == 1 })
	eventually(t, "the lease ends", func() bool { return s.Exists(t.Context(), "key").Val() == 0 })
	ended := time.Now()
	if err := <-done; !errors.Is(err, redislock.ErrLost) {
		t.Error(err)
	}
	if stopped.After(ended) {
		t.Errorf("the work stopped %v after the lease had ended", stopped.Sub(ended))
	}
	dead.network.Unlock()
}

func thousandWaiters(t *testing.T) {
	const callers = 1000
	s := startServer(t)
	locks := redislock.New(s.Client)
	var granted, connections atomic.Int64
	var group sync.WaitGroup
	for range callers {
		group.Add(1)
		go func() {
			defer group.Done()
			err := locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
				granted.Add(1)
				var clients int64
				_, after, _ := strings.Cut(s.Info(ctx, "clients").Val(), "connected_clients:")
				_, _ = fmt.Sscan(after, &clients)
				connections.Store(max(connections.Load(), clients))
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		}()
	}
	group.Wait()
	// The client may open all connections of its pool, and one pub/sub connection.
	if most := int64(s.Options().PoolSize + 1); granted.Load() != callers || connections.Load() > most {
		t.Errorf("%d callers got the lock, with %d connections", granted.Load(), connections.Load())
	}
}
