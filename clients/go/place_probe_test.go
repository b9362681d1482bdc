package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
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
		"prefix of locks": probing(t, s.connect(t), processHook(renameAndRestore)),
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

// redirected returns a client whose DialHook leads to the server s. Its options name another one.
func redirected(t *testing.T, s *server, options redis.Options) *redis.Client {
	client := closing(t, redis.NewClient(&options))
	client.AddHook(hook{address: s.address})
	return client
}

func TestNoCallerGetsALockWhileTheClientIsSilent(t *testing.T) {
	t.Parallel()
	s, decoy := startServer(t), startServer(t)
	locks := probing(t, redirected(t, s, redis.Options{Addr: decoy.address, DialTimeout: 100 * time.Millisecond}))
	locks.SetMaxProbeTime(time.Millisecond)
	check(t, s.process.Process.Signal(syscall.SIGSTOP))
	patient := inBackground(t.Context(), locks, "patient")
	err := locks.Do(t.Context(), "hasty", nothing, redislock.WithWait(100*time.Millisecond))
	expectKind(t, err, redislock.ErrUnavailable)
	expectError(t, err, "your client has not confirmed")
	check(t, s.process.Process.Signal(syscall.SIGCONT))
	expectError(t, <-patient, unseen)
	decoy.awaitNoKeys(t)
}

func TestAFailureOfTheClientLeadsToAnotherProbe(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var probes atomic.Int64
	failTwice := func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if probes.Add(1) <= 2 {
			return io.EOF
		}
		return next(ctx, cmd)
	}
	locks := probing(t, s.connect(t), commandHook{name: "lock.fence", send: failTwice})
	for range 2 {
		check(t, locks.Do(t.Context(), "key", nothing))
	}
	if probes.Load() != 3 {
		t.Error(probes.Load(), " probes")
	}
}

func TestAClientThatKeepsFailingDoesNotKeepTheLockFromOthers(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	fail := func(context.Context, redis.Cmder, redis.ProcessHook) error { return io.EOF }
	locks := closing(t, redislock.New(s.Client, longLease))
	s.AddHook(commandHook{name: "lock.fence", send: fail})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	expectKind(t, locks.Do(ctx, "key", nothing), redislock.ErrUnavailable, io.EOF)
	check(t, ctx.Err())
	s.awaitNoKeys(t)
}

func TestTheProbeNeedsOnlyThePermissionsOfAHolder(t *testing.T) {
	t.Parallel()
	s, decoy := startServer(t), startServer(t)
	for _, each := range []*server{s, decoy} {
		each.forbid(t, "lock.fence")
		each.forbid(t, "set")
	}
	expectError(t, probing(t, redirected(t, s, redis.Options{Addr: decoy.address})).Do(t.Context(), "key", nothing), unseen)
	check(t, probing(t, s.connect(t)).Do(t.Context(), "key", nothing))
}

func TestAHookThatAnswersForTheServerNeedsNone(t *testing.T) {
	t.Parallel()
	mock := func(_ context.Context, cmd redis.Cmder, _ redis.ProcessHook) error {
		if cmd.Name() == "lock.fence" {
			t.Error("the mock expects no ", cmd)
		}
		cmd.(interface{ SetVal(any) }).SetVal(int64(1))
		return nil
	}
	refuse := func(context.Context, redis.Cmder, redis.ProcessHook) error { return errors.New("not expected") }
	dial := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no server") }
	client := closing(t, redis.NewClient(&redis.Options{Dialer: dial}))
	check(t, probing(t, client, processHook(mock), onSet(refuse)).Do(t.Context(), "key", nothing))
}
