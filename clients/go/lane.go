package redislock

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// order says what an idle lane has to do next.
type order int

const (
	work order = iota
	check
	leave
)

// lane is one connection of a link, and the goroutine that uses it. It has a client of go-redis for itself, which logs
// in and speaks the protocol, but cannot replace the connection.
type lane struct {
	link   *link
	made   instant
	orders chan order // has a value only between the rest and its end
	life   context.Context
	hangUp context.CancelFunc
	socket *socket
	client *redis.Client // nil until the socket is connected

	// The mutex of the link guards these fields.
	isOpen     bool
	isOutdated bool
	isBusy     bool // it opens, or awaits replies
	isSilent   bool
	begunAt    instant // when it became busy
	quietFrom  instant // the same, but moved on by each stop of the process
	patience   time.Duration
	line       *line // the one whose batch it carries, or nil
	batch      []*parcel
	cmds       []redis.Cmder // those of the batch
	spareCmds  []*redis.Cmd  // Each batch uses them again.
}

func newLane(k *link, at instant, patience time.Duration) *lane {
	l := &lane{link: k, made: at, orders: make(chan order, 1), socket: &socket{now: k.router.now}}
	l.life, l.hangUp = context.WithCancel(k.life)
	l.begin(at, patience)
	return l
}

func (l *lane) heardAt() instant { return instant(l.socket.lastRead.Load()) }

// isAwaited reports whether a caller waits for a reply on this lane.
func (l *lane) isAwaited() bool {
	return slices.ContainsFunc(l.batch, func(p *parcel) bool { return !p.isOver })
}

// begin starts the time in which the lane should get a reply.
func (l *lane) begin(at instant, patience time.Duration) {
	l.isBusy, l.begunAt, l.quietFrom, l.patience = true, at, at, patience
	l.link.watchBy(at.add(patience), at)
}

// run has the mutex of the link, except while it waits. So do the methods that it calls after open.
func (l *lane) run() {
	k := l.link
	err := l.open()
	k.mu.Lock()
	defer k.mu.Unlock()
	if l.life.Err() != nil { // The link has given the lane up, so the error is no news.
		err = nil
	} else if err == nil {
		l.isOpen, l.isBusy, l.isSilent = true, false, false
		k.heardAt = l.heardAt()
		k.router.recordOpening(time.Duration(k.heardAt - l.made))
		l.serve()
	}
	l.hangUp()
	k.remove(l, err)
}

// open connects, and logs in. go-redis logs in only for a command, and no parcel must be bound to a slow login.
func (l *lane) open() error {
	options := *l.link.options
	dialing, cancel := l.life, context.CancelFunc(func() {})
	if options.DialTimeout > 0 {
		dialing, cancel = context.WithTimeout(l.life, options.DialTimeout)
	}
	defer cancel()
	conn, err := options.Dialer(dialing, options.Network, options.Addr)
	if err != nil {
		return err
	}
	l.socket.Conn = conn
	options.Dialer = dialOnce(l.socket.dial)
	l.client = redis.NewClient(&options)
	context.AfterFunc(l.life, func() {
		_ = l.socket.Close()
		_ = l.client.Close()
	})
	return l.ping()
}

// ping returns nil if the connection works. A user may have no permission for PING.
func (l *lane) ping() error {
	err := l.client.Ping(context.Background()).Err()
	if isRefusal(err) && !l.socket.isClosed.Load() && !needsAnotherConnection(err) {
		return nil
	}
	return err
}

// serve returns when the lane is of no further use.
func (l *lane) serve() {
	k := l.link
	for !l.isOutdated && l.life.Err() == nil && !l.socket.isClosed.Load() {
		if line := k.next(); line != nil {
			l.carry(line)
		} else if k.router.life.Err() != nil {
			return
		} else {
			l.rest()
		}
	}
}

// rest waits for an order.
func (l *lane) rest() {
	k := l.link
	k.idle = append(k.idle, l)
	k.watchBy(l.heardAt().add(unusedAfter), l.heardAt())
	k.mu.Unlock()
	order := <-l.orders
	k.mu.Lock()
	switch order {
	case work:
		l.letCallersJoin()
	case check:
		l.check()
	case leave:
		l.isOutdated = true
	}
}

// letCallersJoin lets the goroutines that can run post their parcels first, so that those share a write. The lane has
// counted as called.
func (l *lane) letCallersJoin() {
	k := l.link
	if k.hasCrowd() {
		k.mu.Unlock()
		runtime.Gosched()
		k.mu.Lock()
	}
	k.called--
}

// check counts as silent from the start, so no parcel waits for it.
func (l *lane) check() {
	k := l.link
	l.begin(k.router.now(), maxSilence)
	l.isSilent = true
	k.mu.Unlock()
	err := l.ping()
	k.mu.Lock()
	l.isBusy, l.isSilent = false, false
	l.isOutdated = l.isOutdated || err != nil
}

// carry sends one batch, and hands out its replies.
func (l *lane) carry(line *line) {
	k := l.link
	at := k.router.now()
	l.load(line, at)
	k.dispatch(at)

	k.mu.Unlock()
	l.socket.beginBatch()
	if len(l.cmds) == 1 {
		_ = l.client.Process(context.Background(), l.cmds[0]) // The command keeps its error.
	} else {
		pipeline := l.client.Pipeline()
		_ = pipeline.BatchProcess(context.Background(), l.cmds...)
		_, _ = pipeline.Exec(context.Background())
	}
	k.mu.Lock()

	// go-redis also writes by itself, when it logs in again with new credentials.
	if l.socket.hasWritten.Load() && !errors.Is(l.cmds[0].Err(), errNoReplacement) {
		l.handOut()
	} else { // go-redis has found the connection closed.
		l.putBack()
	}
	if l.socket.isClosed.Load() || l.isOutdated {
		k.isTurnOfOldest = l.batch[0].exchange.kind.isUrgent()
	}
	isCrowd := len(l.batch) > 1
	l.unload()
	if isCrowd { // These callers post their next parcels soon.
		k.called++
		l.letCallersJoin()
	}
}

// load takes a batch from the queue. From now on, its parcels count as sent.
func (l *lane) load(line *line, at instant) {
	patience := maxSilence
	if at >= l.heardAt().add(idleAfter) {
		patience = maxIdleSilence
	}
	taken := 0
	for size := l.link.batchSize(line); taken < len(line.queue) && len(l.batch) < size; taken++ {
		if p := line.queue[taken]; !p.isOver {
			p.board(l, at)
			l.batch = append(l.batch, p)
			patience = min(patience, p.exchange.patience, p.exchange.timeout)
		}
	}
	if taken == len(line.queue) { // This keeps the capacity.
		line.queue = slices.Delete(line.queue, 0, taken)
	} else {
		clear(line.queue[:taken])
		line.queue = line.queue[taken:]
	}
	l.line, l.link.isTurnOfOldest = line, false
	line.lanes++
	l.begin(at, patience)
}

// add appends a command to the batch.
func (l *lane) add(words []any) {
	if len(l.spareCmds) == len(l.cmds) {
		l.spareCmds = append(l.spareCmds, new(redis.Cmd))
	}
	cmd := l.spareCmds[len(l.cmds)]
	*cmd = *redis.NewCmd(context.Background(), words...)
	l.cmds = append(l.cmds, cmd)
}

func (l *lane) unload() {
	l.line.lanes--
	if l.isSilent {
		l.line.silent--
	}
	l.line, l.isBusy, l.isSilent = nil, false, false
	l.batch = slices.Delete(l.batch, 0, len(l.batch))
	for _, cmd := range l.spareCmds[:len(l.cmds)] { // The values may be large.
		*cmd = redis.Cmd{}
	}
	l.cmds = l.cmds[:0]
}

// putBack returns a batch of which nothing was written.
func (l *lane) putBack() {
	l.isOutdated = true
	var unsent []*parcel
	for _, p := range l.batch {
		if !p.isOver {
			p.lane, p.sentAt = nil, 0
			unsent = append(unsent, p)
		}
	}
	l.line.queue = append(unsent, l.line.queue...)
	if l.link.isRetired {
		l.link.failQueued(errReplaced)
	}
}

// handOut ends the parcels of the batch, and draws the conclusions from their replies.
func (l *lane) handOut() {
	k, line, heardAt := l.link, l.line, l.heardAt()
	isBroken, isNoMaster, hasGoodReply := false, false, false
	for _, p := range l.batch {
		results := make([]result, len(p.commands))
		for index := range results {
			results[index].value, results[index].err = l.spareCmds[p.position+index].Result()
		}
		err := results[0].err
		if err == nil || err == redis.Nil {
			hasGoodReply = true
		} else if !isRefusal(err) {
			isBroken = true
		} else if !isOutage(err) {
			hasGoodReply = true
		} else if suggestsFailover(err) {
			isNoMaster = true
			if code(err) == "NOREPLICAS" { // Such a master still answers the requests for taken locks.
				line.outageEnd = heardAt.add(quiet)
			}
		}
		// The new master may lack what a replaced one has run. But a refusal lets a write try again.
		if k.isRetired && !provesNotRun(err) {
			p.fail(errReplaced)
		} else {
			p.finish(results)
		}
	}
	if hasGoodReply && heardAt > line.outageEnd { // A later reply of the batch can have shown the outage.
		line.moved = heardAt
	}
	if isBroken {
		l.isOutdated = true
		k.checkIdle(k.router.now())
		return
	}
	k.heardAt, line.answeredAt = heardAt, heardAt
	line.resize(len(l.batch), time.Duration(instant(l.socket.firstRead.Load())-l.begunAt), time.Duration(heardAt-l.begunAt))
	if isNoMaster { // The address may now lead to another server. Many replies report the same trouble.
		k.outdate(heardAt.add(-backOff))
	}
}
