package redislock

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// detour is a hook that sends commands another way.
type detour redis.ProcessHook

func (detour) DialHook(next redis.DialHook) redis.DialHook { return next }

func (d detour) ProcessHook(redis.ProcessHook) redis.ProcessHook { return redis.ProcessHook(d) }

func (detour) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// withHooks returns a function that passes a command through the hooks of client, and then to send.
func withHooks(client *redis.Client, send redis.ProcessHook) redis.ProcessHook {
	hooks := client.Conn() // has a copy of the hooks, and takes no connection because of the detour
	hooks.AddHook(detour(send))
	return hooks.Process
}

// withTimeout returns a function that sends a command through the hooks and the pool of client, with a shorter timeout.
func withTimeout(client *redis.Client, timeout time.Duration) redis.ProcessHook {
	send := client.WithTimeout(timeout).Process
	if withTimeoutKeepsHooks() {
		return send
	}
	return withHooks(client, send)
}

// The versions of go-redis differ in this point.
var withTimeoutKeepsHooks = sync.OnceValue(func() (keeps bool) {
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0"})
	_ = client.Close() // A closed client does not connect.
	client.AddHook(detour(func(context.Context, redis.Cmder) error {
		keeps = true
		return nil
	}))
	client.WithTimeout(time.Second).Ping(context.Background())
	return keeps
})
