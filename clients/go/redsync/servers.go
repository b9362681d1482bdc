package redsync

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-redsync/redsync/v4/redis"
)

// errForeign stands for WRONGTYPE, which callers get as ErrTaken.
var errForeign = errors.New("the key holds other data, or a lock of the original redsync (WRONGTYPE)")

// isTaken reports whether a majority of the servers have replied that the lock is not the caller's.
func isTaken(err error) bool { return errors.As(err, new(*ErrTaken)) }

// serverReply is what eval has returned for one server. A positive number is a token or a success, 0 is a denial, and a
// negative number is a position in the queue.
type serverReply struct {
	node   int
	number int64
	err    error
}

// outcome collects the replies to one command.
type outcome struct {
	numbers map[int]int64 // the positive replies, by server index
	taken   []int         // the servers on which the lock is not the caller's
	errs    error
}

// ask sends a command to all servers at the same time, and returns the positive replies by server index.
func (m *Mutex) ask(ctx context.Context, command string, args ...any) (map[int]int64, error) {
	ctx = orBackground(ctx)
	replies := m.sendToAll(ctx, command, args)
	o := m.collect(ctx, command, replies)
	if len(o.taken) >= m.quorum {
		return o.numbers, &ErrTaken{Nodes: o.taken}
	}
	return o.numbers, o.errs
}

// sendToAll returns a channel with room for all replies, because the requests to slow servers outlast the call of ask.
func (m *Mutex) sendToAll(ctx context.Context, command string, args []any) <-chan serverReply {
	replies := make(chan serverReply, len(m.pools))
	limited, cancel := m.limit(ctx, command)
	var finished atomic.Int64
	args = append([]any{m.name, command}, args...)
	acquires := command == "LOCK.ACQUIRE"
	if acquires {
		m.mayArrive.Add(int64(len(m.pools)))
	}
	for node, pool := range m.pools {
		send := func() {
			number, err := eval(limited, pool, args)
			if acquires && (err == nil || err == errForeign) {
				m.mayArrive.Add(-1)
			}
			replies <- serverReply{node, number, err}
			isLast := finished.Add(1) == int64(len(m.pools))
			if isLast {
				cancel()
			}
		}
		if len(m.pools) == 1 && ctx.Done() == nil {
			send() // Nothing but the reply can end the wait, so a goroutine would only cost time.
		} else {
			go send()
		}
	}
	return replies
}

// collect reads the replies until the outcome is decided, or no more can be awaited.
func (m *Mutex) collect(ctx context.Context, command string, replies <-chan serverReply) outcome {
	o := outcome{numbers: map[int]int64{}}
	var late <-chan time.Time // A single server has no time limit: without its reply, there is no result.
	if len(m.pools) > 1 {
		late = time.After(m.timeout())
	}
	for range m.pools {
		select {
		case reply := <-replies:
			m.record(&o, reply)
			if m.isDecided(&o, command) {
				return o
			}
		case <-late:
			o.errs = errors.Join(o.errs, errors.New("redsync: a server does not answer"))
			return o
		case <-ctx.Done():
			o.errs = errors.Join(o.errs, ctx.Err())
			return o
		}
	}
	return o
}

func (m *Mutex) record(o *outcome, reply serverReply) {
	if reply.err == errForeign {
		m.metForeignKey = true
		reply.err = nil
	}
	switch {
	case reply.err != nil:
		o.errs = errors.Join(o.errs, &RedisError{Node: reply.node, Err: reply.err})
	case reply.number <= 0:
		if m.position != -reply.number {
			m.position = -reply.number
			m.moved = time.Now()
		}
		o.taken = append(o.taken, reply.node)
		o.errs = errors.Join(o.errs, &ErrNodeTaken{Node: reply.node})
	default:
		o.numbers[reply.node] = reply.number
	}
}

// isDecided reports whether the caller need not wait for the remaining replies.
func (m *Mutex) isDecided(o *outcome, command string) bool {
	hasMajority := len(o.numbers) >= m.quorum || len(o.taken) >= m.quorum
	if m.failFast && hasMajority {
		return true
	}
	// A release waits for all servers, because the program may end after it.
	return command != "LOCK.RELEASE" && m.agreed(o.numbers) != 0
}

// limit returns the context for the requests of one command.
func (m *Mutex) limit(ctx context.Context, command string) (context.Context, context.CancelFunc) {
	if len(m.pools) > 1 {
		// The last servers should grant the lock even if the caller of Lock has its lock and ends ctx.
		ctx = context.WithoutCancel(ctx)
	} else if command != "LOCK.ACQUIRE" {
		// If there is only one server, LOCK.EXTEND and LOCK.RELEASE need its reply, so they have no time limit.
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, m.timeout())
}

// Commander is a pool that can send the commands of a module. Other pools send them in a Lua script, which cannot wait
// for a replica. The package [github.com/redis-lock/redis-lock/clients/go/redsync/goredis] has such a pool.
type Commander interface {
	// LockCommand sends a command whose second word is its key. It returns an int64, or nil for a nil reply.
	LockCommand(ctx context.Context, words ...any) (any, error)
}

// position returns the position of the owner ARGV[2] in the wait queue, as a negative number.
const position = `local info = redis.call('LOCK.INFO', KEYS[1], 'OWNER', ARGV[2])
local waiter = info[#info][1]
return waiter and -waiter[2]`

var (
	// commandScript returns the reply of a lock command, or the position of a waiter.
	commandScript = newScript(`local reply = redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))
if reply or ARGV[4] ~= 'QUEUE' then return reply end
` + position)
	// The lock may have been granted since the command. The script then reports position 1, so that the waiter asks
	// again soon.
	positionScript = newScript(position + " or -1")
)

func newScript(source string) *redis.Script {
	return redis.NewScript(1, source, fmt.Sprintf("%x", sha1.Sum([]byte(source))))
}

// exchange returns what commandScript returns. The arguments are the key, the command, and the rest of its words.
func exchange(ctx context.Context, pool redis.Pool, args []any) (any, error) {
	script := commandScript
	if commander, ok := pool.(Commander); ok {
		key := args[0]
		command := args[1]
		words := append([]any{command, key}, args[2:]...)
		reply, err := commander.LockCommand(ctx, words...)
		queues := len(args) > 4 && args[4] == "QUEUE" // The options follow the owner and the ttl.
		isWaiting := queues && reply == nil && err == nil
		if !isWaiting {
			return reply, err
		}
		script = positionScript
	}
	conn, err := pool.Get(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Eval(script, args...)
}

const (
	// releaseTime is how long a LOCK.RELEASE that no replica has confirmed is repeated.
	releaseTime  = 3 * time.Second
	releasePause = 50 * time.Millisecond
)

// repeatRelease runs after the error UNBLOCKED: the master has released the lock, but a failover can undo that. Any
// reply counts as success, because the server returns 0 if the first release is still in effect.
func repeatRelease(ctx context.Context, pool redis.Pool, args []any, err error) (any, error) {
	end := time.Now().Add(releaseTime)
	for pause := releasePause; mayPass(err) && ctx.Err() == nil && time.Now().Before(end); pause += releasePause {
		time.Sleep(min(pause, time.Until(end)))
		_, err = exchange(ctx, pool, args)
		if err == nil || strings.Contains(err.Error(), "WRONGTYPE") {
			return int64(1), nil
		}
	}
	return nil, err
}

// eval runs a command on one server, and explains its errors. The arguments are those of exchange.
func eval(ctx context.Context, pool redis.Pool, args []any) (int64, error) {
	command := args[1]
	reply, err := exchange(ctx, pool, args)
	if err != nil && command == "LOCK.RELEASE" && strings.HasPrefix(err.Error(), "UNBLOCKED") {
		reply, err = repeatRelease(ctx, pool, args, err)
	}
	switch {
	case err == nil:
		number, _ := reply.(int64)
		return number, nil
	case strings.Contains(err.Error(), "WRONGTYPE"): // held by a program that still uses redsync
		if command == "LOCK.FENCE" {
			return 1, nil
		}
		return 0, errForeign
	case strings.Contains(err.Error(), "redislock.confirm-grants waits"),
		strings.Contains(err.Error(), "ms waits for the replicas"):
		return 0, fmt.Errorf("this server needs a pool of redis-lock's package redsync/goredis: %w", err)
	case strings.HasPrefix(err.Error(), "ERR unknown command"),
		strings.Contains(err.Error(), "command called from script"): // Redis and Valkey begin the text differently.
		return 0, fmt.Errorf("this server has not loaded redis-lock; add `loadmodule /path/to/libredis_lock.so` to its "+
			"redis.conf. Tests need a real server too, because a mock of Redis cannot load a module: %w", err)
	}
	return 0, err
}
