package redislock

import (
	"context"
	"net"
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
	// echoEnding ends the message with which a new line proves where it leads.
	echoEnding = "+echo"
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
	master      *master
	life        context.Context // that of the subscription
	idle        chan *line
	echoes      sync.Map // has a channel for each message that a new line awaits
	pausedUntil atomic.Int64
}

func newLines(life context.Context, m *master) *lines {
	return &lines{master: m, life: life, idle: make(chan *line, maxLines)}
}

// offer returns a channel that has a line now, or may get one later. It does not wait for a connection.
func (ls *lines) offer() <-chan *line {
	if len(ls.idle) == 0 && now() >= instant(ls.pausedUntil.Load()) {
		select {
		case ls.master.router.lineSlots <- struct{}{}:
			go ls.open()
		default:
		}
	}
	return ls.idle
}

// open adds an idle line. The caller has taken a slot for it.
func (ls *lines) open() {
	options := poolOptions(ls.master.client)
	options.Dialer = dialOnce(options.Dialer)
	l := &line{lines: ls, pool: redis.NewClient(options)}
	l.life, l.hangUp = context.WithCancel(ls.life)
	context.AfterFunc(l.life, func() {
		_ = l.pool.Close()
		<-ls.master.router.lineSlots
	})
	if l.reachesSubscription() {
		ls.idle <- l
		return
	}
	ls.pausedUntil.Store(int64(now().add(linePause)))
	l.hangUp()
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

// reachesSubscription connects the line, and reports whether a random message gets from there to the subscription.
func (l *line) reachesSubscription() bool {
	message := uniqueName("line") + echoEnding
	heard := make(chan struct{})
	l.lines.echoes.Store(message, heard)
	defer l.lines.echoes.Delete(message)
	publish := redis.NewCmd(l.life, "PUBLISH", l.lines.master.router.channels.main, message)
	if l.pool.Process(l.life, once{publish}) != nil {
		return false
	}
	select {
	case <-heard:
		return true
	case <-time.After(quiet):
	case <-l.life.Done():
	}
	return false
}

// hearEcho notes that the message of a new line has arrived.
func (ls *lines) hearEcho(message string) {
	if heard, ok := ls.echoes.LoadAndDelete(message); ok {
		close(heard.(chan struct{}))
	}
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
