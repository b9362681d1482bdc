package redislock

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// errTimeout is what go-redis would return after ReadTimeout.
var errTimeout = &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}

// exchange takes one command through the user's hooks to its master, and brings the reply back. It runs in the
// goroutine of its caller.
//
// A request can have followers, which go behind it in the same write. They pass no hooks here, because a hook that
// limits the commands under way would wait for itself. The hooks see them later: see [prefetch].
type exchange struct {
	router    *router
	ctx       context.Context
	kind      kind
	followers [][]any
	prefetch  *prefetch     // can stand in for the server, or is nil
	patience  time.Duration // how long its connection may be silent before other commands avoid it
	timeout   time.Duration // how long its connection may be silent before the command fails
	request   *request      // decides how long a LOCK.ACQUIRE is awaited; otherwise nil
	blocker   *blocker      // carries the command in place of a lane, or is nil
	dueAt     instant       // when the caller of a release stops waiting, or never
	sendBy    instant       // when the command fails if it is not sent yet, or never
	length    func() int64  // returns the milliseconds of a LOCK.EXTEND when it is sent; otherwise nil

	// These fields describe the way, once the hooks have passed the command on.
	key      string
	link     *link
	afterAll context.Context // the command's context after the hooks
	results  []result        // those of the command and the followers that were sent, before the hooks

	// These fields are the outcome.
	sends         int      // how many copies of the command a server may have got, except those that it has redirected
	overdue       *journey // that of a release whose caller has stopped waiting, or nil
	hasMetSilence bool
	sentAt        instant // when the copy was sent whose result counts, or 0
}

func (ro *router) newExchange(ctx context.Context, kind kind) *exchange {
	return &exchange{
		router: ro, ctx: ctx, kind: kind, dueAt: never, sendBy: never, patience: maxSilence, timeout: ro.timeoutOf(kind),
	}
}

// send returns the result of the command.
func (x *exchange) send(words []any) result {
	if server, isInMemory := x.router.redis.(*memoryServer); isInMemory {
		return x.sendInMemory(server, words)
	}
	if x.router.clusterHooks == nil {
		return x.passNode(x.ctx, words)
	}
	return x.runHooks(x.ctx, x.router.clusterHooks(), words, x.passNode)
}

// sendInMemory leaves the followers out, because there is no round trip to save.
func (x *exchange) sendInMemory(server *memoryServer, words []any) result {
	if err := x.ctx.Err(); err != nil {
		return result{err: err}
	}
	words, err := freeze(words)
	if err != nil {
		return result{err: err}
	}
	x.sends++
	cmd := newLockCmd(x.ctx, words)
	err = server.Process(x.ctx, cmd)
	return result{cmd.Val(), err}
}

// passNode takes the command through the hooks of the master's client.
func (x *exchange) passNode(ctx context.Context, words []any) result {
	if err := x.findLink(words); err != nil {
		return result{err: err}
	}
	return x.runHooks(ctx, x.link.hooks, words, x.passOn)
}

func (x *exchange) runHooks(
	ctx context.Context, hooks redis.ProcessHook, words []any, onward func(context.Context, []any) result,
) result {
	e := newErrand(ctx, words, onward)
	outcome := e.run(hooks)
	if e.mayHaveGoneAstray(ctx, outcome.err) {
		x.sends++
	}
	return outcome
}

// passOn gets the command after the hooks, which can pass it on again.
func (x *exchange) passOn(ctx context.Context, words []any) result {
	x.afterAll = ctx
	words, err := freeze(words)
	if err != nil {
		return result{err: err}
	}
	if x.prefetch != nil && slices.Equal(words, x.prefetch.words) {
		return x.prefetch.result
	}
	commands := [][]any{words}
	if len(x.followers) > 0 && x.followers[0][1] == words[1] { // Otherwise, a hook has changed the key.
		commands = append(commands, x.followers...)
	}
	x.results = x.deliver(commands)
	return x.results[0]
}

// findLink chooses the master by the key as the hooks of a cluster client have left it.
func (x *exchange) findLink(words []any) (err error) {
	key, isString := words[keyPosition(words)].(string)
	if !isString {
		key = fmt.Sprint(words[keyPosition(words)])
	}
	x.key = key
	if !x.router.knowsMasters() {
		if err := x.awaitMasters(); err != nil {
			return err
		}
	}
	x.link, err = x.router.linkFor(key)
	return err
}

func (x *exchange) awaitMasters() error {
	key := x.key
	var failure error
	found := make(chan event)
	go func() { // go-redis may wait for a frozen node.
		defer close(found)
		failure = x.router.learnMasters(key)
	}()
	if _, err := x.await(found, nil); err != nil {
		return err
	}
	return failure
}

// deliver returns at least the result of the command.
func (x *exchange) deliver(commands [][]any) []result {
	if err := x.context().Err(); err != nil {
		return []result{{err: err}}
	}
	if x.kind.keepsLock() && x.link.isOrphan() {
		return []result{{err: redis.ErrClosed}}
	}
	if x.blocker != nil { // After a redirection, the waiter sends an ordinary request.
		x.sends++
		return x.blocker.carry(x.ctx, commands)
	}
	if x.overdue != nil { // A hook has passed the release on again.
		return []result{{err: errOverdue}}
	}
	j := journey{exchange: x, commands: commands}
	j.start(x.link, false)
	results := j.finish()
	if results[0].err == errOverdue {
		x.overdue = new(j)
	}
	return results
}

// context returns the context that ends the exchange. A hook may limit a guard or a commit, as it could in go-redis.
func (x *exchange) context() context.Context {
	if x.kind.isGuarded() && x.afterAll != nil {
		return x.afterAll
	}
	return x.ctx
}
