// Compares the Go package with bsm/redislock, and prints one row of the table of `make bench-packages`.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	bsm "github.com/bsm/redislock"
	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

const (
	rounds    = 5
	freeLocks = 5000
	callers   = 16
	contended = 2 * time.Second
)

// locker runs work under a lock.
type locker func(work func()) error

func ours(ctx context.Context, r redis.UniversalClient) locker {
	locks := redislock.New(r)
	return func(work func()) error {
		return locks.Do(ctx, "bench:go:ours", func(context.Context, int64) error {
			work()
			return nil
		})
	}
}

func theirs(ctx context.Context, r redis.UniversalClient) locker {
	locks, options := bsm.New(r), &bsm.Options{RetryStrategy: bsm.LinearBackoff(10 * time.Millisecond)}
	return func(work func()) error {
		lock, err := locks.Obtain(ctx, "bench:go:theirs", 30*time.Second, options)
		if err != nil {
			return err
		}
		work()
		return lock.Release(ctx)
	}
}

// free returns the CPU time and the wall time of locks that nobody else wants, in seconds.
func free(lock locker) (cpu, wall float64) {
	before, start := cpuTime(), time.Now()
	for range freeLocks {
		check(lock(func() {}))
	}
	return cpuTime() - before, time.Since(start).Seconds()
}

// contend returns the turns in a second, and the longest wait in milliseconds.
func contend(lock locker) (turns, longest float64) {
	var group sync.WaitGroup
	waits, start := make([][]float64, callers), time.Now()
	for i := range waits {
		group.Add(1)
		go func() {
			defer group.Done()
			for time.Since(start) < contended {
				asked := time.Now()
				check(lock(func() {
					waits[i] = append(waits[i], time.Since(asked).Seconds()*1000)
					time.Sleep(time.Millisecond)
				}))
			}
		}()
	}
	group.Wait()
	all := slices.Concat(waits...)
	return float64(len(all)) / time.Since(start).Seconds(), slices.Max(all)
}

func main() {
	// As in a service, the context can be cancelled. That is the more expensive case for the package.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	server := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Getenv("PORT")})
	var nodes []string
	for port := range strings.SplitSeq(os.Getenv("CLUSTER_PORTS"), ",") {
		nodes = append(nodes, "127.0.0.1:"+port)
	}
	we, they := ours(ctx, server), theirs(ctx, server)
	weInCluster := ours(ctx, redis.NewClusterClient(&redis.ClusterOptions{Addrs: nodes}))
	for _, lock := range []locker{we, they, weInCluster} {
		check(lock(func() {})) // connects
	}
	var columns [6][]float64
	for range rounds {
		ourCPU, ourWall := free(we)
		theirCPU, theirWall := free(they)
		ourTurns, ourWait := contend(we)
		theirTurns, theirWait := contend(they)
		clusterTurns, _ := contend(weInCluster)
		for i, value := range []float64{
			ourCPU / theirCPU, ourWall / theirWall, ourTurns / theirTurns, ourWait, theirWait, clusterTurns / ourTurns,
		} {
			columns[i] = append(columns[i], value)
		}
	}
	var medians []any
	for _, column := range columns {
		medians = append(medians, slices.Sorted(slices.Values(column))[rounds/2])
	}
	fmt.Printf("| Go | bsm/redislock 0.10 | %.2f | %.2f | %.2f | %.0f / %.0f ms | %.2f |\n", medians...)
}

func cpuTime() float64 {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
