package redislock_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

// A lease of this length survives a busy machine.
const ttl = 6 * time.Second

// outlast holds a lock for longer than its lease, and calls begin when it has the lock.
func outlast(t *testing.T, r redis.UniversalClient, begin func(), options ...redislock.Option) {
	t.Helper()
	check(t, closing(t, redislock.New(r, options...)).Do(t.Context(), "key", func(context.Context, int64) error {
		begin()
		time.Sleep(ttl)
		return nil
	}, redislock.WithTTL(ttl)))
}

// occupy takes the only connection of a client, so that the package must use its own ones.
func occupy(t *testing.T, r redis.UniversalClient) func() {
	return func() { go r.Do(t.Context(), "BLPOP", "nothing", 60) }
}

type stream struct{}

func (stream) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials("app", "secret"), func() error { return nil }, nil
}

// noDeadlines is a connection like that of an SSH tunnel.
type noDeadlines struct{ net.Conn }

func (noDeadlines) SetReadDeadline(time.Time) error  { return errors.ErrUnsupported }
func (noDeadlines) SetWriteDeadline(time.Time) error { return errors.ErrUnsupported }

// serveTLS lets the server listen for TLS too, even after a restart, with the certificate of httptest.
func serveTLS(t *testing.T, s *server) (address string, config *tls.Config) {
	web := httptest.NewTLSServer(nil)
	web.Close()
	key, err := x509.MarshalPKCS8PrivateKey(web.TLS.Certificates[0].PrivateKey)
	check(t, err)
	file := filepath.Join(t.TempDir(), "tls.pem")
	check(t, os.WriteFile(file, append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})...), 0o600))
	if len(s.ConfigGet(t.Context(), "tls-port").Val()) == 0 {
		if os.Getenv("TIER") == "release" {
			t.Fatal("a release must not skip this test, but this server has no TLS")
		}
		t.Skip("this server has no TLS")
	}
	port := nextPort()
	address = "127.0.0.1:" + port
	check(t, s.Do(t.Context(), "CONFIG", "SET", "tls-cert-file", file, "tls-key-file", file, "tls-auth-clients", "no",
		"tls-port", port).Err())
	s.args = append(s.args, "--tls-cert-file", file, "--tls-key-file", file, "--tls-auth-clients", "no", "--tls-port", port)
	config = &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(web.Certificate())
	return address, config
}

func TestExtensionsConnectAsTheClientDoesAndDoNotWaitForItsPool(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*testing.T, *server, *redis.Options){
		"provider": func(_ *testing.T, _ *server, o *redis.Options) {
			o.CredentialsProvider = func() (string, string) { return "app", "secret" }
		},
		"provider with context": func(_ *testing.T, _ *server, o *redis.Options) {
			o.CredentialsProviderContext = func(context.Context) (string, string, error) { return "app", "secret", nil }
		},
		"streaming provider": func(_ *testing.T, _ *server, o *redis.Options) { o.StreamingCredentialsProvider = stream{} },
		"OnConnect": func(_ *testing.T, _ *server, o *redis.Options) {
			o.OnConnect = func(ctx context.Context, c *redis.Conn) error { return c.AuthACL(ctx, "app", "secret").Err() }
		},
		"TLS, RESP2 and a database": func(t *testing.T, s *server, o *redis.Options) {
			o.Addr, o.TLSConfig = serveTLS(t, s)
			o.Username, o.Password, o.Protocol, o.DB = "app", "secret", 2, 3
		},
		"Dialer without deadlines": func(t *testing.T, s *server, o *redis.Options) {
			o.Addr = filepath.Join(t.TempDir(), "no-socket")
			o.Username, o.Password, o.ReadTimeout, o.WriteTimeout = "app", "secret", -2, -2
			o.Dialer = func(context.Context, string, string) (net.Conn, error) {
				conn, err := net.Dial("tcp", s.address)
				return noDeadlines{conn}, err
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startServer(t)
			check(t, s.Do(t.Context(), "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all").Err())
			s.forbid(t, "lock.extend")
			options := &redis.Options{Addr: s.address, PoolSize: 1}
			change(t, s, options)
			client := closing(t, redis.NewClient(options))
			outlast(t, client, occupy(t, client))
		})
	}
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		node, _ := startCluster(t)
		cluster := closing(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{node.address}, PoolSize: 1}))
		outlast(t, cluster, occupy(t, cluster))
	})
}

func TestHooksSeeEachCommandOnce(t *testing.T) {
	t.Parallel()
	node, cluster := startCluster(t)
	for _, r := range []redis.UniversalClient{closing(t, redis.NewClient(&redis.Options{Addr: node.address})), cluster} {
		r.AddHook(hook{before: func(_ context.Context, cmd redis.Cmder) {
			cmd.Args()[1] = fmt.Sprint("app:", cmd.Args()[1])
			time.Sleep(200 * time.Millisecond) // A quick second try would hide an extension that has missed the hook.
		}})
		outlast(t, r, func() { node.lease(t, "app:key") })
		node.awaitNoKeys(t)
	}
}

// muted is a connection whose packets a firewall drops from some time on.
type muted struct {
	net.Conn
	number int64
	upTo   *atomic.Int64
}

func (m muted) Write(data []byte) (int, error) {
	if m.number <= m.upTo.Load() {
		return len(data), nil
	}
	return m.Conn.Write(data)
}

func TestClosingTheRedisClientEndsTheExtensions(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	client := redis.NewClient(&redis.Options{Addr: s.address})
	work := lock(t, t.Context(), redislock.New(client, redislock.WithTTL(ttl)).Mutex("key"))
	s.awaitExtension(t)
	check(t, client.Close())
	<-work.Done()
	expectError(t, redislock.Cause(work), "client is closed")
}

// go-redis ignores the context while it reads, and this client would read for an hour.
func TestAFrozenServerDoesNotKeepTheCaller(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, holds := range []bool{false, true} {
		locks := redislock.New(closing(t, redis.NewClient(&redis.Options{Addr: s.address, ReadTimeout: time.Hour})))
		mutex := locks.Mutex("key")
		check(t, locks.Do(t.Context(), "key", nothing))
		if holds {
			lock(t, t.Context(), mutex)
		}
		check(t, s.process.Process.Signal(syscall.SIGSTOP))
		if holds {
			check(t, mutex.Unlock())
		} else {
			expectError(t, locks.Do(t.Context(), "key", nothing, redislock.WithWait(time.Second)), "does not answer")
		}
		check(t, s.process.Process.Signal(syscall.SIGCONT))
		check(t, locks.Do(t.Context(), "key", nothing, redislock.WithWait(20*time.Second)))
	}
}

// stalled is a connection whose commands wait while the gate is locked.
type stalled struct {
	net.Conn
	gate *sync.RWMutex
}

func (s stalled) Write(data []byte) (int, error) {
	s.gate.RLock()
	defer s.gate.RUnlock()
	return s.Conn.Write(data)
}

// The server pauses, and accepts no connection afterwards. So only its silent connection can extend.
func TestASilentConnectionOutlastsAPauseOfAFullServer(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var gate sync.RWMutex
	client := closing(t, redis.NewClient(&redis.Options{
		PoolSize: 1, ReadTimeout: time.Hour,
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			conn, err := net.Dial("tcp", s.address)
			return stalled{conn, &gate}, err
		},
	}))
	work := lock(t, t.Context(), closing(t, redislock.New(client)).Mutex("key", redislock.WithTTL(15*time.Second)))
	s.awaitExtension(t)
	check(t, s.ConfigSet(t.Context(), "maxclients", "1").Err())
	gate.Lock()
	eventually(t, "the package tries another connection", func() bool {
		return s.InfoMap(t.Context(), "stats").Item("Stats", "rejected_connections") != "0"
	})
	time.Sleep(4 * time.Second) // The package must not close the connection meanwhile.
	before := s.calls(t, "lock.extend")
	gate.Unlock()
	eventually(t, "the lease is extended twice", func() bool { return s.calls(t, "lock.extend") >= before+2 })
	check(t, context.Cause(work))
}

func TestIdleConnectionsOutlastAPause(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var dials atomic.Int64
	client := closing(t, redis.NewClient(&redis.Options{
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			return net.Dial("tcp", s.address)
		},
	}))
	locks := closing(t, redislock.New(client))
	openLanes(t, s, locks, 3)
	ids := regexp.MustCompile(`(?m)^id=(\d+).*cmd=lock.commit`).FindAllStringSubmatch(s.ClientList(t.Context()).Val(), -1)
	before := dials.Load()
	check(t, s.process.Process.Signal(syscall.SIGSTOP))
	done := inBackground(t.Context(), locks, "key", longLease)
	eventually(t, "the package tries a new connection", func() bool { return dials.Load() > before })
	check(t, s.process.Process.Signal(syscall.SIGCONT))
	check(t, <-done)
	for _, id := range ids {
		if list, err := s.Do(t.Context(), "CLIENT", "LIST", "ID", id[1]).Text(); list == "" {
			t.Error("a connection was closed ", err)
		}
	}
}

// openLanes lets a Client open connections, with commits that wait for the end of a pause. The server refuses them then.
func openLanes(t *testing.T, s *server, locks *redislock.Client, count int) {
	t.Helper()
	fillLanes(t, s, count, func() error {
		if _, err := locks.Commit(t.Context(), "{k}", 1, [][]any{{"DEL", "{k}a"}}); !errors.Is(err, redislock.ErrLost) {
			return fmt.Errorf("a commit without a lock has ended with %v", err)
		}
		return nil
	})
}

// fillLanes occupies connections with writes that wait for the end of a pause.
func fillLanes(t *testing.T, s *server, count int, write func() error) {
	t.Helper()
	check(t, s.Do(t.Context(), "CLIENT", "PAUSE", 30000, "WRITE").Err())
	await := startAll(t, count, write)
	eventually(t, "each write has a connection", func() bool {
		return strings.Count(s.ClientList(t.Context()).Val(), "flags=b") >= count
	})
	check(t, s.ClientUnpause(t.Context()).Err())
	await()
}

func TestTheFirstRequestHasTimeToConnect(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, wait := range []time.Duration{0, time.Millisecond} {
		client := closing(t, redis.NewClient(&redis.Options{
			DialTimeout: time.Hour,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				time.Sleep(ttl)
				return net.Dial("tcp", s.address)
			},
		}))
		locks := closing(t, redislock.New(client, redislock.WithTTL(ttl), redislock.WithWait(wait)))
		check(t, locks.Do(t.Context(), fmt.Sprint(wait), nothing))
	}
}

func TestTimeoutsBeforeTheFirstReplyDoNotEndAWait(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	var dials atomic.Int64
	client := closing(t, redis.NewClient(&redis.Options{
		PoolSize: 100, DialerRetries: 1,
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			if dials.Add(1) <= 10 {
				return nil, os.ErrDeadlineExceeded
			}
			return net.Dial("tcp", s.address)
		},
	}))
	lock(t, t.Context(), closing(t, redislock.New(client)).Mutex("key"))
}

func TestSeveralMastersOfAClusterSlotsFunctionAreNoFailover(t *testing.T) {
	t.Parallel()
	var lookups atomic.Int64
	first, _, cluster := startTwoMasters(t, func() { lookups.Add(1) })
	lock(t, t.Context(), closing(t, redislock.New(cluster)).Mutex("{b}"))
	eventually(t, "the holder has subscribed", func() bool { return first.calls(t, "subscribe") > 0 })
	enough := lookups.Load() + 10
	eventually(t, "the package has looked the master up often", func() bool { return lookups.Load() >= enough })
	// A late first lookup also replaces the subscription.
	if count := first.calls(t, "subscribe"); count > 2 {
		t.Error("the holder has subscribed ", count, " times")
	}
}
