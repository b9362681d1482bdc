package redislock

import (
	"slices"
	"sort"
	"sync"
	"time"
)

// maxFailures is how many commands of a queue may fail in a row before it pauses after each one.
const maxFailures = 8

// queueKind says who waits in a queue. Each master has one queue for each kind of command, so no kind starves another.
type queueKind int

const (
	ofCallers    queueKind = iota // those of one list of keys
	ofNewcomers                   // callers that pass that queue, because short waits would run out soon after it
	ofRequests                    // LOCK.ACQUIRE
	ofReleases                    // the commands that end a hold or a wait
	ofGuards                      // LOCK.GUARD and LOCK.COMMIT
	ofExtensions                  // LOCK.EXTEND
	ofRepeats                     // requests and releases that a timer repeats, before they join their own queues
)

type queueName struct {
	kind    queueKind
	subject string // the keys, or the address of the master
	class   int    // groups callers by width, and extensions by timeout, so that long leases do not delay short ones
}

// queues keep a crowd out of the pools of go-redis. There, it would delay the program's own commands, the wait for a
// connection would look like silence, and it would count as part of each lease.
type queues struct {
	mu     sync.Mutex           // also guards the fields of each queue and turn
	byName map[queueName]*queue // has no empty queue
}

// queue lets a limited number of turns run at a time.
type queue struct {
	all        *queues
	name       queueName
	width      int
	running    int
	waiting    []*turn // by rank, and then by arrival
	moved      instant // when the last good reply to one of its commands arrived
	outageEnd  instant // until when its replies are no progress, because the master lacks replicas
	lastAsked  instant // when the latest command with a good reply was sent
	failures   int     // in a row
	isPaused   bool    // a turn has just begun, despite the failures
	hasGivenUp bool    // the latest caller that had its turn has got no lock
}

type turn struct {
	queue     *queue
	rank      instant
	patience  time.Duration // how long its command may be silent
	begun     chan struct{} // is closed when the turn begins
	hasEnded  bool
	fullWidth int // the width of its queue after a good reply
	// These are the field moved of the queue, when the turn joined and when it began.
	movedAtJoin, movedAtBegin instant
}

// join returns a turn, which the caller must end.
func (qs *queues) join(name queueName, width int, rank instant, patience time.Duration) *turn {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.hasRoomForNewcomer(name) {
		name.kind = ofNewcomers
	}
	q := qs.byName[name]
	if q == nil {
		q = &queue{all: qs, name: name, width: width}
		qs.byName[name] = q
	}
	t := &turn{queue: q, rank: rank, patience: patience, begun: make(chan struct{}), movedAtJoin: q.moved}
	position := sort.Search(len(q.waiting), func(i int) bool { return q.waiting[i].rank > rank })
	q.waiting = slices.Insert(q.waiting, position, t)
	q.advance()
	return t
}

// hasRoomForNewcomer reports whether a new caller passes this queue. The caller has the mutex.
func (qs *queues) hasRoomForNewcomer(name queueName) bool {
	q := qs.byName[name]
	if q == nil || !q.hasGivenUp || q.running < q.width {
		return false
	}
	name.kind = ofNewcomers
	newcomers := qs.byName[name]
	return newcomers == nil || newcomers.running < newcomers.width
}

// advance begins the turns that have room. The caller has the mutex.
func (q *queue) advance() {
	for len(q.waiting) > 0 && q.running < q.width {
		if q.failures >= maxFailures {
			if q.isPaused {
				return
			}
			q.isPaused = true
			time.AfterFunc(q.waiting[0].patience/4, func() { q.change(func() { q.isPaused = false }) })
		}
		q.waiting[0].movedAtBegin = q.moved
		close(q.waiting[0].begun)
		q.waiting = q.waiting[1:]
		q.running++
	}
	if q.running == 0 && q.all.byName[q.name] == q {
		delete(q.all.byName, q.name)
	}
}

func (q *queue) change(f func()) {
	q.all.mu.Lock()
	defer q.all.mu.Unlock()
	f()
	q.advance()
}

// end leaves the queue, whether or not the turn has begun. It accepts nil, and a turn that has ended.
func (t *turn) end() {
	if t == nil {
		return
	}
	q := t.queue
	q.change(func() {
		if t.hasEnded {
			return
		}
		t.hasEnded = true
		select {
		case <-t.begun:
			q.running--
		default:
			position := slices.Index(q.waiting, t)
			q.waiting = slices.Delete(q.waiting, position, position+1)
		}
	})
}

// progress returns when the server last answered a command that the turn was waiting for, or 0. It also reports
// whether any command of the queue has got a good reply since the turn joined. It accepts nil.
func (t *turn) progress() (moved instant, hasReplied bool) {
	if t == nil {
		return 0, false
	}
	q := t.queue
	q.all.mu.Lock()
	defer q.all.mu.Unlock()
	moved = q.moved
	select {
	case <-t.begun: // Later commands say nothing about its own connection.
		moved = t.movedAtBegin
	default:
	}
	if moved == t.movedAtJoin {
		moved = 0
	}
	return moved, q.moved != t.movedAtJoin
}

// isOvertaken reports whether the server has answered a command of the queue that was sent after the given time.
func (t *turn) isOvertaken(after instant) bool {
	t.queue.all.mu.Lock()
	defer t.queue.all.mu.Unlock()
	return t.queue.lastAsked > after
}

// record notes a good reply to the command of the turn. The errors of an outage are no progress.
func (t *turn) record(reply lockReply) {
	q := t.queue
	if code(reply.err) == "NOREPLICAS" { // Such a master still answers the requests for taken locks.
		q.change(func() { q.outageEnd = reply.replied.add(quiet) })
	}
	isGood := reply.err == nil || isRefusal(reply.err) && !isOutage(reply.err)
	if !isGood {
		return
	}
	q.change(func() {
		if reply.replied > q.outageEnd {
			q.moved = max(q.moved, reply.replied)
		}
		q.lastAsked = max(q.lastAsked, reply.asked)
		q.width = max(q.width, t.fullWidth)
	})
}

// use calls send, and ends the turn at the reply. A silent command ends it earlier, because its connection may be dead.
func (t *turn) use(send func() lockReply) lockReply {
	if t == nil {
		return send()
	}
	silence := time.AfterFunc(t.patience, func() { t.endWith(errSilent) })
	reply := send()
	silence.Stop()
	t.record(reply)
	t.endWith(reply.err)
	return reply
}

func (t *turn) endWith(err error) {
	q := t.queue
	isAwaited := q.name.kind == ofRequests || q.name.kind == ofReleases // A caller should get a quick error quickly.
	q.change(func() {
		switch {
		case err == nil:
			q.failures = 0
		case isCancellation(err):
		case err == errSilent, isTimeout(err), isOutage(err) && !isAwaited:
			q.failures++
		default:
			q.failures = 0
		}
	})
	t.end()
}
