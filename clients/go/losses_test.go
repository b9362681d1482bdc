package redislock_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	redislock "github.com/redis-lock/redis-lock/clients/go"
)

func TestAnExpiredLeaseKeepsBothErrorsAndIsLogged(t *testing.T) {
	t.Parallel()
	s, failed := startServer(t), errors.New("the job has failed")
	s.forbid(t, "lock.extend")
	logger, logged := logFile(t)
	err := redislock.New(s.Client, logger).Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		<-ctx.Done()
		return failed
	}, redislock.WithTTL(ttl))
	expectKind(t, err, redislock.ErrLost, failed)
	const warning = `level=WARN msg="redislock: a lease could not be extended" keys=[key]`
	eventually(t, "the error is logged", func() bool { return logged(warning) > 0 })
	// The loss names the error too.
	if count := logged("NOPERM") - logged("LOCK.EXTEND was: NOPERM"); count != 1 {
		t.Error(count, " warnings")
	}
}

func TestALossIsStillEqualToErrLost(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, longLease)
	mutex := locks.Mutex("outer")
	outer := lock(t, t.Context(), mutex)
	inner := lock(t, outer, locks.Mutex("inner"))
	expectLoss(t, s, inner, "outer")
	fromDo := locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		expectLoss(t, s, ctx, "key")
		return context.Cause(ctx)
	})
	for _, err := range []error{context.Cause(outer), context.Cause(inner), mutex.Unlock(), fromDo} {
		if err != redislock.ErrLost {
			t.Error(err)
		}
	}
	expectError(t, redislock.Cause(inner), "the lock was lost: the server no longer has it")
}

func TestEachQuestionAfterAPauseReadsTheClock(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for name, isOver := range map[string]func(context.Context) bool{
		"Err":           func(ctx context.Context) bool { return ctx.Err() != nil },
		"context.Cause": func(ctx context.Context) bool { return context.Cause(ctx) == redislock.ErrLost },
		"Cause":         func(ctx context.Context) bool { return errors.Is(redislock.Cause(ctx), redislock.ErrLost) },
		"a new child": func(ctx context.Context) bool {
			child, cancel := context.WithCancel(ctx)
			defer cancel()
			return child.Err() != nil
		},
		"Done": func(ctx context.Context) bool {
			select {
			case <-ctx.Done():
				return true
			default:
				return false
			}
		},
	} {
		logger, _ := logFile(t)
		locks := closing(t, redislock.New(s.Client, logger, longLease))
		pause := locks.ShiftableClock()
		outer, inner := locks.Mutex(name), locks.Mutex("inside "+name, redislock.WithTTL(10*time.Hour))
		work := lock(t, lock(t, t.Context(), outer), inner)
		pause(2 * time.Hour)
		if !isOver(work) {
			t.Error(name, " misses the loss")
		}
		check(t, inner.Unlock())
		expectKind(t, outer.Unlock(), redislock.ErrLost)
	}
}

func TestCauseNamesAtMostBeforeTheExtenderHasWoken(t *testing.T) {
	t.Parallel()
	logger, _ := logFile(t)
	locks := closing(t, redislock.New(startServer(t).Client, logger, longLease, redislock.WithAtMost(time.Hour)))
	pause := locks.ShiftableClock()
	work := lock(t, t.Context(), locks.Mutex("k"))
	pause(time.Hour)
	expectError(t, redislock.Cause(work), "at most 1h")
}

// This test is not parallel, because it looks at all goroutines. Earlier tests may have left some.
func TestCloseEndsWaitsHoldsAndGoroutines(t *testing.T) {
	s := startServer(t)
	goroutines, locks := runtime.NumGoroutine(), redislock.New(s.Client, longLease)
	mutex := locks.Mutex("key")
	work := lock(t, t.Context(), mutex)
	waits := inBackground(t.Context(), locks, "key")
	s.awaitExtension(t)
	check(t, locks.Close())
	<-work.Done()
	expectError(t, redislock.Cause(work), "the Client was closed")
	expectKind(t, <-waits, redislock.ErrClosed)
	expectKind(t, locks.Do(t.Context(), "other", nothing), redislock.ErrClosed)
	s.lease(t, "key") // The work has not ended.
	expectKind(t, mutex.Unlock(), redislock.ErrLost)
	check(t, locks.Close())
	eventually(t, "only the user's pool is left", func() bool {
		return s.DBSize(t.Context()).Val() == 0 && runtime.NumGoroutine() <= goroutines &&
			strings.Count(s.ClientList(t.Context()).Val(), "\n") == int(s.PoolStats().TotalConns)
	})
}

func TestAReleasedLockKeepsNoMemory(t *testing.T) {
	locks := closing(t, redislock.New(startServer(t).Client, longLease))
	for _, work := range []time.Duration{0, 100 * time.Millisecond} {
		logger := slog.New(slog.DiscardHandler) // Each part of a lock refers to the options, and so to this logger.
		kept := weak.Make(logger)
		check(t, locks.Do(t.Context(), "key", func(context.Context, int64) error {
			time.Sleep(work)
			return nil
		}, redislock.WithLogger(logger)))
		eventually(t, "the memory is free", func() bool {
			runtime.GC()
			return kept.Value() == nil
		})
	}
}
