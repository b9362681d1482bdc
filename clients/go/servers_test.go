package redislock_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// server is a Redis or Valkey server that a test has started. The environment variable REDIS_SERVER sets the path of
// the server program.
type server struct {
	*redis.Client
	address string
	args    []string
	process *exec.Cmd
}

func serverProgram() string { return cmp.Or(os.Getenv("REDIS_SERVER"), "redis-server") }

// startServer starts a server that loads redis-lock. The environment variable REDIS_LOCK_MODULE sets the path of the
// module.
func startServer(t *testing.T, args ...string) *server {
	t.Helper()
	module := cmp.Or(os.Getenv("REDIS_LOCK_MODULE"), "../../target/release/libredis_lock.so")
	module, err := filepath.Abs(module)
	if err != nil {
		t.Fatal(err)
	}
	return startProcess(t, append([]string{"--save", "", "--loadmodule", module}, args...)...)
}

var (
	firstPort = rand.Int32N(2000)
	usedPorts atomic.Int32
)

// nextPort counts up, so that no test gets the port of a server that restarts. tests/ports.txt lists the range.
func nextPort() string {
	return fmt.Sprint(30600 + (firstPort+usedPorts.Add(1))%2000)
}

// startProcess starts a server with the given arguments on a free port, and stops it after the test.
func startProcess(t *testing.T, args ...string) *server {
	t.Helper()
	for range 10 {
		port := nextPort()
		s := &server{address: "127.0.0.1:" + port}
		s.args = append(args, "--port", port, "--bind", "127.0.0.1", "--dir", t.TempDir())
		s.Client = redis.NewClient(&redis.Options{Addr: s.address})
		if s.start() == nil {
			t.Cleanup(func() {
				s.Close()
				s.kill()
			})
			return s
		}
	}
	t.Fatal("the server does not start with ", args)
	return nil
}

// start starts the server process, and waits until the server answers.
func (s *server) start() error {
	s.process = exec.Command(serverProgram(), s.args...)
	s.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.process.Start(); err != nil {
		return err
	}
	for range 500 {
		info := s.Info(context.Background(), "server").Val()
		if strings.Contains(info, fmt.Sprintf("process_id:%d\r", s.process.Process.Pid)) {
			return nil
		}
		time.Sleep(20 * time.Millisecond)
	}
	s.kill()
	return fmt.Errorf("no answer from %s", s.address)
}

func (s *server) kill() {
	_ = s.process.Process.Kill()
	_ = s.process.Wait()
}

// protectsClusterBus reports whether a cluster node needs TLS, or a setting that other servers refuse. That begins with
// Redis 8.12, whose release candidates are called 8.11.
func protectsClusterBus(t *testing.T) bool {
	version, err := exec.Command(serverProgram(), "--version").Output()
	check(t, err)
	var major, minor int
	_, err = fmt.Sscanf(string(version), "Redis server v=%d.%d", &major, &minor)
	return err == nil && (major > 8 || major == 8 && minor >= 11)
}

// startNode starts a node of a cluster, without slots.
func startNode(t *testing.T) *server {
	args := []string{"--cluster-enabled", "yes", "--cluster-port", nextPort(), "--cluster-announce-ip", "127.0.0.1"}
	if protectsClusterBus(t) {
		args = append(args, "--cluster-bus-port-protected-mode", "no")
	}
	return startServer(t, args...)
}

// startCluster starts a cluster with one node.
func startCluster(t *testing.T) (*server, *redis.ClusterClient) {
	node := startNode(t)
	check(t, node.Do(t.Context(), "CLUSTER", "ADDSLOTSRANGE", 0, 16383).Err())
	eventually(t, "the cluster is ready", func() bool {
		return strings.Contains(node.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
	})
	return node, closing(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{node.address}}))
}

// startTwoMasters joins two servers with a ClusterSlots function. The first has the tag {b}, and the second {key}.
func startTwoMasters(t *testing.T, onLookup func()) (first, second *server, cluster *redis.ClusterClient) {
	first = startServer(t)
	second = startServer(t)
	slots := func(context.Context) ([]redis.ClusterSlot, error) {
		onLookup()
		return []redis.ClusterSlot{
			{Start: 0, End: 8191, Nodes: []redis.ClusterNode{{Addr: first.address}}},
			{Start: 8192, End: 16383, Nodes: []redis.ClusterNode{{Addr: second.address}}},
		}, nil
	}
	return first, second, closing(t, redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: slots}))
}

// closing closes a client after the test.
func closing[T io.Closer](t *testing.T, client T) T {
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// eventually waits until the condition is true, and fails the test after 20 seconds.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("this did not happen: ", what)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
