package redislock

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"
)

// command wraps a Redis command, so that retries by go-redis can be disabled.
type command struct {
	*redis.Cmd
	once bool
}

// NoRetry returns true if go-redis must not repeat the command after a lost reply.
func (c command) NoRetry() bool { return c.once }

// newCommand returns a command such as LOCK.ACQUIRE for one key, or LOCK.MACQUIRE for several keys.
func newCommand(name string, keys []string, args ...any) command {
	words, position := []any{"LOCK." + name}, int8(1)
	if len(keys) > 1 {
		words, position = []any{"LOCK.M" + name, len(keys)}, 2
	}
	for _, key := range keys {
		words = append(words, key)
	}
	cmd := redis.NewCmd(context.Background(), append(words, args...)...)
	cmd.SetFirstKeyPos(position)
	return command{Cmd: cmd}
}

// reply is the number that a command returned, or an error. If the server returns nil, the error is [redis.Nil].
type reply struct {
	asked    instant // the time before the command was sent
	number   int64
	err      error
	notifies bool // the command had the option NOTIFY
}

// run sends a command, and waits for the reply. go-redis may go on waiting after ctx has ended.
func (c *Client) run(ctx context.Context, cmd command) reply {
	asked := now()
	_ = c.redis.Process(ctx, cmd)
	number, err := cmd.Int64()
	if err == nil || err == redis.Nil {
		c.reached.Store(true)
	}
	return reply{asked: asked, number: number, err: explain(err)}
}

// runNotifying is like run, but adds the option NOTIFY, unless the server refuses it for this use.
func (c *Client) runNotifying(ctx context.Context, use use, name string, keys []string, args ...any) reply {
	if c.grants.allows(use) {
		answer := c.run(ctx, newCommand(name, keys, append(slices.Clip(args), "NOTIFY", c.grants.channel)...))
		if !refusesNotify(answer.err) {
			answer.notifies = true
			return answer
		}
		c.grants.suspend(use)
	}
	return c.run(ctx, newCommand(name, keys, args...))
}

// await returns the reply of run, but stops waiting for it if ctx ends.
func await(ctx context.Context, run func() reply) reply {
	done := make(chan reply, 1)
	go func() { done <- run() }()
	select {
	case answer := <-done:
		return answer
	case <-ctx.Done():
		return reply{err: context.Cause(ctx)}
	}
}
