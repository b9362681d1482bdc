package redislock_test

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

// tlsLanes is more than the tries of any command.
const tlsLanes = 8

// tlsLocks returns locks whose connections to the server have TLS.
func tlsLocks(t *testing.T, s *server, setup string, defaults ...redislock.Option) *redislock.Client {
	address, config := serveTLS(t, s)
	options := &redis.UniversalOptions{
		Addrs: []string{address}, TLSConfig: config, MasterName: "main",
		ReadTimeout: time.Minute,
	}
	var client redis.UniversalClient
	switch setup {
	case "cluster":
		cluster := options.Cluster()
		cluster.ClusterSlots = func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: address}}}}, nil
		}
		client = redis.NewClusterClient(cluster)
	case "NewFailover", "NewFailoverClient":
		file := s.ConfigGet(t.Context(), "tls-cert-file").Val()["tls-cert-file"]
		port := nextPort()
		startSentinel(t, &server{address: address}, "tls-port "+port, "tls-auth-clients no", "tls-replication yes",
			fmt.Sprintf("tls-cert-file %q\ntls-key-file %[1]q\ntls-ca-cert-file %[1]q", file))
		options.Addrs = []string{"127.0.0.1:" + port}
		if setup == "NewFailover" {
			return closing(t, redislock.NewFailover(options.Failover(), defaults...))
		}
		client = redis.NewFailoverClient(options.Failover())
	default:
		client = redis.NewClient(options.Simple())
	}
	return closing(t, redislock.New(closing(t, client), defaults...))
}

// startAll calls f in several goroutines. The returned function checks their errors.
func startAll(t *testing.T, count int, f func() error) (await func()) {
	results := make(chan error, count)
	for range count {
		go func() { results <- f() }()
	}
	return func() {
		t.Helper()
		for range count {
			check(t, <-results)
		}
	}
}

// timeOut waits until the server has closed all connections that fillLanes has left idle.
func timeOut(t *testing.T, s *server, meanwhile func()) {
	check(t, s.ConfigSet(t.Context(), "timeout", "1").Err())
	eventually(t, "the idle connections are closed", func() bool {
		meanwhile()
		time.Sleep(50 * time.Millisecond)
		return !strings.Contains(s.ClientList(t.Context()).Val(), "cmd=lock.commit")
	})
	check(t, s.ConfigSet(t.Context(), "timeout", "0").Err())
}

// counter returns two ways to add 1 to the key "count" under a lock.
func counter(t *testing.T, locks *redislock.Client, mutex *redislock.Mutex) (write, commit func() error) {
	write = func() error { return locks.Guard(t.Context(), "key", mutex.Token(), "INCR", "count").Err() }
	commit = func() error {
		_, err := locks.Commit(t.Context(), "key", mutex.Token(), [][]any{{"INCR", "count"}})
		return err
	}
	return write, commit
}

func TestWithTLSCommandsGetPastClosedConnections(t *testing.T) {
	t.Parallel()
	for _, setup := range []string{"single", "NewFailover", "NewFailoverClient", "cluster"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			s := startServer(t, "--appendonly", "yes")
			logger, _ := logFile(t)
			locks := tlsLocks(t, s, setup, longLease, logger)
			mutex := locks.Mutex("key")
			lock(t, ctx, mutex)
			write, commit := counter(t, locks, mutex)
			read := func() error { return locks.Guard(ctx, "key", mutex.Token(), "GET", "count").Err() }
			try := func() error { return locks.Do(ctx, "other", nothing, redislock.WithWait(0)) }

			for name, command := range map[string]func() error{"write": write, "read": read, "try": try} {
				fillLanes(t, s, tlsLanes, commit)
				check(t, s.ClientKillByFilter(ctx, "TYPE", "normal").Err())
				if err := command(); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}

			fillLanes(t, s, tlsLanes, commit)
			timeOut(t, s, func() {})
			check(t, commit())

			fillLanes(t, s, tlsLanes, commit)
			check(t, s.process.Process.Signal(syscall.SIGTERM))
			check(t, s.process.Wait())
			check(t, s.start())
			check(t, commit())
			if count, _ := s.Get(ctx, "count").Int(); count != 5*tlsLanes+3 {
				t.Errorf("%d writes have run", count)
			}
		})
	}
}

func TestWithTLSABusyConnectionHidesNoClosedOnes(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	locks := tlsLocks(t, s, "single", longLease)
	mutex := locks.Mutex("key")
	lock(t, t.Context(), mutex)
	write, commit := counter(t, locks, mutex)
	fillLanes(t, s, tlsLanes, commit)
	timeOut(t, s, func() { check(t, locks.Guard(t.Context(), "key", mutex.Token(), "GET", "count").Err()) })

	check(t, s.Do(t.Context(), "CLIENT", "PAUSE", 30000, "WRITE").Err())
	for count, command := range []func() error{commit, write} {
		defer startAll(t, 1, command)()
		eventually(t, "the command occupies a connection", func() bool {
			return strings.Count(s.ClientList(t.Context()).Val(), "flags=b") > count
		})
	}
	check(t, s.ClientUnpause(t.Context()).Err())
}

func TestWithTLSAReleaseGetsPastClosedConnections(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	logger, logged := logFile(t)
	locks := tlsLocks(t, s, "single", longLease, logger)
	mutex := locks.Mutex("key")
	lock(t, t.Context(), mutex)
	_, commit := counter(t, locks, mutex)
	fillLanes(t, s, tlsLanes, commit)
	timeOut(t, s, func() {})
	check(t, mutex.Unlock())
	eventually(t, "the lock is free", func() bool { return s.Exists(t.Context(), "key").Val() == 0 })
	if logged("EOF")+logged("tcp") > 0 {
		t.Error("a closed connection has caused a warning")
	}
}

func TestOnlyTheOpeningCostsAPing(t *testing.T) {
	t.Parallel()
	for _, hasTLS := range []bool{false, true} {
		s := startServer(t)
		options := &redis.Options{Addr: s.address}
		if hasTLS {
			options.Addr, options.TLSConfig = serveTLS(t, s)
		}
		// Without a lock of this Client, no subscription or slow request sends a PING.
		client := closing(t, redis.NewClient(options))
		token, err := client.Do(t.Context(), "LOCK.ACQUIRE", "key", "owner", 60000).Int64()
		check(t, err)
		locks := closing(t, redislock.New(client))
		check(t, locks.Guard(t.Context(), "key", token, "INCR", "count").Err())
		check(t, locks.Guard(t.Context(), "key", token, "GET", "count").Err())
		_, err = locks.Commit(t.Context(), "key", token, [][]any{{"INCR", "count"}})
		check(t, err)
		if got := s.calls(t, "ping"); got != 1 {
			t.Errorf("%d PINGs", got)
		}
	}
}

// defaultUser is a StreamingCredentialsProvider.
type defaultUser struct{}

func (defaultUser) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials("default", "any"), func() error { return nil }, nil
}

func TestWithTLSNewConnectionsLogInWithStreamingCredentials(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	options := &redis.Options{StreamingCredentialsProvider: defaultUser{}}
	options.Addr, options.TLSConfig = serveTLS(t, s)
	client := closing(t, redis.NewClient(options))
	logger, _ := logFile(t)
	locks := closing(t, redislock.New(client, logger))
	for range 4 {
		check(t, locks.Do(t.Context(), "key", nothing))
		check(t, s.ClientKillByFilter(t.Context(), "TYPE", "normal").Err())
	}
}
