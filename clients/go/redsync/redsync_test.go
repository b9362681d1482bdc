package redsync_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	upstream "github.com/go-redsync/redsync/v4"
	pools "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis-lock/redis-lock/clients/go/redsync"
	direct "github.com/redis-lock/redis-lock/clients/go/redsync/goredis"
	"github.com/redis/go-redis/v9"
)

// mutex lets a test use the Mutex of this package and the Mutex of the original redsync in the same way.
type mutex interface {
	Lock() error
	Unlock() (bool, error)
}

type server struct {
	*redis.Client
	address string
	process *os.Process
}

// startServer starts a server that loads redis-lock. The environment variables REDIS_SERVER and REDIS_LOCK_MODULE set
// the paths of the server and the module.
func startServer(t testing.TB, args ...string) *server {
	t.Helper()
	module, err := filepath.Abs(cmp.Or(os.Getenv("REDIS_LOCK_MODULE"), "../../../target/release/libredis_lock.so"))
	check(t, err)
	return startProcess(t, append([]string{"--loadmodule", module}, args...)...)
}

func startProcess(t testing.TB, args ...string) *server {
	t.Helper()
	for range 10 {
		port := fmt.Sprint(27000 + rand.IntN(2000)) // see tests/ports.txt
		command := exec.Command(cmp.Or(os.Getenv("REDIS_SERVER"), "redis-server"), "--port", port,
			"--bind", "127.0.0.1", "--save", "", "--dir", t.TempDir())
		command.Args = append(command.Args, args...)
		command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		check(t, command.Start())
		s := &server{redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + port}), "127.0.0.1:" + port, command.Process}
		t.Cleanup(func() {
			_ = s.Close()
			_ = command.Process.Kill()
			_ = command.Wait()
		})
		process := fmt.Sprintf("process_id:%d\r", command.Process.Pid)
		for range 500 {
			if strings.Contains(s.Info(t.Context(), "server").Val(), process) {
				return s
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	t.Fatal("the server does not start")
	return nil
}

// start starts the given number of servers, and returns them with a Redsync that uses all of them.
func start(t *testing.T, count int) ([]*server, *redsync.Redsync) {
	var servers []*server
	var all []pools.Pool
	for range count {
		s := startServer(t)
		servers, all = append(servers, s), append(all, goredis.NewPool(s.Client))
	}
	return servers, redsync.New(all...)
}

// patient is for tests in which all servers answer. A request is dropped after a twentieth of the lease, and a busy
// machine can exceed the 400 ms of the default lease.
var patient = redsync.WithExpiry(10 * time.Minute)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func lock(t *testing.T, m *redsync.Mutex) *redsync.Mutex {
	t.Helper()
	check(t, m.Lock())
	return m
}

func unlock(t testing.TB, m mutex) {
	t.Helper()
	if ok, err := m.Unlock(); !ok || err != nil {
		t.Fatal(ok, err)
	}
}

// The example in the README of the original redsync must also run with the import path of this package.
func TestTheDocumentedUsageRunsWithTheNewImportPath(t *testing.T) {
	t.Parallel()
	folder, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/go-redsync/redsync/v4").Output()
	check(t, err)
	readme, err := os.ReadFile(filepath.Join(string(bytes.TrimSpace(folder)), "README.md"))
	check(t, err)
	program := regexp.MustCompile("(?s)```go\n(.*?)```").FindSubmatch(readme)[1]
	for before, now := range map[string]string{
		`"github.com/go-redsync/redsync/v4"`: `"github.com/redis-lock/redis-lock/clients/go/redsync"`,
		"localhost:6379":                     startServer(t).address,
	} {
		if !bytes.Contains(program, []byte(before)) {
			t.Fatalf("the program does not contain %s", before)
		}
		program = bytes.ReplaceAll(program, []byte(before), []byte(now))
	}
	file := filepath.Join(t.TempDir(), "main.go")
	check(t, os.WriteFile(file, program, 0o600))
	if output, err := exec.Command("go", "run", file).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
}

// manyTries lasts for a minute with a delay of 2 ms.
const manyTries = 30_000

// count increments a counter 100 times, each time under a lock from newMutex, and checks that no increment is lost.
// If a mutex has a fencing token, it must be larger than the one before.
func count(t *testing.T, s *server, newMutex func(worker int) mutex) {
	var group sync.WaitGroup
	var latest atomic.Int64
	for worker := range 10 {
		group.Go(func() {
			for range 10 {
				mutex := newMutex(worker)
				if err := mutex.Lock(); err != nil {
					t.Error(err)
					return
				}
				if m, ok := mutex.(*redsync.Mutex); ok && latest.Swap(m.Token()) >= m.Token() {
					t.Errorf("token %d is not larger than the one before", m.Token())
				}
				hits, _ := s.Get(t.Context(), "hits").Int()
				s.Set(t.Context(), "hits", hits+1, 0)
				unlock(t, mutex)
			}
		})
	}
	group.Wait()
	if hits := s.Get(t.Context(), "hits").Val(); hits != "100" {
		t.Errorf("the counter is %s", hits)
	}
}

func TestOldAndNewProgramsExcludeEachOther(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	old := upstream.New(goredis.NewPool(servers[0].Client))
	count(t, servers[0], func(worker int) mutex {
		if worker%2 == 0 {
			return old.NewMutex("key", upstream.WithExpiry(10*time.Minute), upstream.WithTries(manyTries),
				upstream.WithRetryDelay(2*time.Millisecond))
		}
		sameValue := redsync.WithGenValueFunc(func() (string, error) { return "web-3", nil }) // must not share the lock
		return rs.NewMutex("key", patient, sameValue, redsync.WithTries(manyTries),
			redsync.WithRetryDelay(2*time.Millisecond))
	})
}

func TestAMissingModuleIsNamed(t *testing.T) {
	t.Parallel()
	plain := startProcess(t).Client
	for _, pool := range []pools.Pool{goredis.NewPool(plain), direct.NewPool(plain)} {
		err := redsync.New(pool).NewMutex("key").TryLock()
		if err == nil || !strings.Contains(err.Error(), "this server has not loaded redis-lock; add `loadmodule") {
			t.Error(err)
		}
	}
}

func TestALongExpiryNeedsThePoolOfThisPackageUnderSentinel(t *testing.T) {
	t.Parallel()
	master := startServer(t, "--repl-diskless-sync-delay", "0")
	startServer(t, "--replicaof", strings.Replace(master.address, ":", " ", 1))
	hellos := master.Subscribe(t.Context(), "__sentinel__:hello") // as a sentinel does
	defer hellos.Close()
	waitForReply(t, master, "redislock_counted_replicas:1", "INFO", "redislock")
	waitForReply(t, master, "sentinels", "INFO", "redislock")

	long := redsync.WithExpiry(time.Minute)
	err := redsync.New(goredis.NewPool(master.Client)).NewMutex("key", long).TryLock()
	if err == nil || !strings.Contains(err.Error(), "redsync/goredis") {
		t.Error(err)
	}
	unlock(t, lock(t, redsync.New(direct.NewPool(master.Client)).NewMutex("key", long)))
}

func TestConfirmedGrants(t *testing.T) {
	t.Parallel()
	confirm := []string{"--redislock.confirm-grants", "yes", "--repl-diskless-sync-delay", "0"}
	master := startServer(t, confirm...)
	for range 2 {
		startServer(t, append(confirm, "--replicaof", strings.Replace(master.address, ":", " ", 1))...)
	}
	rs := redsync.New(direct.NewPool(master.Client))
	m := lock(t, rs.NewMutex("key", redsync.WithTries(200))) // waits for the replicas
	for _, ask := range []func() (bool, error){m.Extend, m.Valid} {
		if ok, err := ask(); !ok || err != nil {
			t.Error(ok, err)
		}
	}
	waiter, granted := rs.NewMutex("key", patient, redsync.WithRetryDelay(time.Hour)), make(chan error)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	go func() { granted <- waiter.LockContext(ctx) }() // asks between two tries only if it knows its position
	waitFor(t, master, "waiters:1")
	unlock(t, m)
	check(t, <-granted)
	unlock(t, waiter)
	if ok, err := m.Unlock(); ok || err != redsync.ErrLockAlreadyExpired {
		t.Error(ok, err)
	}
	count(t, master, func(int) mutex { return rs.NewMutex("key", patient, redsync.WithTries(400)) })

	err := redsync.New(goredis.NewPool(master.Client)).NewMutex("key").TryLock()
	if err == nil || !strings.Contains(err.Error(), "redsync/goredis") {
		t.Error(err)
	}
}

func TestUnlockRepeatsAnUnconfirmedRelease(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	m := lock(t, redsync.New(direct.NewPool(s.Client)).NewMutex("key", patient))
	check(t, s.ConfigSet(t.Context(), "redislock.confirm-grants", "yes").Err()) // No replica will confirm the release.
	done := make(chan error, 1)
	go func() {
		_, err := m.Unlock()
		done <- err
	}()
	waitFor(t, s, "holders:0")
	host, port, _ := strings.Cut(s.address, ":")
	check(t, s.Do(t.Context(), "REPLICAOF", host, port).Err()) // The server answers the release with UNBLOCKED.
	check(t, s.ConfigSet(t.Context(), "redislock.confirm-grants", "no").Err())
	check(t, s.Do(t.Context(), "REPLICAOF", "NO", "ONE").Err())
	check(t, <-done)
}

func TestCallersKeepTheirPositionsBetweenTries(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	holder := lock(t, rs.NewMutex("key", patient))
	order := make(chan int, 5)
	var callers sync.WaitGroup
	defer callers.Wait()
	for caller := range 5 {
		callers.Go(func() {
			m := rs.NewMutex("key", redsync.WithTries(1000))
			if err := m.Lock(); err != nil {
				t.Error(err)
			}
			order <- caller
			unlock(t, m)
		})
		waitFor(t, servers[0], fmt.Sprint("waiters:", caller+1))
	}
	unlock(t, holder)
	for caller := range 5 {
		if next := <-order; next != caller {
			t.Errorf("caller %d got the lock before caller %d", next, caller)
		}
	}
}

// waitFor waits until the reply to LOCK.INFO contains the given text.
func waitFor(t *testing.T, s *server, text string) {
	t.Helper()
	waitForReply(t, s, text, "LOCK.INFO", "key")
}

func waitForReply(t *testing.T, s *server, text string, command ...any) {
	t.Helper()
	for range 4000 {
		if strings.Contains(s.Do(t.Context(), command...).String(), text) {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
	t.Fatal(command, " does not say ", text)
}

func TestACancelledWaitLeavesTheQueue(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	lock(t, rs.NewMutex("key"))
	ctx, cancel := context.WithCancel(t.Context())
	failed := make(chan error)
	go func() { failed <- rs.NewMutex("key").LockContext(ctx) }()
	waitFor(t, servers[0], "waiters:1")
	cancel()
	if err := <-failed; err != redsync.ErrFailed {
		t.Error(err)
	}
	waitFor(t, servers[0], "waiters:0")
}

func TestUnlockBarsTheOwnerOnlyIfARequestMayBeUnanswered(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	isBarred := func(m *redsync.Mutex) bool {
		defer servers[0].Del(t.Context(), "key")
		unlock(t, m)
		return servers[0].Do(t.Context(), "LOCK.ACQUIRE", "key", m.Value(), 60_000).Err() != nil
	}
	m := rs.NewMutex("key", patient)
	if isBarred(lock(t, m)) {
		t.Error("CANCEL after a reply")
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if m.TryLockContext(ended) == nil || !isBarred(lock(t, m)) {
		t.Error("no CANCEL after a request without a reply")
	}
}

func TestALeaseEndsUnlessItIsExtended(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	m := lock(t, rs.NewMutex("key", redsync.WithExpiry(6*time.Second)))
	until := m.Until()
	time.Sleep(time.Second)
	if ok, err := m.Extend(); !ok || err != nil || m.Until().Sub(until) < time.Second {
		t.Fatal(ok, err, m.Until())
	}
	if ok, err := rs.NewMutex("key", redsync.WithValue(m.Value())).Valid(); !ok || err != nil {
		t.Error(ok, err)
	}
	var taken *redsync.ErrTaken
	if err := rs.NewMutex("key").TryLock(); !errors.As(err, &taken) {
		t.Error(err)
	}
	waitFor(t, servers[0], "holders:0")
	if time.Now().Before(m.Until()) {
		t.Error("Extend has not reached the server")
	}
	if ok, _ := m.Valid(); ok {
		t.Error("the lock is valid after its lease")
	}
	if ok, err := m.Extend(); ok || err == nil {
		t.Error(ok, err)
	}
	if ok, err := m.Unlock(); ok || err != redsync.ErrLockAlreadyExpired {
		t.Error(ok, err)
	}
	later := lock(t, rs.NewMutex("key"))
	if later.Token() <= m.Token() {
		t.Errorf("token %d was granted after %d", later.Token(), m.Token())
	}
	if ok, err := m.Unlock(); ok || !errors.As(err, &taken) {
		t.Error(ok, err)
	}
	unlock(t, rs.NewMutex("key", redsync.WithValue(later.Value())))
}

func TestTheTrapsInTheGuideForMoving(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	s := servers[0]
	m := lock(t, rs.NewMutex("key", patient))
	if err := s.Get(t.Context(), "key").Err(); !redis.HasErrorPrefix(err, "WRONGTYPE") {
		t.Error(err)
	}
	other := rs.NewMutex("key", redsync.WithValue(m.Value()), redsync.WithExpiry(time.Second))
	if other.Token() != 0 {
		t.Error("a token before Extend: ", other.Token())
	}
	if ok, err := other.Extend(); !ok || err != nil || other.Token() != m.Token() {
		t.Error(ok, err, other.Token(), m.Token())
	}
	if info := s.Do(t.Context(), "LOCK.INFO", "key").String(); !regexp.MustCompile(`ttl-ms:\d{6}`).MatchString(info) {
		t.Error("Extend has shortened the lease: ", info)
	}
	s.Do(t.Context(), "LOCK.ACQUIRE", "key", "waiter", 60_000, "QUEUE", 60_000)
	unlock(t, m)
	var taken *redsync.ErrTaken
	if err := rs.NewMutex("key").TryLock(); !errors.As(err, &taken) {
		t.Error("TryLock was faster than a waiter: ", err)
	}
}

func TestANilContextWorksAsInTheOriginal(t *testing.T) {
	t.Parallel()
	_, rs := start(t, 1)
	m := rs.NewMutex("key", patient)
	check(t, m.LockContext(nil))
	for _, method := range []func(context.Context) (bool, error){m.ExtendContext, m.ValidContext, m.UnlockContext} {
		if ok, err := method(nil); !ok || err != nil {
			t.Error(ok, err)
		}
	}
}

func TestExtendCanAcquireAnExpiredLock(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 1)
	m := lock(t, rs.NewMutex("key", redsync.WithSetNXOnExtend()))
	token := m.Token()
	check(t, servers[0].Del(t.Context(), "key").Err())
	if ok, err := m.Extend(); !ok || err != nil || m.Token() <= token {
		t.Error(ok, err, m.Token(), token)
	}
	unlock(t, m)
}

// lockOnAll also waits for the slowest server, because Lock returns as soon as a majority has granted the lock.
func lockOnAll(t *testing.T, servers []*server, m *redsync.Mutex) *redsync.Mutex {
	t.Helper()
	lock(t, m)
	for _, s := range servers {
		waitFor(t, s, m.Value())
	}
	return m
}

func TestAMajorityOfTheServersIsEnough(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 3)
	lease := redsync.WithExpiry(30 * time.Second) // The package gives each server 1.5 s.
	first := lockOnAll(t, servers, rs.NewMutex("key", lease))
	// Make the fencing token on the first server much larger than on the other two servers.
	ahead := first.Token() + 600_000*4096
	check(t, servers[0].Do(t.Context(), "LOCK.EXTEND", "key", first.Value(), 8000, "RAISE", ahead).Err())
	if ok, err := first.Extend(); !ok || err != nil {
		t.Error(ok, err)
	}
	unlock(t, first)
	check(t, servers[1].process.Signal(syscall.SIGSTOP))
	second := lock(t, rs.NewMutex("key", lease))
	if second.Token() <= ahead {
		t.Errorf("token %d was granted after %d", second.Token(), ahead)
	}
	var taken *redsync.ErrTaken
	if err := rs.NewMutex("key", lease).TryLock(); !errors.As(err, &taken) || len(taken.Nodes) != 2 {
		t.Error(err)
	}
	unlock(t, second)
	// The second server was paused when the other two servers granted the latest fencing token. Even if only the third
	// server knows the latest token, the next token must be larger.
	check(t, servers[1].process.Signal(syscall.SIGCONT))
	check(t, servers[0].process.Signal(syscall.SIGSTOP))
	third := lock(t, rs.NewMutex("key", lease))
	if third.Token() <= second.Token() {
		t.Errorf("token %d was granted after %d", third.Token(), second.Token())
	}
	unlock(t, third)
	check(t, servers[2].process.Kill())
	if err := rs.NewMutex("key", lease, redsync.WithTries(2), redsync.WithFailFast(true)).Lock(); err == nil {
		t.Error("one of three servers was enough")
	}
}

func TestLockNeedsOneRequestToEachServer(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 3)
	for _, s := range servers {
		waitForClock(t, s)
		check(t, s.ConfigResetStat(t.Context()).Err())
	}
	for range 5 {
		unlock(t, lockOnAll(t, servers, rs.NewMutex("key", patient)))
	}
	for _, s := range servers {
		calls := s.Info(t.Context(), "commandstats").Val()
		if !strings.Contains(calls, "cmdstat_lock.acquire:calls=5,") || strings.Contains(calls, "cmdstat_lock.extend:") {
			t.Error(calls)
		}
	}
}

// waitForClock waits until the server grants tokens with the current time. For two seconds after its start, a server
// grants larger tokens.
func waitForClock(t testing.TB, s *server) {
	t.Helper()
	sinceStart := func() int64 { return time.Since(time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)).Milliseconds() }
	for key := range 1000 {
		token, err := s.Do(t.Context(), "LOCK.ACQUIRE", fmt.Sprint("clock-", key), "test", 1000).Int64()
		check(t, err)
		if token/(512*8) <= sinceStart() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("the tokens of the server are ahead of the clock")
}

func TestLockDoesNotWaitForADeadServer(t *testing.T) {
	t.Parallel()
	servers, _ := start(t, 3)
	var all []pools.Pool
	for _, s := range servers {
		waitForClock(t, s)
		all = append(all, goredis.NewPool(s.WithTimeout(time.Hour)))
	}
	m := redsync.New(all...).NewMutex("key", patient) // With this lease, Lock would wait for 30 seconds.
	unlock(t, lock(t, m))
	check(t, servers[1].process.Signal(syscall.SIGSTOP))
	begun := time.Now()
	ctx, cancel := context.WithCancel(t.Context())
	check(t, m.LockContext(ctx))
	if took := time.Since(begun); took > 20*time.Second {
		t.Errorf("the dead server delayed Lock by %v", took)
	}
	// The server still grants the lock when it answers again.
	cancel()
	check(t, servers[1].process.Signal(syscall.SIGCONT))
	waitFor(t, servers[1], m.Value())
}

func TestSeveralServersGrantRisingTokens(t *testing.T) {
	t.Parallel()
	servers, rs := start(t, 3)
	delay := redsync.WithRetryDelayFunc(func(int) time.Duration { return rand.N(20 * time.Millisecond) })
	count(t, servers[0], func(int) mutex { return rs.NewMutex("key", patient, delay, redsync.WithTries(manyTries)) })
}

func TestManyCallersGetALockThatIsHeldBriefly(t *testing.T) {
	_, rs := start(t, 1)
	var callers sync.WaitGroup
	for range 100 {
		callers.Go(func() {
			// The default tries last about five seconds, and a busy machine can need longer.
			mutex := rs.NewMutex("key", patient, redsync.WithTries(400))
			if err := mutex.Lock(); err != nil {
				t.Error(err)
				return
			}
			time.Sleep(time.Millisecond)
			if ok, err := mutex.Unlock(); !ok || err != nil {
				t.Error(ok, err)
			}
		})
	}
	callers.Wait()
}
