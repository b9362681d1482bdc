//go:build linux

package main

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

// job locks a key, reads a counter, writes the next number, and unlocks.
type job func(key, counter string) error

// jobs lets each caller repeat a job, and counts the jobs of a round.
func jobs(task task, run job) responder {
	return func(seconds float64) any {
		var done atomic.Int64
		end := time.Now().Add(duration(seconds))
		together(task.callers, func(caller int) {
			key := strings.ReplaceAll(task.key, "#", strconv.Itoa(caller))
			counter := key + ":count"
			for time.Now().Before(end) {
				check(run(key, counter))
				done.Add(1)
			}
		})
		return done.Load()
	}
}

func ourJob(ctx context.Context, server *redis.Client) job {
	locks := redislock.New(server)
	return func(key, counter string) error {
		_, err := locks.Update(ctx, key, [][]any{{"GET", counter}}, func(_ context.Context, read []any) ([][]any, error) {
			text, exists := read[0].(string)
			if !exists {
				text = "0"
			}
			count, err := strconv.ParseInt(text, 10, 64)
			return [][]any{{"SET", counter, count + 1}}, err
		})
		return err
	}
}

// pollingJob uses bsm/redislock.
func pollingJob(ctx context.Context, server *redis.Client) job {
	lock := pollingPeer(ctx, server, time.Millisecond)
	return func(key, counter string) error {
		return lock(key, func() {
			count, err := server.Get(ctx, counter).Int64()
			if !errors.Is(err, redis.Nil) {
				check(err)
			}
			check(server.Set(ctx, counter, count+1, 0).Err())
		})
	}
}

// renewingJob uses rueidislock, and its client.
func renewingJob(ctx context.Context, server *redis.Client) job {
	locks := connectRueidis(server)
	lock := rueidisLocker(ctx, locks)
	client := locks.Client()
	return func(key, counter string) error {
		return lock(key, func() {
			count, err := client.Do(ctx, client.B().Get().Key(counter).Build()).AsInt64()
			if !rueidis.IsRedisNil(err) {
				check(err)
			}
			next := strconv.FormatInt(count+1, 10)
			check(client.Do(ctx, client.B().Set().Key(counter).Value(next).Build()).Error())
		})
	}
}
