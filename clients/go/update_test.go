package redislock_test

import (
	"context"
	"errors"
	"io"
	"net"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

const lossWarning = "a lock was lost"

var (
	getCount = [][]any{{"GET", "count"}}
	halting  = [][]any{{"INCR", "count"}, {"HINCRBY", "count", "f", 1}, {"DEL", "count"}}
)

type change = func(context.Context, []any) ([][]any, error)

func writing(writes [][]any) change {
	return func(context.Context, []any) ([][]any, error) { return writes, nil }
}

func neverCalled(t *testing.T) change {
	return func(context.Context, []any) ([][]any, error) {
		t.Error("the function has run")
		return nil, nil
	}
}

// errorReply is an error of a server.
type errorReply string

func (r errorReply) Error() string { return string(r) }
func (errorReply) RedisError()     {}

// updater has a server, and locks with a log.
type updater struct {
	*server
	locks  *redislock.Client
	logged func(text string) int
}

func newUpdater(t *testing.T, s *server, hooks ...redis.Hook) updater {
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
	for _, hook := range hooks {
		client.AddHook(hook)
	}
	logger, logged := logFile(t)
	return updater{s, closing(t, redislock.New(client, logger)), logged}
}

// expectEnd checks what an update of the key k has left.
func (u updater) expectEnd(t *testing.T, count string, losses int) {
	t.Helper()
	eventually(t, "the lock is free", func() bool { return u.Exists(t.Context(), "k").Val() == 0 })
	if found := u.Get(t.Context(), "count").Val(); found != count {
		t.Errorf("the count is %q instead of %q", found, count)
	}
	if found := u.logged(lossWarning); found != losses {
		t.Errorf("%d losses are logged instead of %d", found, losses)
	}
	if u.locks.HasRequests() {
		t.Error("the Client still knows the request")
	}
}

func (u updater) expectReleases(t *testing.T, expected int) {
	t.Helper()
	if count := u.calls(t, "lock.release"); count != expected {
		t.Errorf("%d releases instead of %d", count, expected)
	}
}

func outcomeOf(err error) string {
	switch {
	case err == nil:
		return "done"
	case errors.Is(err, redislock.ErrLost):
		return "lost"
	case errors.Is(err, redislock.ErrUnconfirmed):
		return "unconfirmed"
	case errors.As(err, new(*redislock.HaltedError)):
		return "halted"
	}
	return "error"
}

func expectOutcome(t *testing.T, err error, expected string) {
	t.Helper()
	if outcomeOf(err) != expected {
		t.Errorf("the outcome is not %s: %v", expected, err)
	}
}

func TestAnUpdateReadsWritesAndSendsNoRelease(t *testing.T) {
	t.Parallel()
	u := newUpdater(t, startServer(t))
	check(t, u.Set(t.Context(), binary, binary, 0).Err())
	reads := [][]any{{"GET", binary}, {"get", "missing"}, {"EXISTS", []byte(binary), 7, new(1.5), net.IPv6loopback}}
	replies, err := u.locks.Update(t.Context(), "k", reads, func(_ context.Context, read []any) ([][]any, error) {
		if !reflect.DeepEqual(read, []any{binary, nil, int64(1)}) {
			t.Errorf("%q", read)
		}
		return [][]any{{"INCR", "count"}, {"GET", "missing"}}, nil
	}, longLease, redislock.WithReplicas(0))
	if err != nil || !reflect.DeepEqual(replies, []any{int64(1), nil}) {
		t.Error(replies, err)
	}
	u.expectEnd(t, "1", 0)
	_, err = u.locks.Update(t.Context(), "k", nil, writing(halting))
	if halted, ok := errors.AsType[*redislock.HaltedError](err); !ok || halted.CommandNumber != 2 {
		t.Error(err)
	}
	u.expectEnd(t, "2", 0)
	u.expectReleases(t, 0)
}

func TestUpdatesOfABusyKeyExcludeEachOther(t *testing.T) {
	t.Parallel()
	u := newUpdater(t, startServer(t))
	check(t, u.Set(t.Context(), "count", 0, 0).Err())
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			for range 25 {
				_, err := u.locks.Update(t.Context(), "k", getCount, func(_ context.Context, read []any) ([][]any, error) {
					count, err := strconv.Atoi(read[0].(string))
					return [][]any{{"SET", "count", count + 1}}, err
				})
				expectOutcome(t, err, "done")
			}
		})
	}
	callers.Wait()
	u.expectEnd(t, "200", 0)
}

func TestAnUpdateWithBadArgumentsSendsNothing(t *testing.T) {
	t.Parallel()
	type name string
	u := newUpdater(t, startServer(t))
	for _, bad := range [][]any{
		nil, {"INCR", "count"}, {"UNKNOWN"}, {"GET", struct{}{}}, {"GET", name("a")}, {"GET", badValue{}},
		{"GET", time.Second},
	} {
		_, err := u.locks.Update(t.Context(), "k", [][]any{{"GET", "count"}, bad}, neverCalled(t))
		expectOutcome(t, err, "error")
	}
	_, err := u.locks.Update(t.Context(), "k", nil, neverCalled(t), redislock.WithKeys("other"))
	expectOutcome(t, err, "error")
	if u.calls(t, "lock.acquire") > 0 {
		t.Error("a request was sent")
	}
}

func TestAnUpdateThatCommitsNothingIsReleased(t *testing.T) {
	t.Parallel()
	u := newUpdater(t, startServer(t))
	ctx := t.Context()
	if replies, err := u.locks.Update(ctx, "k", getCount, writing(nil)); err != nil || len(replies) > 0 {
		t.Error("no writes: ", replies, err)
	}
	failing := func(context.Context, []any) ([][]any, error) { return increment, io.ErrShortWrite }
	if _, err := u.locks.Update(ctx, "k", getCount, failing); err != io.ErrShortWrite {
		t.Error("an error of the function: ", err)
	}
	func() {
		defer func() {
			if reason := recover(); reason != "broken" {
				t.Error("a panic: ", reason)
			}
		}()
		_, _ = u.locks.Update(ctx, "k", getCount, func(context.Context, []any) ([][]any, error) { panic("broken") })
	}()
	check(t, u.RPush(ctx, "list", "item").Err())
	_, err := u.locks.Update(ctx, "k", [][]any{{"GET", "list"}}, neverCalled(t))
	if !redis.HasErrorPrefix(err, "WRONGTYPE") {
		t.Error("a read that fails: ", err)
	}
	_, err = u.locks.Update(ctx, "k", nil, writing(increment), redislock.WithReplicas(1))
	if !redis.HasErrorPrefix(err, "REPLICAS above 0") {
		t.Error("a refused commit: ", err)
	}
	_, err = u.locks.Update(ctx, "k", nil, writing([][]any{{"INCR", "count"}, {"SET", "a", time.Second}}))
	expectOutcome(t, err, "error")
	u.expectEnd(t, "", 0)
	u.expectReleases(t, 6)
	if u.calls(t, "lock.commit") > 1 {
		t.Error("more than the refused commit was sent")
	}
}

func TestACancelledUpdateWritesNothing(t *testing.T) {
	t.Parallel()
	u := newUpdater(t, startServer(t), hook{}) // This hook hides the cancellation from go-redis.
	ctx, cancel := context.WithCancel(t.Context())
	_, err := u.locks.Update(ctx, "k", getCount, func(context.Context, []any) ([][]any, error) {
		cancel()
		return increment, nil
	})
	if err != context.Canceled {
		t.Error(err)
	}
	u.expectEnd(t, "", 0)

	holder := u.locks.Mutex("k")
	lock(t, t.Context(), holder)
	ctx, cancel = context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error)
	go func() {
		_, err := u.locks.Update(ctx, "k", getCount, neverCalled(t))
		done <- err
	}()
	u.awaitWaiters(t, "k", 1)
	cancel()
	expectKind(t, <-done, context.Canceled)
	u.awaitWaiters(t, "k", 0)
	check(t, holder.Unlock())
	u.expectEnd(t, "", 0)
}

func TestAnUpdateThatLosesItsLockBeforeTheCommitIsLost(t *testing.T) {
	t.Parallel()
	deleted := func(t *testing.T, u updater, _ func(time.Duration)) { check(t, u.Del(t.Context(), "k").Err()) }
	expired := func(_ *testing.T, _ updater, shift func(time.Duration)) { shift(time.Minute) }
	closed := func(t *testing.T, u updater, _ func(time.Duration)) { check(t, u.locks.Close()) }
	for name, lose := range map[string]func(*testing.T, updater, func(time.Duration)){
		"deleted": deleted, "expired only here": expired, "closed": closed,
	} {
		for _, writes := range [][][]any{increment, nil} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				u := newUpdater(t, startServer(t))
				shift := u.locks.ShiftableClock()
				_, err := u.locks.Update(t.Context(), "k", getCount, func(context.Context, []any) ([][]any, error) {
					lose(t, u, shift)
					return writes, nil
				})
				expectOutcome(t, err, "lost")
				u.expectEnd(t, "", 1)
			})
		}
	}
}

func TestTheFunctionOfAnUpdateDoesNotRunAfterALoss(t *testing.T) {
	t.Parallel()
	logger, _ := logFile(t)
	locks := redislock.NewMemoryLocks(logger)
	locks.SetGuardReply(func([]string) any { return locks.Lose("k") })
	_, err := locks.Update(t.Context(), "k", getCount, neverCalled(t))
	expectOutcome(t, err, "lost")
}

// The commit has run, and the package notices the end of the hold before it gets the reply.
func TestOnlyTheReplyOfItsCommitDecidesAnUpdate(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"gone", "expired", "closed", "gone despite at least"} {
		for _, outcome := range []string{"done", "halted", "unconfirmed"} {
			t.Run(end+" "+outcome, func(t *testing.T) {
				t.Parallel()
				var u updater
				var work context.Context
				var shift func(time.Duration)
				u = newUpdater(t, startServer(t), onCommit(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
					err := next(ctx, cmd)
					switch end {
					case "expired":
						shift(time.Minute)
					case "closed":
						go u.locks.Close()
					default:
						check(t, u.Del(ctx, "k").Err())
					}
					eventually(t, "the end is noticed", func() bool {
						u.locks.WakeAll()
						return work.Err() != nil
					})
					time.Sleep(50 * time.Millisecond) // for a wrong warning
					if ctx.Err() != nil || !u.locks.HasRequests() {
						t.Error("the package has given up the commit")
					}
					if outcome == "unconfirmed" {
						return io.EOF
					}
					return err
				}))
				shift = u.locks.ShiftableClock()
				var options []redislock.UpdateOption
				if end == "gone despite at least" {
					options = append(options, redislock.WithAtLeast(time.Minute))
				}
				_, err := u.locks.Update(t.Context(), "k", getCount, func(ctx context.Context, _ []any) ([][]any, error) {
					work = ctx
					if outcome == "halted" {
						return halting, nil
					}
					return increment, nil
				}, options...)
				expectOutcome(t, err, outcome)
				u.expectEnd(t, "1", 0)
			})
		}
	}
}

func TestAnUpdateAwaitsItsReplicasBeyondItsLease(t *testing.T) {
	t.Parallel()
	g := startGroup(t)
	u := newUpdater(t, g.server)
	check(t, u.locks.Do(t.Context(), "k", nothing)) // waits for the replicas
	signalReplicas := func(signal syscall.Signal) {
		for _, replica := range g.replicas {
			check(t, replica.process.Process.Signal(signal))
		}
	}
	shift := u.locks.ShiftableClock()
	works, done := make(chan context.Context, 1), make(chan error, 1)
	go func() {
		_, err := u.locks.Update(t.Context(), "k", getCount, func(work context.Context, _ []any) ([][]any, error) {
			signalReplicas(syscall.SIGSTOP)
			works <- work
			return increment, nil
		})
		done <- err
	}()
	work := <-works
	eventually(t, "the commit has run", func() bool { return u.calls(t, "lock.commit") == 1 })
	shift(time.Minute)
	<-work.Done()
	select {
	case err := <-done:
		t.Fatal("the update has not waited: ", err)
	case <-time.After(100 * time.Millisecond):
	}
	signalReplicas(syscall.SIGCONT)
	check(t, <-done)
	u.expectEnd(t, "1", 0)
}

func TestAnUnconfirmedUpdateIsReleasedWithoutALoss(t *testing.T) {
	t.Parallel()
	for _, count := range []string{"1", ""} {
		u := newUpdater(t, startServer(t), onCommit(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
			if count == "" { // The server gets a commit that it refuses, so the hold stays.
				cmd.Args()[len(cmd.Args())-3] = 9
			}
			_ = next(ctx, cmd)
			return io.EOF
		}))
		_, err := u.locks.Update(t.Context(), "k", getCount, writing(increment))
		expectOutcome(t, err, "unconfirmed")
		u.expectEnd(t, count, 0)
		u.expectReleases(t, 1)
	}
}

func TestAnUpdateExtendsItsLeaseWhileItRepeatsTheCommit(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var tries, runs atomic.Int64
	u := newUpdater(t, s, onCommit(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if tries.Add(1) == 1 || s.calls(t, "lock.extend") == 0 {
			return errorReply("TRYAGAIN the slot migrates")
		}
		return next(ctx, cmd)
	}))
	_, err := u.locks.Update(t.Context(), "k", getCount, func(context.Context, []any) ([][]any, error) {
		runs.Add(1)
		return increment, nil
	}, redislock.WithTTL(3*time.Second))
	if err != nil || runs.Load() != 1 {
		t.Error(runs.Load(), err)
	}
	u.expectEnd(t, "1", 0)
	u.expectReleases(t, 0)
}

func TestALossEndsTheRepeatsOfAnUpdate(t *testing.T) {
	t.Parallel()
	var u updater
	var work context.Context
	var tries atomic.Int64
	u = newUpdater(t, startServer(t), onCommit(func(ctx context.Context, _ redis.Cmder, _ redis.ProcessHook) error {
		tries.Add(1)
		check(t, u.Del(ctx, "k").Err())
		eventually(t, "the loss is noticed", func() bool {
			u.locks.WakeAll()
			return work.Err() != nil
		})
		time.Sleep(50 * time.Millisecond) // The extender has then withheld its warning.
		return errorReply("TRYAGAIN the slot migrates")
	}))
	_, err := u.locks.Update(t.Context(), "k", nil, func(ctx context.Context, _ []any) ([][]any, error) {
		work = ctx
		return increment, nil
	})
	expectOutcome(t, err, "lost")
	if tries.Load() != 1 {
		t.Error(tries.Load(), " tries")
	}
	u.expectEnd(t, "", 1)
}

func TestAnUpdateWithAtLeastKeepsItsKey(t *testing.T) {
	t.Parallel()
	u := newUpdater(t, startServer(t))
	_, err := u.locks.Update(t.Context(), "k", nil, writing(increment), longLease, redislock.WithAtLeast(time.Minute))
	check(t, err)
	if left := u.lease(t, "k"); left > time.Minute+time.Second || left < 30*time.Second {
		t.Error(left)
	}
}

func TestALateCopyOfItsRequestDoesNotLockAfterAnUpdate(t *testing.T) {
	t.Parallel()
	var late atomic.Pointer[[]any]
	delayFirst := func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if !late.CompareAndSwap(nil, new(slices.Clone(cmd.Args()))) {
			return next(ctx, cmd)
		}
		cmd.SetErr(io.EOF)
		return io.EOF
	}
	u := newUpdater(t, startServer(t), commandHook{name: "lock.acquire", send: delayFirst})
	_, err := u.locks.Update(t.Context(), "k", nil, writing(increment), longLease)
	check(t, err)
	if u.Do(t.Context(), *late.Load()...).Err() == nil {
		t.Fatal("the late request has got the lock")
	}
	u.expectEnd(t, "1", 0)
}

func TestLocksInAndAroundAnUpdateAreNested(t *testing.T) {
	t.Parallel()
	locks := redislock.NewMemoryLocks()
	_, err := locks.Update(t.Context(), "k", nil, func(ctx context.Context, _ []any) ([][]any, error) {
		return nil, locks.Do(ctx, "k", nothing, redislock.WithWait(0))
	})
	expectKind(t, err, redislock.ErrNested)
	check(t, locks.Do(t.Context(), "outer", func(ctx context.Context, _ int64) error {
		_, first := locks.Update(ctx, "k", nil, writing(increment))
		_, second := locks.Update(ctx, "k", nil, writing(increment))
		return errors.Join(first, second, ctx.Err())
	}))
}

func TestAnUpdateInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // This also finds a goroutine that stays.
		locks := redislock.NewMemoryLocks(redislock.WithWait(0))
		locks.SetGuardReply(func(words []string) any {
			return map[string]any{"GET": "7", "INCR": int64(8), "HINCRBY": errorReply("WRONGTYPE no hash")}[words[0]]
		})
		replies, err := locks.Update(t.Context(), "k", getCount, func(_ context.Context, read []any) ([][]any, error) {
			time.Sleep(time.Minute)
			return [][]any{{"INCR", read[0]}}, nil
		}, redislock.WithReplicas(2))
		if err != nil || !reflect.DeepEqual(replies, []any{int64(8)}) {
			t.Error(replies, err)
		}
		_, err = locks.Update(t.Context(), "k", nil, writing(halting))
		expectOutcome(t, err, "halted")
		check(t, locks.Do(t.Context(), "k", nothing))
		expected := [][]string{{"GET", "count"}, {"INCR", "7"}, {"INCR", "count"}, {"HINCRBY", "count", "f", "1"}}
		if !reflect.DeepEqual(locks.Writes(), expected) {
			t.Error(locks.Writes())
		}
	})
}
