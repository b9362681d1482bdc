package main

import (
	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// connectPipeliner follows clients/LIMITS.md.
func connectPipeliner(client *redis.Client) (*redislock.Client, error) {
	pipeliner, err := client.AutoPipelineWithOptions(&redis.AutoPipelineOptions{FullDuplex: true})
	if err != nil {
		return nil, err
	}
	return redislock.New(pipeliner), nil
}
