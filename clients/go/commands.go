package redislock

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// promptly is the longest time after which a reply still counts as having come at once.
const promptly = 20 * time.Millisecond

// command wraps a Redis command, so that retries by go-redis can be disabled.
type command struct {
	*redis.Cmd
	once bool
}

// NoRetry returns true if go-redis must not repeat the command after an error.
func (c command) NoRetry() bool { return c.once }

// reply is the number that a command returned, or an error. If the server returns nil, the error is [redis.Nil].
type reply struct {
	asked    instant // the time before the command was sent
	answered instant
	number   int64
	err      error
	channel  string // the argument of NOTIFY, or ""
	renamed  bool   // a hook has changed the key
}

// call is a lock command without its keys, and the way to send it.
type call struct {
	name string // such as "ACQUIRE", which stands for LOCK.ACQUIRE or LOCK.MACQUIRE
	args []any
	once bool
	via  redis.ProcessHook
}

// run sends a command for the keys of the request, and waits for the reply. It adds NOTIFY if there is a channel.
// go-redis may go on waiting after ctx has ended.
func (r *request) run(ctx context.Context, c call, channel string) reply {
	words := make([]any, 0, len(r.keys)+len(c.args)+4)
	if len(r.keys) == 1 {
		words = append(words, "LOCK."+c.name)
	} else {
		words = append(words, "LOCK.M"+c.name, len(r.keys))
	}
	position := len(words)
	for _, key := range r.keys {
		words = append(words, key)
	}
	if words = append(words, c.args...); channel != "" {
		words = append(words, "NOTIFY", channel)
	}
	cmd := redis.NewCmd(ctx, words...)
	cmd.SetFirstKeyPos(int8(position))

	answer := reply{asked: now(), channel: channel}
	_ = c.via(ctx, command{cmd, c.once})
	answer.number, answer.err = cmd.Int64()
	answer.answered = now()
	answer.renamed = cmd.Args()[position] != any(r.keys[0])

	understood := answer.err == nil || answer.err == redis.Nil
	if understood {
		r.client.reached.Store(true)
	}
	r.client.prompt.Store(understood && answer.answered < answer.asked.add(promptly))
	return answer
}

// runNotifying is like run, but chooses the channel, and does without it if the server refuses it for this use.
func (r *request) runNotifying(ctx context.Context, c call, use use) reply {
	for {
		channel := r.client.notices.channelFor(use, r.keys[0])
		answer := r.run(ctx, c, channel)
		if channel == "" || !refusesNotify(answer.err) {
			return answer
		}
		r.client.notices.refuse(use, channel, answer.err)
	}
}

// await returns the reply of run, but stops waiting for it if ctx ends or the channel closed is closed.
func await(ctx context.Context, closed <-chan struct{}, run func() reply) reply {
	done := make(chan reply, 1)
	go func() { done <- run() }()
	select {
	case answer := <-done:
		return answer
	case <-ctx.Done():
		return reply{err: context.Cause(ctx)}
	case <-closed:
		return reply{err: ErrClosed}
	}
}
