//go:build go1.25

package redislock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func sleepFor(length time.Duration) func(context.Context, int64) error {
	return func(context.Context, int64) error {
		time.Sleep(length)
		return nil
	}
}

func TestMemoryObeysTheFakeClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if sinceStart() <= 0 {
			t.Fatal("the clock of macOS and Windows is negative")
		}
		locks := NewMemoryLocks()
		if err := locks.Do(t.Context(), "k", sleepFor(time.Minute), WithAtMost(time.Second)); !errors.Is(err, ErrLost) {
			t.Fatal(err)
		}
		begun := time.Now()
		if err := locks.Do(t.Context(), "k", sleepFor(time.Minute), WithAtLeast(24*time.Hour)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Millisecond) // A waiter that polls would now be late.
		err := locks.Do(t.Context(), "k", sleepFor(0))
		if late := time.Since(begun) - 24*time.Hour; err != nil || late < 0 || late > 5*time.Millisecond {
			t.Fatal(err, late)
		}
	})
}

func TestMemoryServesAThousandWaitersInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := NewMemoryLocks()
		var callers sync.WaitGroup
		var order []int
		for number := range 1000 {
			callers.Go(func() {
				_ = locks.Do(t.Context(), "k", func(context.Context, int64) error {
					order = append(order, number)
					time.Sleep(time.Second)
					return nil
				})
			})
			synctest.Wait()
		}
		callers.Wait()
		if len(order) != 1000 || !slices.IsSorted(order) {
			t.Fatal(order)
		}
	})
}
