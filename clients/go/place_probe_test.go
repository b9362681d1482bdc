package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

const unseen = "your client does not see the lock"

// onSet is a hook that skips all commands but SET.
func onSet(send processHook) redis.Hook { return commandHook{name: "set", send: send} }

func probing(t *testing.T, client redis.UniversalClient, hooks ...redis.Hook) *redislock.Client {
	for _, hook := range hooks {
		client.AddHook(hook)
	}
	locks := closing(t, redislock.New(client, longLease, redislock.WithWait(20*time.Second)))
	locks.SetMaxProbeTime(time.Minute)
	return locks
}

func (s *server) connect(t *testing.T) *redis.Client {
	return closing(t, redis.NewClient(&redis.Options{Addr: s.address}))
}

// prefixing renames keys outside Process.
type prefixing struct{ *redis.Client }

func (p prefixing) SetArgs(ctx context.Context, key string, value any, args redis.SetArgs) *redis.StatusCmd {
	return p.Client.SetArgs(ctx, "app:"+key, value, args)
}

func TestAClientThatMissesTheLockIsRefused(t *testing.T) {
	t.Parallel()
	s, other := startServer(t), startServer(t)
	node, cluster := startCluster(t)
	failover := closing(t, redis.NewFailoverClient(failoverTo(startSentinel(t, s))))
	toOther := func(ctx context.Context, cmd redis.Cmder, _ redis.ProcessHook) error {
		_, err := other.TxPipelined(ctx, func(both redis.Pipeliner) error {
			both.Do(ctx, cmd.Args()...) // The probe of another Client comes just before.
			return both.Process(ctx, cmd)
		})
		return err
	}
	for name, locks := range map[string]*redislock.Client{
		"renaming hook": probing(t, s.connect(t), onSet(renameInPlace)),
		"routing hook":  probing(t, s.connect(t), onSet(toOther)),
		"wrapper":       probing(t, prefixing{s.Client}),
		"Sentinel":      probing(t, failover, onSet(renameInPlace)),
		"cluster":       probing(t, cluster, onSet(renameInPlace)),
	} {
		for range 2 {
			err := locks.Do(t.Context(), name, nothing, redislock.WithAtLeast(time.Hour), redislock.WithKeys("{"+name+"}"))
			expectError(t, err, unseen)
			if errors.Is(err, redislock.ErrTaken) || errors.Is(err, redislock.ErrLost) {
				t.Error(name, err)
			}
		}
	}
	s.awaitNoKeys(t)
	node.awaitNoKeys(t)
}

func TestABurstWaitsForOneProbe(t *testing.T) {
	t.Parallel()
	const callers = 10
	s := startServer(t)
	var probes atomic.Int64
	locks := probing(t, s.connect(t), onSet(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		probes.Add(1)
		eventually(t, "all callers have a grant", func() bool { return s.DBSize(ctx).Val() == callers })
		return next(ctx, cmd)
	}))
	together(t, callers, func(number int) error { return locks.Do(t.Context(), fmt.Sprint(number), nothing) })
	if probes.Load() != 1 {
		t.Error(probes.Load(), " probes")
	}
}

// onlyProcess is a mock whose other methods panic.
type onlyProcess struct {
	redis.UniversalClient
	real *redis.Client
}

func (m onlyProcess) Process(ctx context.Context, cmd redis.Cmder) error {
	return m.real.Process(ctx, cmd)
}

func TestAProbeThatProvesNothingGivesTheHoldAndIsNotRepeated(t *testing.T) {
	t.Parallel()
	s, next := startServer(t), startServer(t)
	sentinel := startSentinel(t, s)
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "narrow", "on", ">secret", "~*", "&*", "+@all", "-set").Err())
	after := func(client redis.UniversalClient, event func(key string)) *redislock.Client {
		return probing(t, client, onSet(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
			key := cmd.Args()[1].(string)
			if strings.HasSuffix(key, "1") {
				t.Error("a second probe for ", key)
			}
			event(key)
			return next(ctx, cmd)
		}))
	}
	slow := after(s.connect(t), func(string) { <-t.Context().Done() })
	slow.SetMaxProbeTime(10 * time.Millisecond)
	for name, locks := range map[string]*redislock.Client{
		"slow": slow,
		"lost": after(s.connect(t), func(key string) { s.Del(t.Context(), key) }),
		"narrow ACL": after(closing(t, redis.NewClient(&redis.Options{Addr: s.address, Username: "narrow", Password: "secret"})),
			func(string) {}),
		"deposed master": after(closing(t, redis.NewFailoverClient(failoverTo(sentinel))), func(key string) {
			if lock := s.Dump(t.Context(), key).Val(); next.DBSize(t.Context()).Val() == 0 {
				check(t, errors.Join(next.Restore(t.Context(), key, time.Hour, lock).Err(), s.Del(t.Context(), key).Err()))
				announce(t, sentinel, next)
			}
		}),
		"mock":                    probing(t, onlyProcess{real: s.Client}),
		"prefix of locks":         probing(t, s.connect(t), processHook(renameAndRestore)),
		"wrapped prefix of locks": probing(t, struct{ *redis.Client }{s.connect(t)}, processHook(renameInPlace)),
	} {
		for number := range 2 {
			lock(t, t.Context(), locks.Mutex(fmt.Sprint(name, number)))
		}
	}
}

func TestACancellationDuringTheProbeReleasesTheLock(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	ctx, cancel := context.WithCancel(t.Context())
	locks := probing(t, s.connect(t), onSet(func(ctx context.Context, _ redis.Cmder, _ redis.ProcessHook) error {
		cancel()
		<-t.Context().Done()
		return ctx.Err()
	}))
	expectKind(t, locks.Do(ctx, "key", nothing), context.Canceled)
	s.awaitNoKeys(t)
}
