package redislock

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// maxLines is how many lines a Client may have, over all masters.
	maxLines = 8
	// linePause is how long no line is opened after one could not be opened.
	linePause = 10 * time.Second
)

// line is one connection that carries only blocked requests.
type line struct {
	lines  *lines
	pool   *redis.Client
	life   context.Context // ends when the line is outdated, has failed, or is silent
	hangUp context.CancelFunc
}

// lines has the lines of one subscription. They end with it, because whatever outdates it also outdates them.
type lines struct {
	master *master
	life   context.Context // that of the subscription
	idle   chan *line

	adding      sync.Mutex // lets one line at a time be opened, and guards the fields below
	unproven    *line      // is open, but has not shown yet where it leads; or nil
	pausedUntil instant
}

func newLines(life context.Context, m *master) *lines {
	return &lines{master: m, life: life, idle: make(chan *line, maxLines)}
}

// offer returns a channel that has a line now, or may get one later. It does not wait for a connection.
func (ls *lines) offer(waiter *request) <-chan *line {
	if len(ls.idle) == 0 && ls.adding.TryLock() {
		go func() {
			defer ls.adding.Unlock()
			ls.add(waiter)
		}()
	}
	return ls.idle
}

// add tries to add an idle line. If the waiter has left before the line is open, a later waiter proves the line.
func (ls *lines) add(waiter *request) {
	if ls.unproven == nil && now() >= ls.pausedUntil {
		ls.unproven = ls.newLine()
	}
	l := ls.unproven
	if l == nil {
		return
	}
	switch isProven, err := l.finds(waiter); {
	case err != nil:
		l.hangUp()
		ls.unproven = nil
		ls.pausedUntil = now().add(linePause)
	case isProven:
		ls.unproven = nil
		ls.idle <- l
	}
}

// newLine returns a line that connects at its first command, or nil if the Client has all its lines.
func (ls *lines) newLine() *line {
	slots := ls.master.router.lineSlots
	select {
	case slots <- struct{}{}:
	default:
		return nil
	}
	options := poolOptions(ls.master.client)
	options.Dialer = dialOnce(options.Dialer)
	l := &line{lines: ls, pool: redis.NewClient(options)}
	l.life, l.hangUp = context.WithCancel(ls.life)
	context.AfterFunc(l.life, func() {
		_ = l.pool.Close()
		<-slots
	})
	return l
}

// dialOnce keeps go-redis from replacing a connection. A waiter would wait for the new one, which may lead to another
// server. The replacement is a closed connection, because go-redis would log an error of the Dialer.
func dialOnce(dial redis.DialHook) redis.DialHook {
	var dialed atomic.Bool
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if !dialed.Swap(true) {
			return dial(ctx, network, address)
		}
		conn, _ := net.Pipe()
		return conn, conn.Close()
	}
}

// finds reports whether the line leads to a master that knows the waiter's random owner.
func (l *line) finds(waiter *request) (found bool, err error) {
	info := redis.NewCmd(waiter.trace, "LOCK.INFO", waiter.keys[0], "OWNER", waiter.owner.name)
	send := func(ctx context.Context, cmd redis.Cmder) error { // A hook could also get a reply from elsewhere.
		err := l.pool.Process(ctx, cmd)
		found = roleIn(info.Val()) == "master" && strings.Contains(fmt.Sprint(info.Val()), waiter.owner.name)
		return err
	}
	err = withHooks(l.lines.master.client, send)(waiter.trace, once{info})
	return found, err
}

// roleIn returns the first field of a reply to LOCK.INFO, in RESP3 or RESP2.
func roleIn(info any) any {
	if fields, ok := info.(map[any]any); ok {
		return fields["role"]
	}
	if words, ok := info.([]any); ok && len(words) > 1 {
		return words[1]
	}
	return nil
}

// use calls send, which gets the way through the user's hooks and the line. The line is then idle again, or closed.
func (l *line) use(limit time.Duration, send func(via redis.ProcessHook) reply) reply {
	silence := time.AfterFunc(limit, l.hangUp)
	answer := send(withHooks(l.lines.master.client, l.pool.Process))
	switch isSilent := !silence.Stop(); {
	case isSilent || l.life.Err() != nil: // A grant may be that of a replaced master.
		answer.err = errSilent
	case answer.err == nil || isRefusal(answer.err) && !doubtsMaster(answer.err):
		l.lines.idle <- l
		return answer
	}
	l.hangUp()
	l.lines.dropIdle()
	return answer
}

// dropIdle closes the idle lines after one line has failed. Each of them could delay another hand-over.
func (ls *lines) dropIdle() {
	for {
		select {
		case l := <-ls.idle:
			l.hangUp()
		default:
			return
		}
	}
}
