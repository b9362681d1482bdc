package redislock_test

// The rules of "Unit tests" in clients/README.md. Python, TypeScript and Rust test the same list.

import (
	"context"
	"errors"
	"io"
	"reflect"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func expectTaken(t *testing.T, locks *redislock.MemoryLocks, key string, options ...redislock.Option) {
	t.Helper()
	expectKind(t, locks.Do(t.Context(), key, nothing, options...), redislock.ErrTaken)
}

func TestMemoryServesWaitersInOrder(t *testing.T) {
	locks := redislock.NewMemoryLocks(redislock.WithWait(time.Minute))
	first := locks.Mutex("k", redislock.WithShared())
	lock(t, t.Context(), first)
	if first.Token() != 1 {
		t.Error("the first token is ", first.Token())
	}
	order := make(chan string, 2)
	enter := func(name string, options ...redislock.Option) {
		err := locks.Do(t.Context(), "k", func(context.Context, int64) error { order <- name; return nil }, options...)
		if err != nil {
			order <- err.Error()
		}
	}
	go enter("writer")
	eventually(t, "a reader cannot overtake the writer", func() bool {
		err := locks.Do(t.Context(), "k", nothing, redislock.WithShared(), redislock.WithWait(0))
		return errors.Is(err, redislock.ErrTaken)
	})
	go enter("reader", redislock.WithShared())
	check(t, first.Unlock())
	if got := <-order + " " + <-order; got != "writer reader" {
		t.Error(got)
	}
}

// On a server, a position expires after 5 s without a request.
func TestMemoryKeepsThePositionOfALongWait(t *testing.T) {
	t.Parallel()
	locks := redislock.NewMemoryLocks(longLease)
	first := locks.Mutex("k", redislock.WithShared())
	lock(t, t.Context(), first)
	writer := inBackground(t.Context(), locks.Client, "k")
	eventually(t, "the writer waits", func() bool {
		return locks.Do(t.Context(), "k", nothing, redislock.WithShared(), redislock.WithWait(0)) != nil
	})
	time.Sleep(2 * time.Second) // Otherwise, both waiters would lose their positions at the same time.
	expectTaken(t, locks, "k", redislock.WithShared(), redislock.WithWait(4*time.Second))
	check(t, first.Unlock())
	check(t, <-writer)
}

func TestMemoryHasKeysSharedHoldersAndLimits(t *testing.T) {
	locks := redislock.NewMemoryLocks(redislock.WithWait(0))
	lock(t, t.Context(), locks.Mutex("a", redislock.WithKeys("b")))
	expectTaken(t, locks, "c", redislock.WithKeys("b"), redislock.WithWait(20*time.Millisecond))
	lock(t, t.Context(), locks.Mutex("c"))
	lock(t, t.Context(), redislock.NewMemoryLocks().Mutex("a"))
	for range 3 {
		lock(t, t.Context(), locks.Mutex("shared", redislock.WithShared()))
	}
	expectTaken(t, locks, "shared")
	for range 2 {
		lock(t, t.Context(), locks.Mutex("two", redislock.WithLimit(2)))
	}
	expectTaken(t, locks, "two", redislock.WithLimit(2))
	expectError(t, locks.Do(t.Context(), "none", nothing, redislock.WithLimit(0)), "at least 1")
}

func TestMemoryHasAtLeastAndAtMost(t *testing.T) {
	locks := redislock.NewMemoryLocks()
	check(t, locks.Do(t.Context(), "job", nothing, redislock.WithAtLeast(time.Hour)))
	expectTaken(t, locks, "job", redislock.WithWait(0))
	hung := lock(t, t.Context(), locks.Mutex("k", redislock.WithAtMost(time.Second)))
	lock(t, t.Context(), locks.Mutex("k"))
	<-hung.Done()
	expectError(t, redislock.Cause(hung), "at most 1s")
}

func TestMemoryLoseTellsAllHoldersAtOnceAndFreesTheKey(t *testing.T) {
	locks := redislock.NewMemoryLocks(redislock.WithWait(0))
	if locks.Lose("k") {
		t.Error("a free key was held")
	}
	holds := map[*redislock.Mutex]context.Context{}
	for range 2 {
		mutex := locks.Mutex("k", redislock.WithLimit(2))
		holds[mutex] = lock(t, t.Context(), mutex)
	}
	if !locks.Lose("k") {
		t.Error("the key was not held")
	}
	lock(t, t.Context(), locks.Mutex("k"))
	for mutex, work := range holds {
		expectKind(t, context.Cause(work), redislock.ErrLost)
		expectKind(t, mutex.Unlock(), redislock.ErrLost)
	}
}

func TestMemoryGuardRecordsWritesUntilTheLoss(t *testing.T) {
	locks := redislock.NewMemoryLocks()
	mutex := locks.Mutex("k")
	lock(t, t.Context(), mutex)
	if reply, err := locks.Guard(t.Context(), "k", mutex.Token(), "SET", []byte("n"), 1).Text(); reply != "OK" {
		t.Error(reply, err)
	}
	locks.Lose("k")
	expectKind(t, locks.Guard(t.Context(), "k", mutex.Token(), "DEL", "n").Err(), redislock.ErrLost)
	if !reflect.DeepEqual(locks.Writes(), [][]string{{"SET", "n", "1"}}) {
		t.Error(locks.Writes())
	}
}

func TestMemoryGuardGivesTheChosenReplyUntilTheLoss(t *testing.T) {
	locks := redislock.NewMemoryLocks()
	mutex := locks.Mutex("k")
	lock(t, t.Context(), mutex)
	get := func(key string) *redis.Cmd { return locks.Guard(t.Context(), "k", mutex.Token(), "GET", key) }
	replies := map[string]any{"number": "41", "broken": io.EOF}
	var asked [][]string
	locks.SetGuardReply(func(words []string) any {
		asked = locks.Writes() // This would hang under the mutex.
		key := words[1]
		clear(words)
		return replies[key]
	})
	if number, err := get("number").Int64(); number != 41 {
		t.Error(number, err)
	}
	if err := get("missing").Err(); err != redis.Nil {
		t.Error(err)
	}
	expectKind(t, get("broken").Err(), io.EOF)
	locks.Lose("k")
	expectKind(t, get("number").Err(), redislock.ErrLost)
	if !reflect.DeepEqual(asked, [][]string{{"GET", "number"}, {"GET", "missing"}, {"GET", "broken"}}) {
		t.Error(asked)
	}
}

func TestMemoryGuardEncodesAsGoRedisDoes(t *testing.T) {
	locks := redislock.NewMemoryLocks()
	mutex := locks.Mutex("k")
	lock(t, t.Context(), mutex)
	if locks.Guard(t.Context(), "k", mutex.Token(), "SET", "n", struct{}{}).Err() == nil {
		t.Error("a struct was accepted")
	}
	if locks.Guard(t.Context(), "k", mutex.Token(), "EXPIRE", "n", time.Second).Err() == nil {
		t.Error("a Duration was accepted")
	}
	locks.Guard(t.Context(), "k", mutex.Token(), "RPUSH", "n", true, nil)
	if !reflect.DeepEqual(locks.Writes(), [][]string{{"RPUSH", "n", "1", ""}}) {
		t.Error(locks.Writes())
	}
}
