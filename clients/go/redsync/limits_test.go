package redsync_test

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pools "github.com/go-redsync/redsync/v4/redis"
	"github.com/redis-lock/redis-lock/clients/go/redsync"
	direct "github.com/redis-lock/redis-lock/clients/go/redsync/goredis"
)

// failingPool counts and fails all commands once it has an error.
type failingPool struct {
	pools.Pool
	err      atomic.Pointer[error]
	failures atomic.Int64
}

func (p *failingPool) LockCommand(ctx context.Context, words ...any) (any, error) {
	if err := p.err.Load(); err != nil {
		p.failures.Add(1)
		return nil, *err
	}
	return p.Pool.(redsync.Commander).LockCommand(ctx, words...)
}

func TestAMutexThatWasNeverLockedRepeatsAndLogsNothing(t *testing.T) {
	logged := captureLog(t)
	pool := &failingPool{}
	pool.err.Store(&io.EOF)
	if ok, err := redsync.New(pool).NewMutex("key").Unlock(); ok || err == nil {
		t.Error(ok, err)
	}
	time.Sleep(200 * time.Millisecond)
	if pool.failures.Load() > 1 || logged("redsync") > 0 {
		t.Error(pool.failures.Load(), logged("redsync"))
	}
}

func TestAReleaseIsRepeatedOnlyAfterATemporaryError(t *testing.T) {
	t.Parallel()
	for text, isTemporary := range map[string]bool{
		"EOF": true, "dial tcp: i/o timeout": true, "LOADING the data": true, "ERR max number of clients reached": true,
		"ERR unknown command": false, "WRONGPASS invalid password": false, "redis: client is closed": false,
	} {
		pool, err := &failingPool{}, errors.New(text)
		pool.err.Store(&err)
		_, _ = redsync.New(pool).NewMutex("key", redsync.WithValue("owner")).Unlock()
		time.Sleep(200 * time.Millisecond)
		for tries := 0; isTemporary && pool.failures.Load() == 1 && tries < 1000; tries++ {
			time.Sleep(20 * time.Millisecond)
		}
		if isRepeated := pool.failures.Load() > 1; isRepeated != isTemporary {
			t.Error(text, ": ", pool.failures.Load(), " releases")
		}
	}
}

func TestErrorsSlowAWaiterDown(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	pool := &failingPool{Pool: direct.NewPool(s.Client)}
	rs := redsync.New(pool)
	lock(t, rs.NewMutex("key", patient))
	go rs.NewMutex("key", patient, redsync.WithRetryDelay(time.Minute)).LockContext(t.Context())
	waitFor(t, s, "waiters:1")
	begun := time.Now()
	pool.err.Store(&io.EOF)
	time.Sleep(time.Second)
	if count := pool.failures.Load(); float64(count) > 10*time.Since(begun).Seconds() {
		t.Error(count, " requests")
	}
}

func TestAFrozenServerDoesNotKeepACancelledCaller(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	m := redsync.New(direct.NewPool(s.WithTimeout(time.Hour))).NewMutex("key", patient) // A request may take 30 s.
	check(t, s.process.Signal(syscall.SIGSTOP))
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	begun := time.Now()
	if err := m.LockContext(ctx); err == nil || time.Since(begun) > 20*time.Second {
		t.Error(err, time.Since(begun))
	}
}

func TestOnly64CallersOfAKeyJoinTheQueue(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	holder := lock(t, rs.NewMutex("key", patient))
	done := make(chan error, 100)
	for range cap(done) {
		go func() {
			m := rs.NewMutex("key", patient, redsync.WithRetryDelay(time.Hour))
			err := m.LockContext(t.Context())
			_, _ = m.Unlock()
			done <- err
		}()
	}
	waitFor(t, servers[0], "waiters:64")
	if err := rs.NewMutex("key", patient, redsync.WithTries(2)).Lock(); !errors.As(err, new(*redsync.ErrTaken)) {
		t.Error(err)
	}
	waitFor(t, servers[0], "waiters:64")
	unlock(t, holder)
	for range cap(done) {
		check(t, <-done)
	}
}

func TestNewcomersPassTheLocalQueueAfterACallerHasGivenUp(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	lock(t, rs.NewMutex("key", patient))
	wait := func(callers int) {
		for range callers {
			go rs.NewMutex("key", patient, redsync.WithRetryDelay(time.Hour)).LockContext(t.Context())
		}
	}
	wait(63)
	waitFor(t, servers[0], "waiters:63")
	if err := rs.NewMutex("key", patient, redsync.WithTries(2)).Lock(); err == nil {
		t.Fatal("two holders")
	}
	wait(100)
	waitFor(t, servers[0], "waiters:128")
}
