package redislock

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

const (
	// minReadTimeout keeps go-redis from closing one of the package's connections while the server only pauses.
	minReadTimeout = time.Minute
	// noDeadlines is the timeout with which go-redis sets no deadlines on its connections.
	noDeadlines = -2
)

// socket is the connection of a lane. It notices what go-redis does not tell: whether a batch was written, and whether
// its replies are arriving.
type socket struct {
	net.Conn
	now func() instant

	hasWritten atomic.Bool  // for this batch
	firstRead  atomic.Int64 // the instant for this batch, or 0
	lastRead   atomic.Int64
	isClosed   atomic.Bool
}

func (s *socket) beginBatch() {
	s.hasWritten.Store(false)
	s.firstRead.Store(0)
}

func (s *socket) Write(data []byte) (int, error) {
	s.hasWritten.Store(true)
	return s.Conn.Write(data)
}

func (s *socket) Read(data []byte) (int, error) {
	count, err := s.Conn.Read(data)
	if count > 0 {
		at := int64(s.now())
		s.firstRead.CompareAndSwap(0, at)
		s.lastRead.Store(at)
	}
	return count, err
}

func (s *socket) Close() error {
	s.isClosed.Store(true)
	return s.Conn.Close()
}

// checkedSocket shows go-redis the descriptor. Before each write, go-redis then looks whether the server has closed the
// connection. It would not do so with TLS, and a commit would be unconfirmed after each restart.
type checkedSocket struct {
	*socket
	syscall.Conn
}

// dial is a Dialer that returns the socket.
func (s *socket) dial(context.Context, string, string) (net.Conn, error) {
	inner := s.Conn
	if wrapper, ok := inner.(interface{ NetConn() net.Conn }); ok {
		inner = wrapper.NetConn()
	}
	if descriptor, ok := inner.(syscall.Conn); ok {
		return checkedSocket{s, descriptor}, nil
	}
	return s, nil
}

// ownOptions describes a client with one connection. It connects as the given client does, but shares nothing with it
// that could delay a command, and repeats nothing.
func ownOptions(client *redis.Client) *redis.Options {
	options := *client.WithTimeout(0).Options() // WithTimeout copies the options under go-redis's own mutex.
	options.ReadTimeout = max(client.Options().ReadTimeout, minReadTimeout)
	options.WriteTimeout = client.Options().WriteTimeout
	if client.Options().ReadTimeout < 0 || client.Options().WriteTimeout < 0 { // NewClient turns noDeadlines into -1.
		options.ReadTimeout, options.WriteTimeout = noDeadlines, noDeadlines
	}
	options.ContextTimeoutEnabled = false
	options.PoolSize, options.PipelinePoolSize, options.PipelineMinIdleConns = 1, -1, 0
	options.PipelineReadBufferSize, options.PipelineWriteBufferSize = 0, 0
	options.MinIdleConns, options.MaxActiveConns, options.MaxConcurrentDials = 0, 0, 0
	options.MaxRetries, options.DialerRetries = -1, 1
	options.Limiter, options.PushNotificationProcessor = nil, nil
	options.ClientSideCache, options.ClientSideCacheConfig = nil, nil
	options.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	return &options
}

// dialOnce keeps go-redis from replacing a connection, because a command would wait for the new one. The replacement is
// a dead connection, because go-redis would log an error of the Dialer.
func dialOnce(dial redis.DialHook) redis.DialHook {
	var dialed atomic.Bool
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		hasDialed := dialed.Swap(true)
		if !hasDialed {
			return dial(ctx, network, address)
		}
		conn, _ := net.Pipe()
		return deadConn{conn}, nil
	}
}

// errNoReplacement proves that go-redis has not written a command to the real connection.
var errNoReplacement = errors.New("redislock: go-redis has given up a connection")

type deadConn struct{ net.Conn }

func (deadConn) Read([]byte) (int, error)  { return 0, errNoReplacement }
func (deadConn) Write([]byte) (int, error) { return 0, errNoReplacement }
