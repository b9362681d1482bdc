package redislock_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// place is where a program's own commands go. The decoy is where they would go without the program's set-up.
type place struct {
	*testing.T
	real, decoy *server
	prefix      string
	logger      redislock.Option
}

func (p *place) mapAddress(ctx context.Context, network, address string) (net.Conn, error) {
	if address == p.decoy.address {
		address = p.real.address
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// inDatabase makes another database the real place, and returns its number.
func (p *place) inDatabase() int {
	const number = 3
	p.real = &server{Client: closing(p.T, redis.NewClient(&redis.Options{Addr: p.real.address, DB: number})), address: p.real.address}
	return number
}

// onConnect ignores the error of a sentinel, which has no databases.
func (p *place) onConnect() func(context.Context, *redis.Conn) error {
	number := p.inDatabase()
	return func(ctx context.Context, conn *redis.Conn) error {
		conn.Select(ctx, number)
		return nil
	}
}

// behindNAT makes a cluster the real place. Its node announces the address of the decoy.
func (p *place) behindNAT() []string {
	p.real, _ = startCluster(p.T)
	_, port, _ := net.SplitHostPort(p.decoy.address)
	check(p.T, p.real.ConfigSet(p.Context(), "cluster-announce-port", port).Err())
	eventually(p.T, "the node announces the decoy", func() bool {
		return strings.Contains(fmt.Sprint(p.real.ClusterSlots(p.Context()).Val()), p.decoy.address)
	})
	return []string{p.decoy.address}
}

func (p *place) open(client redis.UniversalClient, hooks ...redis.Hook) *redislock.Client {
	for _, hook := range hooks {
		client.AddHook(hook)
	}
	return redislock.New(closing(p.T, client), p.logger)
}

func (p *place) openFailover(announced *server, options redis.FailoverOptions) *redislock.Client {
	options.MasterName, options.SentinelAddrs = "main", []string{startSentinel(p.T, announced).address}
	return redislock.NewFailover(&options, p.logger)
}

// ways has the ways in which go-redis lets a program change the address, the database or the keys.
var ways = []struct {
	name    string
	differs bool // the package's own connections lead to another place, so it must refuse the client
	open    func(p *place) *redislock.Client
}{
	{name: "Dialer", open: func(p *place) *redislock.Client {
		return p.open(redis.NewClient(&redis.Options{Addr: p.decoy.address, Dialer: p.mapAddress}))
	}},
	{name: "URL of a Unix socket with a database", open: func(p *place) *redislock.Client {
		folder, err := os.MkdirTemp("", "") // The path of TempDir is too long for a socket.
		check(p.T, err)
		p.Cleanup(func() { _ = os.RemoveAll(folder) })
		socket := filepath.Join(folder, "socket")
		p.real = startServer(p.T, "--unixsocket", socket)
		options, err := redis.ParseURL(fmt.Sprintf("unix://%s?db=%d", socket, p.inDatabase()))
		check(p.T, err)
		return p.open(redis.NewClient(options))
	}},
	{name: "OnConnect", open: func(p *place) *redislock.Client {
		return p.open(redis.NewClient(&redis.Options{Addr: p.real.address, OnConnect: p.onConnect()}))
	}},
	{name: "ProcessHook", open: func(p *place) *redislock.Client {
		p.prefix = "app:"
		return p.open(redis.NewClient(&redis.Options{Addr: p.real.address}), processHook(renameInPlace))
	}},
	{name: "DialHook", differs: true, open: func(p *place) *redislock.Client {
		return p.open(redis.NewClient(&redis.Options{Addr: p.decoy.address}), hook{address: p.real.address})
	}},
	{name: "later SELECT", differs: true, open: func(p *place) *redislock.Client {
		client := redis.NewClient(&redis.Options{Addr: p.real.address, PoolSize: 1})
		check(p.T, client.Do(p.Context(), "SELECT", p.inDatabase()).Err())
		return p.open(client)
	}},
	{name: "Sentinel with a Dialer and DB", open: func(p *place) *redislock.Client {
		return p.openFailover(p.decoy, redis.FailoverOptions{Dialer: p.mapAddress, DB: p.inDatabase()})
	}},
	{name: "Sentinel with OnConnect", open: func(p *place) *redislock.Client {
		return p.openFailover(p.real, redis.FailoverOptions{OnConnect: p.onConnect()})
	}},
	{name: "failover client", open: func(p *place) *redislock.Client {
		options := failoverTo(startSentinel(p.T, p.decoy))
		options.Dialer, options.DB = p.mapAddress, p.inDatabase()
		return p.open(redis.NewFailoverClient(options))
	}},
	{name: "failover cluster client", open: func(p *place) *redislock.Client {
		options := failoverTo(startSentinel(p.T, p.decoy))
		options.Dialer, options.DB = p.mapAddress, p.inDatabase()
		return p.open(redis.NewFailoverClusterClient(options))
	}},
	{name: "cluster with a Dialer", open: func(p *place) *redislock.Client {
		return p.open(redis.NewClusterClient(&redis.ClusterOptions{Addrs: p.behindNAT(), Dialer: p.mapAddress}))
	}},
	{name: "cluster with NewClient", open: func(p *place) *redislock.Client {
		newClient := func(options *redis.Options) *redis.Client {
			options.Addr = p.real.address
			return redis.NewClient(options)
		}
		return p.open(redis.NewClusterClient(&redis.ClusterOptions{Addrs: p.behindNAT(), NewClient: newClient}))
	}},
	{name: "cluster with ClusterSlots", open: func(p *place) *redislock.Client {
		slots := func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: p.real.address}}}}, nil
		}
		return p.open(redis.NewClusterClient(&redis.ClusterOptions{Addrs: p.behindNAT(), ClusterSlots: slots}))
	}},
	{name: "cluster with a DialHook for its nodes", differs: true, open: func(p *place) *redislock.Client {
		cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: p.behindNAT()})
		cluster.OnNewNode(func(node *redis.Client) { node.AddHook(hook{address: p.real.address}) })
		return p.open(cluster)
	}},
	{name: "cluster with a ProcessHook", open: func(p *place) *redislock.Client {
		var cluster *redis.ClusterClient
		p.real, cluster = startCluster(p.T)
		p.prefix = "app:"
		return p.open(cluster, processHook(renameInPlace))
	}},
	{name: "cluster with a ProcessHook that restores the key", open: func(p *place) *redislock.Client {
		var cluster *redis.ClusterClient
		p.real, cluster = startCluster(p.T)
		p.prefix = "app:"
		return p.open(cluster, processHook(renameAndRestore))
	}},
}

func TestAllCommandsFollowTheClient(t *testing.T) {
	t.Parallel()
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			logger, logged := logFile(t)
			p := &place{T: t, real: startServer(t), decoy: startServer(t), logger: logger}
			locks := closing(t, way.open(p))
			if way.differs {
				expectRefusal(t, locks, p)
				return
			}
			key, count := p.prefix+"{key}", p.prefix+"{key}:count"
			waitAsNext(t, locks, p.real, key, func() bool {
				return p.real.lockInfo(t, key)["waiters"] == int64(1) && p.real.isBlocking(t)
			})
			eventually(t, "the waiter has released", func() bool { return p.real.Exists(t.Context(), key).Val() == 0 })

			mutex := locks.Mutex("{key}", redislock.WithTTL(ttl))
			ctx := lock(t, t.Context(), mutex)
			before := p.real.calls(t, "lock.extend")
			eventually(t, "the lease is extended", func() bool { return p.real.calls(t, "lock.extend") >= before+2 })
			check(t, locks.Guard(ctx, "{key}", mutex.Token(), "INCR", count).Err())
			_, err := locks.Commit(ctx, "{key}", mutex.Token(), [][]any{{"INCR", count}})
			check(t, err)
			check(t, mutex.Unlock())
			eventually(t, "the holder has released", func() bool { return p.real.Exists(t.Context(), key).Val() == 0 })

			if counted := p.real.Get(t.Context(), count).Val(); counted != "2" {
				t.Errorf("two writes have counted to %q", counted)
			}
			if warnings := logged("could not be extended"); warnings > 0 {
				t.Error(warnings, " warnings")
			}
			if stats := p.decoy.Info(t.Context(), "commandstats").Val(); strings.Contains(stats, "cmdstat_lock.") {
				t.Error("the decoy has got lock commands: ", stats)
			}
		})
	}
}

// expectRefusal also lets another program hold the key in the real place. A probe must not take that lock for its own.
func expectRefusal(t *testing.T, locks *redislock.Client, p *place) {
	check(t, p.real.Do(t.Context(), "LOCK.ACQUIRE", "{held}", "other", 600_000).Err())
	for _, key := range []string{"{held}", "{free}"} {
		expectError(t, locks.Do(t.Context(), key, nothing), "Dialer instead of a DialHook, and DB instead of SELECT")
	}
	p.decoy.awaitNoKeys(t)
}
