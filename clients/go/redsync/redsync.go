// Package redsync has the same API as github.com/go-redsync/redsync/v4, but uses the locks of redis-lock. To migrate a
// program, change its import of redsync, but not its import of the connection pools:
//
//	import (
//		"github.com/go-redsync/redsync/v4/redis/goredis/v9"
//		"github.com/redis-lock/redis-lock/clients/go/redsync"
//	)
//
// With redislock.confirm-grants, or with replicas and an expiry above 30 s, also import the pools from the package
// redsync/goredis.
//
// On a single server, callers of Lock keep their positions in the wait queue between tries. [Mutex.Token] returns a
// fencing token, even for a lock on several servers. As in the original redsync, a lease expires unless you extend it
// with [Mutex.Extend].
//
// Programs that use the original redsync and programs that use this package respect each other's locks, so you can
// migrate your programs one by one.
package redsync

import (
	"math/rand/v2"
	"time"

	upstream "github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis"
)

// This package returns the errors of the original redsync, so that existing error checks still work.
var (
	// ErrFailed is returned if the context ends while Lock waits for its next try. If all tries fail, Lock returns the
	// error of the last try, such as ErrTaken.
	ErrFailed = upstream.ErrFailed
	// ErrExtendFailed is returned if the new lease expires before the servers reply.
	ErrExtendFailed = upstream.ErrExtendFailed
	// ErrLockAlreadyExpired is returned by Unlock if nobody holds the lock.
	ErrLockAlreadyExpired = upstream.ErrLockAlreadyExpired
)

type (
	// ErrTaken is returned if other clients hold the lock on a majority of the servers.
	ErrTaken = upstream.ErrTaken
	// ErrNodeTaken is returned if another client holds the lock on one server.
	ErrNodeTaken = upstream.ErrNodeTaken
	// RedisError is an error from one of the servers.
	RedisError = upstream.RedisError
	// DelayFunc returns how long Lock waits before its next try.
	DelayFunc = upstream.DelayFunc
)

// Redsync creates mutexes on one server, or on several independent servers.
type Redsync struct {
	pools       []redis.Pool
	foreignKeys *foreignKeys
	queues      *queues
}

// New returns a Redsync that uses the given connection pools. Each connection pool must connect to a different server.
func New(pools ...redis.Pool) *Redsync {
	return &Redsync{pools: pools, foreignKeys: &foreignKeys{}, queues: &queues{byKey: map[string]*queue{}}}
}

// NewMutex returns a mutex for the key with this name.
func (r *Redsync) NewMutex(name string, options ...Option) *Mutex {
	m := &Mutex{
		name:          name,
		expiry:        8 * time.Second,
		tries:         32,
		delay:         func(int) time.Duration { return 50*time.Millisecond + rand.N(200*time.Millisecond) },
		driftFactor:   0.01,
		timeoutFactor: 0.05,
		genValue:      genValue,
		pools:         r.pools,
		foreignKeys:   r.foreignKeys,
		queues:        r.queues,
		quorum:        len(r.pools)/2 + 1,
	}
	for _, option := range options {
		option.Apply(m)
	}
	return m
}

// Option configures a mutex.
type Option interface{ Apply(*Mutex) }

// OptionFunc is a function that configures a mutex.
type OptionFunc func(*Mutex)

// Apply calls f.
func (f OptionFunc) Apply(m *Mutex) { f(m) }

// WithExpiry sets the length of the lease. The default is 8 s.
func WithExpiry(expiry time.Duration) Option { return OptionFunc(func(m *Mutex) { m.expiry = expiry }) }

// WithTries sets how many times Lock tries to acquire the lock. The default is 32.
func WithTries(tries int) Option { return OptionFunc(func(m *Mutex) { m.tries = tries }) }

// WithRetryDelay replaces the random delay of 50 to 250 ms between two tries of Lock.
func WithRetryDelay(delay time.Duration) Option {
	return WithRetryDelayFunc(func(int) time.Duration { return delay })
}

// WithRetryDelayFunc sets a function that returns how long Lock waits before its next try.
func WithRetryDelayFunc(delay DelayFunc) Option {
	return OptionFunc(func(m *Mutex) { m.delay = delay })
}

// WithSetNXOnExtend lets Extend acquire the lock again, with a new fencing token, if the lease has expired and the lock
// is free. For ten seconds after Unlock, Extend fails.
func WithSetNXOnExtend() Option { return OptionFunc(func(m *Mutex) { m.acquireOnExtend = true }) }

// WithDriftFactor sets the safety margin for clock drift, as a fraction of the lease. The default is 0.01.
func WithDriftFactor(factor float64) Option {
	return OptionFunc(func(m *Mutex) { m.driftFactor = factor })
}

// WithTimeoutFactor sets the maximum time to wait for a reply, as a fraction of the lease. The default is 0.05. With a
// single server, the limit applies only to Lock and TryLock. It then limits the wait for a connection, but the reply
// only if the option ContextTimeoutEnabled of go-redis is set. For the other methods, set the timeouts of the client.
func WithTimeoutFactor(factor float64) Option {
	return OptionFunc(func(m *Mutex) { m.timeoutFactor = factor })
}

// WithGenValueFunc sets a function that generates the owner name for a lock. The package adds a random suffix to each
// owner name, so that two callers cannot share a lock by accident.
func WithGenValueFunc(genValue func() (string, error)) Option {
	return OptionFunc(func(m *Mutex) { m.genValue = genValue })
}

// WithValue sets the owner name for Unlock and Extend, for example to unlock the lock of another mutex.
func WithValue(value string) Option {
	return OptionFunc(func(m *Mutex) {
		m.value = value
		m.mayArrive.Add(1) // A request of the other mutex may still arrive, so Unlock sends CANCEL.
	})
}

// WithFailFast makes all methods return as soon as a majority of the servers have given the same reply.
func WithFailFast(b bool) Option { return OptionFunc(func(m *Mutex) { m.failFast = b }) }

// WithShufflePools has no effect, because the package sends requests to all servers at the same time.
func WithShufflePools(bool) Option { return OptionFunc(func(*Mutex) {}) }
