package redislock

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// fakeServer puts the server of MemoryLocks behind connections that obey testing/synctest.
type fakeServer struct {
	roundTrip time.Duration
	dial      func() error               // runs before each connection, or is nil
	before    func(words []string) error // runs before each lock command, or is nil; another error than a reply hangs up

	memory *memoryServer
	mu     sync.Mutex
	dials  int
	writes [][][]string // the lock commands of each write
}

// fakeLocks returns a Client of the server, with a go-redis client that has the hooks.
func fakeLocks(t *testing.T, s *fakeServer, hooks ...redis.Hook) *Client {
	user := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: s.connect, Protocol: 2, DisableIdentity: true})
	for _, hook := range hooks {
		user.AddHook(hook)
	}
	locks := New(user, WithLogger(slog.New(slog.DiscardHandler)))
	locks.probe.Store(noProbe())
	locks.router.now = sinceStart
	locks.router.channels.refusedUntil[forListening].Store(int64(never))
	s.memory = &memoryServer{entries: map[string][]*entry{}, listeners: locks.router.listeners}
	t.Cleanup(func() {
		_ = locks.Close()
		time.Sleep(time.Hour) // The commands in the background must end.
		_ = user.Close()
	})
	return locks
}

// troubledLocks calls trouble before each lock command, with the time since the start of the test.
func troubledLocks(t *testing.T, trouble func(age time.Duration) error) *Client {
	begun := time.Now()
	return fakeLocks(t, &fakeServer{before: func([]string) error { return trouble(time.Since(begun)) }})
}

func (s *fakeServer) connect(context.Context, string, string) (net.Conn, error) {
	s.mu.Lock()
	s.dials++
	s.mu.Unlock()
	if s.dial != nil {
		if err := s.dial(); err != nil {
			return nil, err
		}
	}
	near, far := net.Pipe()
	go s.serve(far)
	return near, nil
}

func (s *fakeServer) serve(conn net.Conn) {
	defer conn.Close()
	buffer := make([]byte, 32<<10) // go-redis writes no more at a time, and no test sends more.
	for {
		count, err := conn.Read(buffer)
		if err != nil {
			return
		}
		var commands [][]string
		lines := bufio.NewScanner(strings.NewReader(string(buffer[:count])))
		for words := readCommand(lines); len(words) > 0; words = readCommand(lines) {
			commands = append(commands, words)
		}
		if !strings.HasPrefix(commands[0][0], "LOCK.") {
			_, _ = conn.Write([]byte(strings.Repeat("-NOPERM only locks\r\n", len(commands))))
			continue
		}
		s.mu.Lock()
		s.writes = append(s.writes, commands)
		s.mu.Unlock()
		time.Sleep(s.roundTrip)
		for _, words := range commands {
			reply, isConnected := s.answer(words)
			if _, err := conn.Write([]byte(reply)); err != nil || !isConnected {
				return
			}
		}
	}
}

func (s *fakeServer) answer(words []string) (reply string, isConnected bool) {
	var err error
	if s.before != nil {
		err = s.before(words)
	}
	var args []any
	for _, word := range words {
		args = append(args, word)
	}
	cmd := newLockCmd(context.Background(), args)
	if err == nil {
		err = s.memory.Process(context.Background(), cmd)
	}
	switch {
	case err == nil:
		return encodeReply(cmd.Val()), true
	case err == redis.Nil:
		return "$-1\r\n", true
	case isRefusal(err):
		return "-" + err.Error() + "\r\n", true
	}
	return "", false
}

func encodeReply(value any) string {
	switch value := value.(type) {
	case int64:
		return fmt.Sprintf(":%d\r\n", value)
	case []any:
		text := fmt.Sprintf("*%d\r\n", len(value))
		for _, item := range value {
			text += encodeReply(item)
		}
		return text
	}
	return fmt.Sprintf("+%s\r\n", value)
}

// count returns how many commands with all these words the server has got, and in how many writes.
func (s *fakeServer) count(words ...string) (commands, writes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, write := range s.writes {
		before := commands
		for _, command := range write {
			if !slices.ContainsFunc(words, func(word string) bool { return !slices.Contains(command, word) }) {
				commands++
			}
		}
		writes += min(commands-before, 1)
	}
	return commands, writes
}

// readCommand returns no words at the end of the connection.
func readCommand(lines *bufio.Scanner) (words []string) {
	lines.Scan()
	count, _ := strconv.Atoi(strings.TrimPrefix(lines.Text(), "*"))
	for range count {
		lines.Scan() // the length of the word
		lines.Scan()
		words = append(words, lines.Text())
	}
	return words
}
