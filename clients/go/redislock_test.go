package redislock_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func expectError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%v instead of %q", err, text)
	}
}

func nothing(context.Context, int64) error { return nil }

func TestErrorsExplainWhatToDo(t *testing.T) {
	plain := startProcess(t, "--save", "")
	locks := redislock.New(plain.Client)
	expectError(t, locks.Do(t.Context(), "key", nothing), "this server has not loaded redis-lock")
	expectError(t, locks.Do(t.Context(), "key", nothing, redislock.WithTTL(30)), "for 30 seconds write 30*time.Second")
	expectError(t, locks.Guard(t.Context(), "key", 1, "DEL", "data").Err(), "this server has not loaded redis-lock")
	expectError(t, locks.Mutex("key").Unlock(), "unlocked")
	plain.kill()
	expectError(t, locks.Do(t.Context(), "key", nothing), "connection refused")
}

func TestALockIsTakenAfterTheLongestWait(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client)
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 60_000).Err())
	start := time.Now()
	err := locks.Do(t.Context(), "key", nothing, redislock.WithWait(300*time.Millisecond))
	if took := time.Since(start); !errors.Is(err, redislock.ErrTaken) || took < 300*time.Millisecond {
		t.Error(err, took)
	}
	if _, err := locks.Mutex("key").TryLock(t.Context()); !errors.Is(err, redislock.ErrTaken) {
		t.Error(err)
	}
	if info := s.Do(t.Context(), "LOCK.INFO", "key").String(); !strings.Contains(info, "waiters:0") {
		t.Error("somebody still waits: ", info)
	}
}

// In quarantine, the server lets callers wait for a free lock, so only the error tells them that nobody holds the lock.
func TestAQuarantineIsNotMistakenForAHolder(t *testing.T) {
	s := startServer(t, "--redislock.quarantine", "yes")
	locks := redislock.New(s.Client)
	acquire := func(ctx context.Context, wait time.Duration) error {
		start := time.Now()
		err := locks.Do(ctx, "key", nothing, redislock.WithWait(wait))
		if took := time.Since(start); took > 2*time.Second {
			t.Error("the deadline passed, but the caller waited for ", took)
		}
		return err
	}
	text := regexp.MustCompile(`^locking \["key"\]: the server grants no locks for another \d+ ms, ` +
		`because after a restart or failover it may not know all locks$`)
	for _, wait := range []time.Duration{0, 100 * time.Millisecond} {
		err := acquire(t.Context(), wait)
		if !errors.Is(err, redislock.ErrQuarantine) || !redis.HasErrorPrefix(err, "QUARANTINE") ||
			!text.MatchString(err.Error()) {
			t.Errorf("after a wait of %v: %v", wait, err)
		}
		if isTaken := errors.Is(err, redislock.ErrTaken); isTaken != (wait > 0) {
			t.Errorf("after a wait of %v: %v is ErrTaken: %v", wait, err, isTaken)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := acquire(ctx, time.Minute)
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, redislock.ErrQuarantine) {
		t.Error(err)
	}

	check(t, s.ConfigSet(t.Context(), "redislock.quarantine", "no").Err())
	check(t, s.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 60_000).Err())
	err = acquire(t.Context(), 100*time.Millisecond)
	if !errors.Is(err, redislock.ErrTaken) || errors.Is(err, redislock.ErrQuarantine) {
		t.Error(err)
	}
}

func TestGoroutinesThatShareAMutexExcludeEachOther(t *testing.T) {
	mutex := redislock.New(startServer(t).Client).Mutex("key")
	var group sync.WaitGroup
	counter := 0
	for range 20 {
		group.Add(1)
		go func() {
			defer group.Done()
			if _, err := mutex.Lock(t.Context()); err != nil {
				t.Error(err)
			}
			counter++ // the race detector reports concurrent access
			if err := mutex.Unlock(); err != nil {
				t.Error(err)
			}
		}()
	}
	group.Wait()
	if counter != 20 {
		t.Error(counter)
	}
}

func TestAnUnlockedMutexHasNoToken(t *testing.T) {
	mutex := redislock.New(startServer(t).Client).Mutex("key")
	if token := mutex.Token(); token != 0 {
		t.Errorf("token %d before Lock", token)
	}
	_, err := mutex.Lock(t.Context())
	check(t, err)
	if mutex.Token() == 0 {
		t.Error("no token after Lock")
	}
	check(t, mutex.Unlock())
	if token := mutex.Token(); token != 0 {
		t.Errorf("token %d after Unlock", token)
	}
}

func TestALockIsReleasedAfterAPanic(t *testing.T) {
	s := startServer(t)
	func() {
		defer func() { _ = recover() }()
		_ = redislock.New(s.Client).Do(t.Context(), "key", func(context.Context, int64) error { panic("a fault") })
	}()
	if s.Exists(t.Context(), "key").Val() != 0 {
		t.Error("the key still exists")
	}
}

func TestModes(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithWait(0))
	for _, c := range []struct {
		name    string
		option  redislock.Option
		allowed int
	}{
		{"shared", redislock.WithShared(), 5},
		{"limit", redislock.WithLimit(3), 3},
		{"cooldown", redislock.WithCooldown(time.Second), 1},
	} {
		holders := 0
		for range 5 {
			if _, err := locks.Mutex(c.name, c.option).TryLock(t.Context()); err == nil {
				holders++
			} else if !errors.Is(err, redislock.ErrTaken) {
				t.Fatal(err)
			}
		}
		if holders != c.allowed {
			t.Errorf("%s: %d holders", c.name, holders)
		}
	}
	if info := s.Do(t.Context(), "LOCK.INFO", "cooldown").String(); !strings.Contains(info, "cooldown-ms:1000") {
		t.Error(info)
	}
}

// lockTwoKeys locks two keys for longer than one lease, and checks that both keys are still locked.
func lockTwoKeys(t *testing.T, r redis.UniversalClient) {
	const ttl = time.Second
	locks := redislock.New(r)
	check(t, locks.Do(t.Context(), "{account}:a", func(ctx context.Context, token int64) error {
		time.Sleep(ttl * 3 / 2)
		for _, key := range []string{"{account}:a", "{account}:b"} {
			check(t, locks.Guard(ctx, key, token, "INCR", "{account}:count").Err())
		}
		return nil
	}, redislock.WithKeys("{account}:b"), redislock.WithTTL(ttl)))
	if r.Exists(t.Context(), "{account}:a", "{account}:b").Val() != 0 {
		t.Error("the keys still exist")
	}
}

func TestSeveralKeys(t *testing.T) {
	lockTwoKeys(t, startServer(t).Client)
}

// startCluster starts a cluster with this number of nodes. The first node owns all slots.
func startCluster(t *testing.T, count int) ([]*server, *redis.ClusterClient) {
	nodes := make([]*server, count)
	for i := range nodes {
		nodes[i] = startServer(t, "--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1")
		_, port, _ := strings.Cut(nodes[0].address, ":")
		check(t, nodes[i].Do(t.Context(), "CLUSTER", "MEET", "127.0.0.1", port).Err())
	}
	check(t, nodes[0].Do(t.Context(), "CLUSTER", "ADDSLOTSRANGE", 0, 16383).Err())
	for _, node := range nodes {
		eventually(t, "the cluster is ready", func() bool {
			return strings.Contains(node.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
		})
	}
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{nodes[0].address}})
	t.Cleanup(func() { cluster.Close() })
	return nodes, cluster
}

func TestAClusterWorksLikeOneServer(t *testing.T) {
	nodes, cluster := startCluster(t, 1)
	lockTwoKeys(t, cluster)
	handOver(t, cluster)
	handOver(t, nodes[0].Client) // This client does not know that the server is part of a cluster.
}

func TestAWaiterFollowsASlotToAnotherNode(t *testing.T) {
	nodes, cluster := startCluster(t, 2)
	slot, id := cluster.ClusterKeySlot(t.Context(), "key").Val(), nodes[1].Do(t.Context(), "CLUSTER", "MYID").Val()
	move := func(node *server) error {
		return node.Do(context.Background(), "CLUSTER", "SETSLOT", slot, "NODE", id).Err()
	}
	eventually(t, "the first node knows the second one", func() bool { return move(nodes[0]) == nil })
	// For a moment, each of the two nodes redirects the client to the other node.
	time.AfterFunc(300*time.Millisecond, func() { _ = move(nodes[1]) })
	check(t, redislock.New(cluster).Do(t.Context(), "key", nothing))
}

// handOver checks that a waiter gets the lock soon after the holder releases it.
func handOver(t *testing.T, r redis.UniversalClient) {
	t.Helper()
	holder, waiter := redislock.New(r).Mutex("key"), redislock.New(r).Mutex("key")
	_, err := holder.Lock(t.Context())
	check(t, err)
	var released atomic.Int64
	time.AfterFunc(1200*time.Millisecond, func() {
		released.Store(time.Now().UnixNano())
		check(t, holder.Unlock())
	})
	_, err = waiter.Lock(t.Context())
	check(t, err)
	if took := time.Since(time.Unix(0, released.Load())); took > 300*time.Millisecond {
		t.Errorf("the waiter got the lock %v after its release", took)
	}
	check(t, waiter.Unlock())
}

func TestAWaiterHearsOfTheGrant(t *testing.T) {
	handOver(t, startServer(t).Client)
}

// After a failover, the pub/sub connection of a client may still lead to the old master.
func TestAClientThatMissesAGrantConnectsAgain(t *testing.T) {
	s, old := startServer(t), startServer(t)
	var connections atomic.Int64
	client := redis.NewClient(&redis.Options{Dialer: func(context.Context, string, string) (net.Conn, error) {
		if connections.Add(1) == 2 { // The first one sends commands.
			return net.Dial("tcp", old.address)
		}
		return net.Dial("tcp", s.address)
	}})
	defer client.Close()
	locks := redislock.New(client)
	var took time.Duration
	for range 2 {
		check(t, s.Do(t.Context(), "LOCK.ACQUIRE", "key", "somebody", 60_000).Err())
		released := make(chan time.Time, 1)
		time.AfterFunc(1300*time.Millisecond, func() {
			released <- time.Now()
			s.Do(t.Context(), "LOCK.RELEASE", "key", "somebody")
		})
		check(t, locks.Do(t.Context(), "key", func(context.Context, int64) error {
			took = time.Since(<-released)
			return nil
		}))
	}
	if took > 300*time.Millisecond {
		t.Errorf("the waiter got the lock %v after its release", took)
	}
}

func TestAWaiterMayNotUseChannels(t *testing.T) {
	s := startServer(t)
	check(t, s.Do(t.Context(), "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "resetchannels").Err())
	app := redis.NewClient(&redis.Options{Addr: s.address, Username: "app", Password: "secret"})
	defer app.Close()
	handOver(t, app)
}

type database struct{ driver.RowsAffected }

func (d database) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	return d.RowsAffected, nil
}

func TestAFencedUpdateThatChangesNoRowHasLostTheLock(t *testing.T) {
	check(t, redislock.ExecFenced(t.Context(), database{1}, "UPDATE ..."))
	if err := redislock.ExecFenced(t.Context(), database{0}, "UPDATE ..."); !errors.Is(err, redislock.ErrLost) {
		t.Error(err)
	}
}

func TestAStaleTokenCannotWrite(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client)
	err := locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
		check(t, s.Del(ctx, "key").Err())
		return locks.Guard(ctx, "key", token, "SET", "data", "late").Err()
	})
	if !errors.Is(err, redislock.ErrLost) || s.Exists(t.Context(), "data").Val() != 0 {
		t.Error(err)
	}
}

func TestAWriteAfterTheLossFailsWithErrLost(t *testing.T) {
	s := startServer(t)
	locks := redislock.New(s.Client, redislock.WithTTL(time.Second))
	_ = locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
		check(t, s.Del(ctx, "key").Err())
		<-ctx.Done()
		if err := locks.Guard(ctx, "key", token, "SET", "data", "late").Err(); !errors.Is(err, redislock.ErrLost) {
			t.Error(err)
		}
		return nil
	})
}

func TestACooldownFollowsALeaseThatExpired(t *testing.T) {
	s := startServer(t)
	proxy := startProxy(t, s.address)
	locks := redislock.New(redis.NewClient(&redis.Options{Addr: proxy.address}), redislock.WithTTL(time.Second))
	err := locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		proxy.network.Lock()
		defer proxy.network.Unlock()
		<-ctx.Done()
		eventually(t, "the lease expires", func() bool {
			return s.Do(t.Context(), "LOCK.FENCE", "key").Err() == redis.Nil
		})
		return nil
	}, redislock.WithCooldown(time.Minute))
	if !errors.Is(err, redislock.ErrLost) || s.Exists(t.Context(), "key").Val() != 1 {
		t.Error("the cooldown has ended: ", err)
	}
}

func TestALossIsReportedEvenIfTheFirstReleaseIsRefused(t *testing.T) {
	server := startServer(t)
	err := redislock.New(server.Client).Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		check(t, server.Del(ctx, "key").Err())
		check(t, server.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
		time.AfterFunc(100*time.Millisecond, func() {
			_ = server.ConfigSet(context.Background(), "min-replicas-to-write", "0")
		})
		return nil
	})
	if !errors.Is(err, redislock.ErrLost) {
		t.Errorf("the lock was lost, but Do returned %v", err)
	}
}

func TestWorkDoesNotBeginAfterTheLeaseHasExpired(t *testing.T) {
	server := startServer(t)
	proxy := startProxy(t, server.address)
	client := redis.NewClient(&redis.Options{Addr: proxy.address})
	check(t, client.Ping(t.Context()).Err())
	proxy.network.Lock()
	time.AfterFunc(150*time.Millisecond, proxy.network.Unlock)
	locks := redislock.New(client, redislock.WithTTL(100*time.Millisecond), redislock.WithWait(0))
	_ = locks.Do(t.Context(), "key", func(ctx context.Context, _ int64) error {
		t.Error("the reply took longer than the lease")
		return nil
	})
}

func TestALowMaximumTTL(t *testing.T) {
	s := startServer(t, "--redislock.max-ttl-ms", "2000")
	check(t, redislock.New(s.Client, redislock.WithTTL(2*time.Second)).Do(t.Context(), "key", nothing))
}

// After a restart, a firewall can silently drop the packets of existing connections.
func TestAHolderSurvivesTheSilentLossOfAllConnections(t *testing.T) {
	t.Parallel()
	proxy := startProxy(t, startServer(t).address)
	client := redis.NewClient(&redis.Options{Addr: proxy.address})
	defer client.Close()
	var group sync.WaitGroup
	for range 10 { // Ten commands at a time need ten connections.
		group.Add(1)
		go func() {
			defer group.Done()
			client.BLPop(t.Context(), time.Second, "nothing")
		}()
	}
	group.Wait()
	work, err := redislock.New(client, redislock.WithTTL(10*time.Second)).Mutex("key").Lock(t.Context())
	check(t, err)
	proxy.frozen.Store(proxy.accepted.Load())
	select {
	case <-work.Done():
		t.Error(context.Cause(work))
	case <-time.After(13 * time.Second):
	}
}
