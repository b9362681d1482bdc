package redislock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// maxAlone is how many commands may be under way before they travel together. So few need not wait for each other.
	maxAlone = 8
	// crowdTime is how long they still do so afterwards.
	crowdTime = 10 * time.Millisecond
	// maxBatch is how many commands travel together at most.
	maxBatch = 128
	// maxBatchTime is how long the replies of a batch should take at most, from the first to the last.
	maxBatchTime = 50 * time.Millisecond
	// fewLanes is how many lanes a kind may use at a time if its commands travel together well.
	fewLanes = 8
	// manyLanes replaces fewLanes if each reply holds up the next one, as with confirmed grants.
	manyLanes = 32
	// maxLanes is the limit of a kind that includes its silent lanes.
	maxLanes = 64
	// maxOpenings is how many lanes may open at a time, except the silent ones.
	maxOpenings = 4
	// openingBurst is how many lanes may open in quick succession. After that, one may open in each backOff, or
	// more often for the extensions of short leases.
	openingBurst = 40
)

// link has the package's connections for commands to one master, and the parcels that wait for them.
//
// A connection is a [lane]. A free lane takes the parcels of one kind that are waiting, and lets go-redis send them as
// one pipeline. Until then, a parcel can be withdrawn. So the package knows which commands were never sent, and the
// time in a queue is no part of a lease. link_silence.go deals with lanes that do not reply.
type link struct {
	router         *router
	options        *redis.Options    // for the client of each lane
	hooks          redis.ProcessHook // takes an errand through the user's hooks
	parent         *parent           // nil unless the user owns the client
	obeysDeadlines bool              // the user's client has ContextTimeoutEnabled
	life           context.Context   // ends the lanes, a moment after the master has been replaced
	end            context.CancelFunc

	mu        sync.Mutex // also guards the fields of each line, lane and parcel
	lines     [kinds]line
	parcels   int // those that are not over
	lanes     []*lane
	idle      []*lane // The latest is last.
	called    int     // how many lanes are about to look at the queues
	paidUntil instant // Each opening moves this on by backOff.
	openedAt  instant // when the last opening began
	heardAt   instant // when a lane last got its replies
	postedAt  instant // when the last parcel was posted
	crowdedAt instant // when more than maxAlone parcels were last under way
	isRetired bool
	// The oldest batch goes next, because an urgent one has just lost its lane. Otherwise, urgent batches that keep
	// failing would use up all openings.
	isTurnOfOldest bool

	watchdog *time.Timer
	watchAt  instant // when the watchdog fires, or never
}

// line has the parcels of one kind.
type line struct {
	queue      []*parcel // can still have parcels that are over
	batchSize  int
	lanes      int     // those that carry this kind
	silent     int     // those of them that are silent
	answeredAt instant // when the last replies arrived
	moved      instant // the same for good replies
	outageEnd  instant // until when its replies are no progress, because the master lacks replicas
}

// newLink returns a link that connects as the client does.
func newLink(ro *router, client *redis.Client) *link {
	k := &link{router: ro, options: ownOptions(client), hooks: hooksOf(client), watchAt: never}
	k.obeysDeadlines = client.Options().ContextTimeoutEnabled
	k.options.ReadTimeout, k.options.WriteTimeout = noDeadlines, noDeadlines // The watchdog judges silence.
	k.life, k.end = context.WithCancel(context.Background())
	k.paidUntil = ro.now().add(-openingBurst * backOff)
	for kind := range kinds {
		k.lines[kind].batchSize = 1
	}
	return k
}

// post queues a parcel.
func (k *link) post(p *parcel) {
	at := k.router.now()
	k.mu.Lock()
	defer k.mu.Unlock()
	p.link, p.postedAt = k, at
	if k.parcels++; k.parcels > maxAlone {
		k.crowdedAt = at
	}
	k.postedAt = at
	if k.isRetired {
		p.fail(errReplaced)
		return
	}
	p.line().queue = append(p.line().queue, p)
	k.watchBy(p.dueAt, at)
	k.dispatch(at)
}

// next returns the line that a free lane should serve, or nil. The caller has the mutex, as in all methods below that
// do not take it.
func (k *link) next() (chosen *line) {
	for kind := range kinds {
		line := &k.lines[kind]
		switch {
		case !line.isReady():
		case kind.isUrgent() && !k.isTurnOfOldest:
			return line
		case chosen == nil || line.queue[0].postedAt < chosen.queue[0].postedAt:
			chosen = line
		}
	}
	return chosen
}

// isReady reports whether the line has a parcel, and may use another lane.
func (n *line) isReady() bool {
	for len(n.queue) > 0 && n.queue[0].isOver {
		n.queue[0] = nil
		n.queue = n.queue[1:]
	}
	return len(n.queue) > 0 && n.room() > 0
}

// room returns how many more lanes the line may use.
func (n *line) room() int {
	width := fewLanes
	if n.batchSize < maxAlone {
		width = manyLanes
	}
	return min(width-(n.lanes-n.silent), maxLanes-n.lanes)
}

// batchSize returns how many parcels of the line a lane takes now.
func (k *link) batchSize(n *line) int {
	if isScarce := len(k.lanes) == 1 && k.paidUntil > k.openedAt; isScarce { // The next lane would come late.
		return max(n.batchSize, maxAlone)
	}
	if !k.hasCrowd() {
		return 1
	}
	return n.batchSize
}

// hasCrowd reports whether commands should travel together. The callers of a batch have no parcels just after it.
func (k *link) hasCrowd() bool {
	return k.parcels > maxAlone || k.postedAt < k.crowdedAt.add(crowdTime)
}

// resize chooses the next batch size from the times of the last batch. If the server withholds each reply, or is slow,
// a large batch would use up the leases of its last commands. More lanes then serve better.
func (n *line) resize(size int, untilFirstReply, untilLastReply time.Duration) {
	allowed, spread := min(untilFirstReply/2, maxBatchTime), untilLastReply-untilFirstReply
	switch {
	case size > 1 && spread > allowed:
		n.batchSize = 1 + int(time.Duration(size-1)*allowed/spread)
	case size >= n.batchSize:
		n.batchSize = min(2*size, maxBatch)
	}
}

// dispatch calls an idle lane, or opens lanes, if parcels are ready. A called lane dispatches again.
func (k *link) dispatch(at instant) {
	if k.called > 0 || k.parcels == 0 {
		return
	}
	isReady := k.next() != nil
	if last := len(k.idle) - 1; isReady && last >= 0 {
		k.called++
		k.wake(k.idle[last], work)
		return
	}
	if isReady {
		k.open(at)
	}
	k.watchBy(at.add(poll), at)
}

// wake takes a lane out of its rest.
func (k *link) wake(l *lane, order order) {
	index := slices.Index(k.idle, l)
	k.idle = slices.Delete(k.idle, index, index+1)
	l.orders <- order
}

// open begins the lanes that the queues need, as far as the pace allows. A lane that gets free earlier goes first.
func (k *link) open(at instant) {
	needed := 0
	patience := maxSilence
	for kind := range kinds {
		if line := &k.lines[kind]; line.isReady() {
			size := k.batchSize(line)
			needed += min((len(line.queue)+size-1)/size, line.room())
			patience = min(patience, line.queue[0].exchange.patience)
		}
	}
	needed = min(needed, maxOpenings)
	for _, l := range k.lanes {
		if !l.isOpen && !l.isSilent {
			needed--
		}
	}
	for ; needed > 0 && (k.paidUntil <= at || k.openedAt.add(patience/4) <= at); needed-- {
		k.paidUntil = min(max(k.paidUntil, at.add(-openingBurst*backOff)), at).add(backOff)
		k.openedAt = at
		l := newLane(k, at, k.router.patienceOfOpening(patience))
		k.lanes = append(k.lanes, l)
		go l.run()
	}
}

// remove forgets a lane that has ended. err says why it could not be opened, or is nil.
func (k *link) remove(l *lane, err error) {
	k.lanes = slices.DeleteFunc(k.lanes, func(other *lane) bool { return other == l })
	if err != nil {
		go k.router.lookForMasters()
		if k.router.fastestOpening.Load() == 0 { // A wrong address should fail all callers soon.
			k.paidUntil = k.paidUntil.add(-backOff)
		}
		// If another lane works, the server may only be at maxclients.
		if !slices.ContainsFunc(k.lanes, func(other *lane) bool { return other.isOpen && !other.isSilent }) {
			k.failQueued(err)
		}
	}
	k.dispatch(k.router.now())
}

// failQueued ends the parcels that are not sent.
func (k *link) failQueued(err error) {
	for kind := range kinds {
		for _, p := range k.lines[kind].queue {
			p.fail(err)
		}
		k.lines[kind].queue = nil
	}
}

// outdate ends the lanes that were made before the given time, each after its last reply.
func (k *link) outdate(madeBefore instant) {
	for _, l := range k.lanes {
		if l.made < madeBefore {
			l.isOutdated = true
			if slices.Contains(k.idle, l) {
				k.wake(l, leave)
			}
		}
	}
}

// renew makes all later commands use new lanes.
func (k *link) renew() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.outdate(never)
	for _, l := range k.lanes {
		if !l.isAwaited() && (l.isOpen || k.parcels == 0) {
			l.hangUp()
		}
	}
}

// retire leaves a replaced master. It gets lastReplyTime to refuse the writes that it has.
func (k *link) retire() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isRetired = true
	k.failQueued(errReplaced)
	k.outdate(never)
	for _, l := range k.lanes {
		for _, p := range l.batch {
			if p.exchange.kind != guardedWrite {
				p.fail(errReplaced)
			}
		}
		if !l.isAwaited() {
			l.hangUp()
		}
	}
	last, cancel := context.WithTimeout(k.router.open, lastReplyTime)
	context.AfterFunc(last, func() {
		cancel()
		if k.router.open.Err() == nil { // After a stop of the process, the lanes have not read what has arrived.
			time.Sleep(poll)
		}
		k.end()
	})
}

// isUnused takes the mutex, and reports whether the link has had no lane for a long time.
func (k *link) isUnused(at instant) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.lanes) == 0 && k.parcels == 0 && at > max(k.paidUntil, k.openedAt).add(unusedAfter)
}
