//go:build linux

package main

import (
	"context"
	"strconv"

	redislock "github.com/redis-lock/redis-lock/clients/go"
)

// held takes the missing locks, and counts those that are not lost.
func held(ctx context.Context, locks *redislock.Client, key string) responder {
	var holds []context.Context
	return func(count float64) any {
		for len(holds) < int(count) {
			hold, err := locks.Mutex(key+":"+strconv.Itoa(len(holds)), redislock.WithTTL(ttl)).Lock(ctx)
			check(err)
			holds = append(holds, hold)
		}
		alive := 0
		for _, hold := range holds {
			if hold.Err() == nil {
				alive++
			}
		}
		return alive
	}
}
