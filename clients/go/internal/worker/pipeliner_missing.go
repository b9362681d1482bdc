//go:build !redislock_pipeliner

package main

import (
	"errors"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// connectPipeliner fails, because the oldest supported go-redis has no pipeliner.
func connectPipeliner(*redis.Client) (*redislock.Client, error) {
	return nil, errors.New("pipeliner=1 needs a build with the tag redislock_pipeliner")
}
