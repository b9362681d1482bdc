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

// isTaken reports whether a majority of the servers have answered that the lock is not the caller's.
func isTaken(err error) bool { return errors.As(err, new(*ErrTaken)) }

// ask sends a command to all servers at the same time, and returns the positive replies by server index. It does not
// wait for the last replies if a majority has already granted the same token.
func (m *Mutex) ask(ctx context.Context, command string, args ...any) (map[int]int64, error) {
	type reply struct {
		node   int
		number int64
		err    error
	}
	ctx = orBackground(ctx)
	replies := make(chan reply, len(m.pools))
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
			replies <- reply{node, number, err}
			if finished.Add(1) == int64(len(m.pools)) {
				cancel()
			}
		}
		if len(m.pools) == 1 && ctx.Done() == nil {
			send() // Nothing but the reply can end the wait, so a goroutine would only cost time.
		} else {
			go send()
		}
	}
	numbers := map[int]int64{}
	var taken []int
	var errs error
	var late <-chan time.Time // A single server has no time limit: without its reply, there is no result.
	if len(m.pools) > 1 {
		late = time.After(m.timeout())
	}
	for open := len(m.pools); open > 0; open-- {
		select {
		case r := <-replies:
			if r.err == errForeign {
				m.metForeignKey = true
				r.err = nil
			}
			switch {
			case r.err != nil:
				errs = errors.Join(errs, &RedisError{Node: r.node, Err: r.err})
			case r.number <= 0:
				if m.position != -r.number {
					m.position, m.moved = -r.number, time.Now()
				}
				taken = append(taken, r.node)
				errs = errors.Join(errs, &ErrNodeTaken{Node: r.node})
			default:
				numbers[r.node] = r.number
			}
		case <-late:
			errs = errors.Join(errs, errors.New("redsync: a server does not answer"))
			open = 0
		case <-ctx.Done():
			errs = errors.Join(errs, ctx.Err())
			open = 0
		}
		if m.failFast && max(len(numbers), len(taken)) >= m.quorum ||
			command != "LOCK.RELEASE" && m.agreed(numbers) != 0 {
			break
		}
	}
	if len(taken) >= m.quorum {
		return numbers, &ErrTaken{Nodes: taken}
	}
	return numbers, errs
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
		reply, err := commander.LockCommand(ctx, append([]any{args[1], args[0]}, args[2:]...)...)
		if reply != nil || err != nil || len(args) < 5 || args[4] != "QUEUE" {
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
	for end := time.Now().Add(releaseTime); ctx.Err() == nil && time.Now().Before(end); {
		time.Sleep(releasePause)
		if _, err = exchange(ctx, pool, args); err == nil || strings.Contains(err.Error(), "WRONGTYPE") {
			return int64(1), nil
		}
	}
	return nil, err
}

func eval(ctx context.Context, pool redis.Pool, args []any) (int64, error) {
	reply, err := exchange(ctx, pool, args)
	if err != nil && args[1] == "LOCK.RELEASE" && strings.HasPrefix(err.Error(), "UNBLOCKED") {
		reply, err = repeatRelease(ctx, pool, args, err)
	}
	switch {
	case err == nil:
		number, _ := reply.(int64)
		return number, nil
	case strings.Contains(err.Error(), "WRONGTYPE"): // held by a program that still uses redsync
		if args[1] == "LOCK.FENCE" {
			return 1, nil
		}
		return 0, errForeign
	case strings.Contains(err.Error(), "redislock.confirm-grants waits"):
		return 0, fmt.Errorf("this server needs a pool of redis-lock's package redsync/goredis: %w", err)
	case strings.HasPrefix(err.Error(), "ERR unknown command"),
		strings.Contains(err.Error(), "command called from script"): // Redis and Valkey begin the text differently.
		return 0, fmt.Errorf("this server has not loaded redis-lock; add `loadmodule /path/to/libredis_lock.so` to its "+
			"redis.conf. Tests need a real server too, because a mock of Redis cannot load a module: %w", err)
	}
	return 0, err
}
