package redislock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
)

// lockAll lets each caller take and release some locks of its own.
func lockAll(t *testing.T, locks *Client, callers, turns int, options ...Option) {
	var group sync.WaitGroup
	for number := range callers {
		group.Go(func() {
			for range turns {
				if err := locks.Do(t.Context(), fmt.Sprint(number), sleepFor(0), options...); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
}

func TestWaitingCommandsTravelTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{roundTrip: 4 * time.Millisecond}
		lockAll(t, fakeLocks(t, s), 200, 10)
		for _, name := range []string{"LOCK.ACQUIRE", "LOCK.RELEASE"} {
			if commands, writes := s.count(name); commands != 2000 || writes > commands/4 {
				t.Errorf("%d times %s in %d writes", commands, name, writes)
			}
		}
	})
}

func TestOneCallerNeedsOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{roundTrip: time.Millisecond}
		lockAll(t, fakeLocks(t, s), 1, 10)
		if s.dials != 1 {
			t.Error(s.dials, " connections")
		}
	})
}

// In a large batch, the last grants would arrive after their leases.
func TestRepliesThatAreWithheldOneByOneGetMoreConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{before: func([]string) error {
			time.Sleep(100 * time.Millisecond)
			return nil
		}}
		lockAll(t, fakeLocks(t, s), 500, 1, WithTTL(2*time.Second), WithWait(0))
		if commands, _ := s.count("LOCK.ACQUIRE"); commands != 500 {
			t.Error(commands, " requests")
		}
	})
}

func TestAnOutageCostsFewConnections(t *testing.T) {
	for name, dial := range map[string]func() error{
		"refusal": func() error { return &net.OpError{Op: "dial", Err: io.EOF} },
		"silence": func() error { time.Sleep(time.Minute); return io.EOF },
		"hang-up": func() error { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const length = 10 * time.Second
				var isOut atomic.Bool
				s := &fakeServer{}
				s.dial = func() error {
					if isOut.Load() {
						return dial()
					}
					return nil
				}
				s.before = func([]string) error {
					if isOut.Load() {
						return io.EOF
					}
					return nil
				}
				locks := fakeLocks(t, s)
				lockAll(t, locks, 1, 1)
				isOut.Store(true)
				time.AfterFunc(length, func() {
					s.mu.Lock()
					defer s.mu.Unlock()
					if s.dials > openingBurst+int(length/backOff)+2 {
						t.Error(s.dials, " connections")
					}
					isOut.Store(false)
				})
				lockAll(t, locks, 100, 1)
			})
		})
	}
}

func TestACommitThatWaitsForAConnectionIsNeverSentAfterItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{dial: func() error {
			time.Sleep(2 * time.Second)
			return nil
		}}
		locks := fakeLocks(t, s)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := locks.Commit(ctx, "k", 1, [][]any{{"INCR", "count"}})
		time.Sleep(time.Minute)
		if commits, _ := s.count("LOCK.COMMIT"); commits > 0 || err != context.DeadlineExceeded {
			t.Error(commits, err)
		}
	})
}

func TestACancellationDoesNotHideTheReplyToACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := fakeLocks(t, &fakeServer{roundTrip: 100 * time.Millisecond})
		err := locks.Do(t.Context(), "k", func(ctx context.Context, token int64) error {
			ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			defer cancel()
			_, err := locks.Commit(ctx, "k", token, [][]any{{"INCR", "count"}})
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestASilentCommitGetsTheTimeOfTheReplicasAndIsSentOnce(t *testing.T) {
	for silence, want := range map[time.Duration]error{14 * time.Second: nil, 16 * time.Second: ErrUnconfirmed} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeServer{before: func(words []string) error {
				if words[0] == "LOCK.COMMIT" {
					time.Sleep(silence)
				}
				return nil
			}}
			locks := fakeLocks(t, s)
			err := locks.Do(t.Context(), "k", func(ctx context.Context, token int64) error {
				_, err := locks.Commit(ctx, "k", token, [][]any{{"INCR", "count"}})
				return err
			}, WithTTL(3*time.Second))
			if commits, _ := s.count("LOCK.COMMIT"); commits != 1 || !errors.Is(err, want) {
				t.Error(commits, err)
			}
		})
	}
}

func TestABadWordFailsNoOtherCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := fakeLocks(t, &fakeServer{roundTrip: time.Millisecond})
		_ = locks.Do(t.Context(), "k", func(ctx context.Context, token int64) error {
			var group sync.WaitGroup
			for number := range 200 {
				group.Go(func() {
					value := []any{"good", struct{}{}}[number%2]
					_, err := locks.Commit(ctx, "k", token, [][]any{{"SET", "a", value}})
					if (err == nil) != (value == "good") || errors.Is(err, ErrUnconfirmed) {
						t.Error(value, err)
					}
				})
			}
			group.Wait()
			return nil
		})
	})
}

func TestAShortLeasePassesLongOnesThatWaitForAReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := fakeLocks(t, &fakeServer{before: func(words []string) error {
			if words[0] == "LOCK.EXTEND" && slices.Contains(words, "60000") {
				time.Sleep(10 * time.Second)
			}
			return nil
		}})
		for number := range 100 {
			go locks.Do(t.Context(), fmt.Sprint("long", number), sleepFor(40*time.Second), WithTTL(time.Minute))
		}
		time.Sleep(19 * time.Second)
		expectSuccesses(t, locks, 20, WithTTL(time.Second))
		time.Sleep(time.Minute)
	})
}

func TestALateReleaseGoesOnAndIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{roundTrip: 900 * time.Millisecond}
		locks := fakeLocks(t, s)
		var endedAt time.Time
		err := locks.Do(t.Context(), "k", func(context.Context, int64) error {
			endedAt = time.Now()
			return nil
		})
		if took := time.Since(endedAt); err != nil || took > maxReleaseWait+poll {
			t.Error(took, err)
		}
		time.Sleep(5 * time.Second)
		if releases, _ := s.count("LOCK.RELEASE"); releases != 1 || locks.Do(t.Context(), "k", sleepFor(0), WithWait(0)) != nil {
			t.Error(releases, " releases, or the lock has stayed")
		}
	})
}

func TestUnusedConnectionsClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := fakeLocks(t, &fakeServer{roundTrip: time.Millisecond})
		lockAll(t, locks, 50, 2)
		time.Sleep(unusedAfter + time.Second)
		k, _ := locks.router.linkFor("k")
		if !k.isUnused(locks.router.now()) {
			t.Error("a lane is open")
		}
		lockAll(t, locks, 1, 1, WithWait(0))
	})
}

// go-redis closes a connection after READONLY, and the pace of openings is no faster than that of failing extensions.
func TestFailingExtensionsLeaveConnectionsToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := fakeLocks(t, &fakeServer{before: func(words []string) error {
			if words[0] == "LOCK.EXTEND" || words[0] == "LOCK.GUARD" {
				return memoryRefusal("READONLY no writes")
			}
			return nil
		}})
		for number := range 40 {
			key := fmt.Sprint("held", number)
			go locks.Do(t.Context(), key, func(ctx context.Context, token int64) error {
				for ctx.Err() == nil { // These tries use up the burst of openings.
					_ = locks.Guard(ctx, key, token, "GET", "count")
				}
				return nil
			})
		}
		time.Sleep(20 * time.Second)
		for range 5 {
			begun := time.Now()
			if err := locks.Do(t.Context(), "k", sleepFor(0)); err != nil || time.Since(begun) > 1500*time.Millisecond {
				t.Error(time.Since(begun), err)
			}
			time.Sleep(300 * time.Millisecond)
		}
		time.Sleep(time.Minute)
	})
}

func TestNoRepeatWaitsForAConnectionBeyondItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		s := &fakeServer{before: func([]string) error { return memoryRefusal("READONLY no writes") }}
		s.dial = func() error {
			if time.Since(begun) > maxRepeatTime-2*time.Second {
				time.Sleep(4 * time.Second)
			}
			return nil
		}
		_, err := fakeLocks(t, s).Commit(t.Context(), "k", 1, [][]any{{"INCR", "count"}})
		if took := time.Since(begun); code(err) != "READONLY" || took > maxRepeatTime+2*poll {
			t.Error(took, err)
		}
	})
}

func TestARefusalAtTheEndOfAReplacedMastersTimeCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var locks *Client
		var tries atomic.Int64
		locks = fakeLocks(t, &fakeServer{before: func([]string) error {
			if tries.Add(1) == 1 {
				locks.router.retireLinks("127.0.0.1:1")
				time.Sleep(lastReplyTime + time.Millisecond)
			}
			return memoryRefusal("STALE the lock is lost")
		}})
		if _, err := locks.Commit(t.Context(), "k", 1, [][]any{{"INCR", "count"}}); !errors.Is(err, ErrLost) {
			t.Error(err)
		}
	})
}

// A master that lacks replicas still answers the requests for taken locks. That must not prolong the waits behind them.
func TestNoReplyOfABatchWithNoReplicasIsProgress(t *testing.T) {
	for _, keys := range [][]string{{"taken", "taken"}, {"taken", "free"}, {"free", "taken"}} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeServer{roundTrip: time.Millisecond, before: func(words []string) error {
				if words[1] == "free" {
					return memoryRefusal("NOREPLICAS too few replicas")
				}
				return redis.Nil
			}}
			locks := fakeLocks(t, s)
			k, _ := locks.router.linkFor("k")
			line := &k.lines[acquisition]
			line.batchSize, k.crowdedAt = maxBatch, locks.router.now()
			s.dial = func() error { // All requests are posted meanwhile.
				time.Sleep(time.Millisecond)
				return nil
			}
			for _, key := range keys {
				go locks.Do(t.Context(), key, sleepFor(0), WithWait(0))
				synctest.Wait()
			}
			time.Sleep(2 * time.Millisecond)
			synctest.Wait()
			k.mu.Lock()
			defer k.mu.Unlock()
			if len(s.writes[0]) != len(keys) || (line.moved == 0) != slices.Contains(keys, "free") {
				t.Error(s.writes, line.moved)
			}
		})
	}
}
