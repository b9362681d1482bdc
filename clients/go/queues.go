package redislock

import (
	"slices"
	"sort"
	"sync"
	"time"
)

const (
	// maxTurns is how many extensions or repeats may be under way to one master.
	maxTurns = 32
	// maxFailures is how many commands of a queue may fail in a row before it pauses after each one.
	maxFailures = 8
)

// queueKind says who waits in a queue.
type queueKind int

const (
	ofCallers    queueKind = iota // those of one list of keys
	ofNewcomers                   // callers that pass that queue, because short waits would run out soon after it
	ofExtensions                  // LOCK.EXTEND
	ofRepeats                     // requests and releases that a timer repeats
)

type queueName struct {
	kind    queueKind
	subject string // the keys, or the address of the master
	class   int    // groups callers by width, and extensions by timeout, so that long leases do not delay short ones
}

// queues keep a crowd of waiters out of the server's queues. They also slow down the commands of timers in an outage.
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
	failures   int     // in a row
	isPaused   bool    // a turn has just begun, despite the failures
	hasGivenUp bool    // the latest caller that had its turn has got no lock
}

type turn struct {
	queue    *queue
	rank     instant
	patience time.Duration // how long its command may be silent
	begun    chan struct{} // is closed when the turn begins
	hasEnded bool
}

// alreadyBegun serves the turns that need not wait.
var alreadyBegun = make(chan struct{})

func init() { close(alreadyBegun) }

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
	t := &turn{queue: q, rank: rank, patience: patience, begun: alreadyBegun}
	if len(q.waiting) == 0 && q.running < q.width && q.failures < maxFailures {
		q.running++
		return t
	}
	t.begun = make(chan struct{})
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

// use calls send, and ends the turn at the reply. A silent command ends it earlier, because its connection may be dead.
func (t *turn) use(send func() lockReply) lockReply {
	if t == nil {
		return send()
	}
	silence := time.AfterFunc(t.patience, func() { t.endWith(errSilent) })
	reply := send()
	silence.Stop()
	t.endWith(reply.err)
	return reply
}

func (t *turn) endWith(err error) {
	q := t.queue
	q.change(func() {
		switch {
		case err == nil:
			q.failures = 0
		case isCancellation(err):
		case err == errSilent, isTimeout(err), isOutage(err):
			q.failures++
		default:
			q.failures = 0
		}
	})
	t.end()
}
