// Calls the function `book`, which the script clients/go/run-tests copies from README.md.
package main

import (
	"context"
	"log"
	"os"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	r := redis.NewClient(&redis.Options{Addr: os.Getenv("REDIS")})
	if err := book(ctx, redislock.New(r)); err != nil {
		log.Fatal(err)
	}
	if r.Get(ctx, "seat:42:guest").Val() != "alice" || r.Exists(ctx, "seat:42").Val() != 0 {
		log.Fatal("the seat is not booked, or is still locked")
	}
}
