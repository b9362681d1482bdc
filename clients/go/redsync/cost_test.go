package redsync_test

import (
	"slices"
	"testing"
	"time"

	upstream "github.com/go-redsync/redsync/v4"
	pools "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis-lock/redis-lock/clients/go/redsync"
)

// BenchmarkLock compares the median time of an uncontended Lock with that of the original. The two take turns, so that
// other load on the machine affects both alike.
func BenchmarkLock(b *testing.B) {
	b.Run("one-server", func(b *testing.B) { compare(b, 1, 0) })
	b.Run("three-servers", func(b *testing.B) { compare(b, 3, 0) })
	b.Run("one-of-three-down", func(b *testing.B) { compare(b, 3, 1) })
}

func compare(b *testing.B, count, down int) {
	var all []pools.Pool
	for i := range count {
		s := startServer(b)
		waitForClock(b, s)
		all = append(all, goredis.NewPool(s.Client))
		if i < down {
			check(b, s.process.Kill())
		}
	}
	mutexes := []mutex{redsync.New(all...).NewMutex("new"), upstream.New(all...).NewMutex("old")}
	var times [2][]time.Duration
	for b.Loop() {
		for i, m := range mutexes {
			start := time.Now()
			err := m.Lock()
			times[i] = append(times[i], time.Since(start))
			check(b, err)
			unlock(b, m)
		}
	}
	b.ReportMetric(median(times[0]), "ns/op")
	b.ReportMetric(median(times[1]), "original-ns/op")
	b.ReportMetric(median(times[0])/median(times[1]), "ratio")
}

func median(times []time.Duration) float64 {
	slices.Sort(times)
	return float64(times[len(times)/2])
}
