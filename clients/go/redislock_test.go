package redislock_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func expectError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%v instead of %q", err, text)
	}
}

func nothing(context.Context, int64) error { return nil }

func TestErrorsExplainWhatToDo(t *testing.T) {
	plain := startProcess(t, "--save", "")
	locks := redislock.New(plain.Client)
	expectError(t, locks.Do(t.Context(), "key", nothing), "this server has not loaded redis-lock")
	expectError(t, locks.Do(t.Context(), "key", nothing, redislock.WithTTL(30)), "for 30 seconds write 30*time.Second")
	expectError(t, locks.Guard(t.Context(), "key", 1, "DEL", "data").Err(), "this server has not loaded redis-lock")
	expectError(t, locks.Mutex("key").Unlock(), "unlocked")
	plain.kill()
	expectError(t, locks.Do(t.Context(), "key", nothing), "connection refused")
}

// In quarantine, the server lets callers wait for a free lock, so only the error tells them that nobody holds the lock.
func TestAQuarantineIsNotMistakenForAHolder(t *testing.T) {
	s := startServer(t, "--redislock.quarantine", "yes")
	locks := redislock.New(s.Client)
	acquire := func(ctx context.Context, wait time.Duration) error {
		return locks.Do(ctx, "key", nothing, redislock.WithWait(wait))
	}
	text := regexp.MustCompile(`^locking \["key"\]: the server grants no locks for another \d+ ms, ` +
		`because after a restart or failover it may not know all locks$`)
	for _, wait := range []time.Duration{0, 500 * time.Millisecond} {
		err := acquire(t.Context(), wait)
		if !errors.Is(err, redislock.ErrQuarantine) || !redis.HasErrorPrefix(err, "QUARANTINE") ||
			!text.MatchString(err.Error()) {
			t.Errorf("after a wait of %v: %v", wait, err)
		}
		if isTaken := errors.Is(err, redislock.ErrTaken); isTaken != (wait > 0) {
			t.Errorf("after a wait of %v: %v is ErrTaken: %v", wait, err, isTaken)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := acquire(ctx, time.Minute)
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, redislock.ErrQuarantine) {
		t.Error(err)
	}

	check(t, s.ConfigSet(t.Context(), "redislock.quarantine", "no").Err())
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 60_000).Err())
	err = acquire(t.Context(), 100*time.Millisecond)
	if !errors.Is(err, redislock.ErrTaken) || errors.Is(err, redislock.ErrQuarantine) {
		t.Error(err)
	}
}

func TestGoroutinesThatShareAMutexExcludeEachOther(t *testing.T) {
	mutex := redislock.New(startServer(t).Client).Mutex("key")
	var group sync.WaitGroup
	counter := 0
	for range 20 {
		group.Add(1)
		go func() {
			defer group.Done()
			if _, err := mutex.Lock(t.Context()); err != nil {
				t.Error(err)
			}
			counter++ // the race detector reports concurrent access
			if err := mutex.Unlock(); err != nil {
				t.Error(err)
			}
		}()
	}
	group.Wait()
	if counter != 20 {
		t.Error(counter)
	}
}

func TestAnUnlockedMutexHasNoToken(t *testing.T) {
	mutex := redislock.New(startServer(t).Client).Mutex("key")
	if token := mutex.Token(); token != 0 {
		t.Errorf("token %d before Lock", token)
	}
	_, err := mutex.Lock(t.Context())
	check(t, err)
	if mutex.Token() == 0 {
		t.Error("no token after Lock")
	}
	check(t, mutex.Unlock())
	if token := mutex.Token(); token != 0 {
		t.Errorf("token %d after Unlock", token)
	}
}

func TestALockIsReleasedAfterAPanic(t *testing.T) {
	s := startServer(t)
	func() {
		defer func() { _ = recover() }()
		_ = redislock.New(s.Client).Do(t.Context(), "key", func(context.Context, int64) error { panic("a fault") })
	}()
	if s.Exists(t.Context(), "key").Val() != 0 {
		t.Error("the key still exists")
	}
}

func TestModes(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithWait(0))
	for _, c := range []struct {
		name    string
		option  redislock.Option
		allowed int
	}{
		{"shared", redislock.WithShared(), 5},
		{"limit", redislock.WithLimit(3), 3},
		{"cooldown", redislock.WithCooldown(time.Second), 1},
	} {
		holders := 0
		for range 5 {
			if _, err := locks.Mutex(c.name, c.option).TryLock(t.Context()); err == nil {
				holders++
			} else if !errors.Is(err, redislock.ErrTaken) {
				t.Fatal(err)
			}
		}
		if holders != c.allowed {
			t.Errorf("%s: %d holders", c.name, holders)
		}
	}
	if info := s.Do(t.Context(), "LOCK.INFO", "cooldown").String(); !strings.Contains(info, "cooldown-ms:1000") {
		t.Error(info)
	}
}

// lockTwoKeys locks two keys for longer than one lease, and checks that both keys are still locked.
func lockTwoKeys(t *testing.T, r redis.UniversalClient) {
	locks := redislock.New(r)
	check(t, locks.Do(t.Context(), "{account}:a", func(ctx context.Context, token int64) error {
		time.Sleep(ttl * 5 / 4)
		for _, key := range []string{"{account}:a", "{account}:b"} {
			check(t, locks.Guard(ctx, key, token, "INCR", "{account}:count").Err())
		}
		return nil
	}, redislock.WithKeys("{account}:b"), redislock.WithTTL(ttl)))
	if r.Exists(t.Context(), "{account}:a", "{account}:b").Val() != 0 {
		t.Error("the keys still exist")
	}
}

func TestSeveralKeys(t *testing.T) {
	t.Parallel()
	node, cluster := startCluster(t)
	lockTwoKeys(t, node.Client)
	lockTwoKeys(t, cluster)
}

type database struct{ driver.RowsAffected }

func (d database) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	return d.RowsAffected, nil
}

func TestAFencedUpdateThatChangesNoRowHasLostTheLock(t *testing.T) {
	check(t, redislock.ExecFenced(t.Context(), database{1}, "UPDATE ..."))
	if err := redislock.ExecFenced(t.Context(), database{0}, "UPDATE ..."); !errors.Is(err, redislock.ErrLost) {
		t.Error(err)
	}
}

func TestAStaleTokenCannotWrite(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client)
	err := locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
		check(t, s.Del(ctx, "key").Err())
		return locks.Guard(ctx, "key", token, "SET", "data", "late").Err()
	})
	if !errors.Is(err, redislock.ErrLost) || s.Exists(t.Context(), "data").Val() != 0 {
		t.Error(err)
	}
}

func TestAWriteAfterTheLossFailsWithErrLost(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithTTL(time.Second))
	_ = locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
		check(t, s.Del(ctx, "key").Err())
		<-ctx.Done()
		if err := locks.Guard(ctx, "key", token, "SET", "data", "late").Err(); !errors.Is(err, redislock.ErrLost) {
			t.Error(err)
		}
		return nil
	})
}

func TestACooldownFollowsALeaseThatExpired(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithTTL(time.Second))
	s.forbid(t, "lock.extend")
	err := locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		<-ctx.Done()
		eventually(t, "the lease expires", func() bool {
			return s.Do(t.Context(), "LOCK.FENCE", "key").Err() == redis.Nil
		})
		return nil
	}, redislock.WithCooldown(time.Minute))
	if !errors.Is(err, redislock.ErrLost) || s.Exists(t.Context(), "key").Val() != 1 {
		t.Error("the cooldown has ended: ", err)
	}
}

func TestALossIsReportedEvenIfTheFirstReleaseIsRefused(t *testing.T) {
	server := startServer(t)
	err := redislock.New(server.Client).Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		check(t, server.Del(ctx, "key").Err())
		check(t, server.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
		time.AfterFunc(100*time.Millisecond, func() {
			_ = server.ConfigSet(context.Background(), "min-replicas-to-write", "0")
		})
		return nil
	})
	if !errors.Is(err, redislock.ErrLost) {
		t.Errorf("the lock was lost, but Do returned %v", err)
	}
}

func TestWorkDoesNotBeginAfterTheLeaseHasExpired(t *testing.T) {
	server := startServer(t)
	check(t, server.Do(t.Context(), "CLIENT", "PAUSE", 1000).Err())
	locks := redislock.New(server.Client, redislock.WithTTL(10*time.Millisecond), redislock.WithWait(0))
	_ = locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		t.Error("the reply took longer than the lease")
		return nil
	})
}

func TestALowMaximumTTL(t *testing.T) {
	s := startServer(t, "--redislock.max-ttl-ms", "2000")
	check(t, redislock.New(s.Client, redislock.WithTTL(2*time.Second)).Do(t.Context(), "key", nothing))
}
