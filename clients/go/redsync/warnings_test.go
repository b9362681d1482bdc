package redsync_test

import (
	"context"
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis-lock/redis-lock/clients/go/redsync"
	direct "github.com/redis-lock/redis-lock/clients/go/redsync/goredis"
	"github.com/redis/go-redis/v9"
)

// captureLog returns a function that counts a text in the default log. Its callers must not be parallel tests.
func captureLog(t *testing.T) func(text string) int {
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	log.SetOutput(file)
	t.Cleanup(func() {
		log.SetOutput(os.Stderr)
		_ = file.Close()
	})
	return func(text string) int {
		lines, err := os.ReadFile(file.Name())
		check(t, err)
		return strings.Count(string(lines), text)
	}
}

func TestAFailedUnlockIsLoggedOnceAndRepeated(t *testing.T) {
	logged := captureLog(t)
	servers, rs := start(t, 1)
	s := servers[0]
	m := lock(t, rs.NewMutex("key", patient))
	kept := lock(t, rs.NewMutex("kept", patient))
	check(t, s.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	for _, mutex := range []*redsync.Mutex{kept, m, m} {
		if ok, err := mutex.Unlock(); ok || err == nil {
			t.Fatal(ok, err)
		}
	}
	if ok, _ := kept.Extend(); ok {
		t.Fatal("the server has accepted a write")
	}
	check(t, s.ConfigSet(t.Context(), "min-replicas-to-write", "0").Err())
	waitFor(t, s, "holders:0")
	unlock(t, m)            // reports the success of the repeat
	time.Sleep(time.Second) // the longest pause of a repeat
	if ok, err := kept.Extend(); !ok {
		t.Error("Extend has not stopped the repeat: ", err)
	}
	if logged("a release has failed") != 2 || logged("NOREPLICAS") != 2 {
		t.Error(logged("\n"), " warnings for two locks")
	}
}

func TestOtherDataIsTakenAndIsLoggedOnce(t *testing.T) {
	logged := captureLog(t)
	servers, rs := start(t, 1)
	check(t, servers[0].RPush(t.Context(), "key", "data").Err())
	for range 2 {
		if _, ok := rs.NewMutex("key", patient).TryLock().(*redsync.ErrTaken); !ok {
			t.Error("the error is not ErrTaken")
		}
	}
	if count := logged("WRONGTYPE"); count != 1 {
		t.Error(count, " warnings")
	}
}

func TestAWaitInAQuarantineIsLogged(t *testing.T) {
	logged := captureLog(t)
	s := startServer(t, "--redislock.quarantine", "yes")
	m := redsync.New(goredis.NewPool(s.Client)).NewMutex("key", patient, redsync.WithTries(1000))
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	granted := make(chan error, 1)
	go func() { granted <- m.LockContext(ctx) }()
	for logged("QUARANTINE") == 0 {
		check(t, ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	check(t, s.ConfigSet(t.Context(), "redislock.quarantine", "no").Err())
	check(t, <-granted)
}

func TestACancelledWaitLogsItsLastError(t *testing.T) {
	logged := captureLog(t)
	servers, rs := start(t, 1)
	check(t, servers[0].ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := rs.NewMutex("key", patient, redsync.WithRetryDelayFunc(func(try int) time.Duration {
		if try == 2 {
			cancel()
		}
		return time.Duration(try-1) * time.Hour
	})).LockContext(ctx)
	if err != redsync.ErrFailed || logged("NOREPLICAS") != 1 {
		t.Error(err, logged("NOREPLICAS"))
	}
}

// multiDB has the method by which the package knows a MultiDBClient.
type multiDB struct{ *redis.Client }

func (multiDB) ActiveDatabaseID() int { return 0 }

func TestNewPoolRefusesAClientThatMovesKeys(t *testing.T) {
	s := startServer(t)
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"only": s.Options().Addr}})
	defer ring.Close()
	for _, client := range []redis.UniversalClient{ring, multiDB{s.Client}} {
		err := redsync.New(direct.NewPool(client)).NewMutex("key", patient).TryLock()
		if err == nil || !strings.Contains(err.Error(), "make a pool for each server") {
			t.Errorf("%T: %v", client, err)
		}
	}
}
