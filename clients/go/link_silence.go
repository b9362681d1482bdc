package redislock

import (
	"slices"
	"time"
)

// A silent connection may be opening, slow, or forgotten by a proxy. So a link keeps a silent lane, and still takes its
// replies. But the lane no longer counts as one that works, so other parcels pass it.

const (
	// maxSilence is how long a command may go without a reply before it is repeated on another connection.
	maxSilence = time.Second
	// idleAfter is the time without a reply after which a proxy may have forgotten a connection.
	idleAfter = 3 * time.Second
	// maxIdleSilence replaces maxSilence after such an idle time.
	maxIdleSilence = 250 * time.Millisecond
	// unusedAfter is the idle time after which a lane closes.
	unusedAfter = time.Minute
	// handshakeTime is how much longer a new connection may be silent. DialTimeout covers neither a proxy nor the login.
	handshakeTime = 30 * time.Second
	// maxSilentOpenings limits the lanes that hang in their opening.
	maxSilentOpenings = 12
)

// watchBy makes the watchdog fire by the given time. Most commands find that it fires early enough.
func (k *link) watchBy(due, at instant) {
	if due >= k.watchAt {
		return
	}
	k.watchAt = due
	if k.watchdog == nil {
		k.watchdog = time.AfterFunc(time.Duration(due-at), k.watch)
	} else {
		k.watchdog.Reset(time.Duration(due - at))
	}
}

// watch is the watchdog. It takes the mutex.
func (k *link) watch() {
	k.mu.Lock()
	defer k.mu.Unlock()
	at := k.router.now()
	late := time.Duration(at - min(k.watchAt, at))
	k.watchAt = never
	if late > maxIdleSilence { // The process has not run, so the lanes have not read what has arrived.
		for _, l := range k.lanes {
			l.quietFrom = min(max(l.quietFrom, l.heardAt()).add(late), at)
		}
		k.watchBy(at.add(poll), at)
		return
	}
	for _, l := range k.lanes {
		k.watchBy(l.watch(at), at)
		for _, p := range l.batch {
			k.watchBy(p.watch(at), at)
		}
	}
	k.limitSilentOpenings()
	k.watchQueues(at)
	k.dispatch(at)
	if k.parcels > 0 { // The parcels in a queue have no lane that asks for the watchdog.
		k.watchBy(at.add(maxSilence), at)
	}
}

// watch acts on the silence or the idleness of a lane, and returns when to look again.
func (l *lane) watch(at instant) instant {
	k := l.link
	if slices.Contains(k.idle, l) {
		if due := l.heardAt().add(unusedAfter); at < due {
			return due
		}
		k.wake(l, leave)
		if len(k.idle) == 0 && k.parcels == 0 {
			k.router.recordRest()
		}
		return never
	}
	if !l.isBusy {
		return at.add(poll)
	}
	since := max(l.quietFrom, l.heardAt())
	if due := since.add(l.patience); at < due && !l.isSilent {
		return due
	}
	if !l.isSilent {
		l.fallSilent()
		k.checkIdle(l.begunAt)
		go k.router.lookForMasters()
	}
	silence := time.Duration(at - since)
	for _, p := range l.batch {
		if silence >= p.exchange.timeout {
			p.fail(errTimeout)
		}
	}
	// While no connection answers, the server may only have paused. It may accept no new connection afterwards.
	isOvertaken := k.heardAt > since.add(l.patience) && silence >= maxSilence
	isHopeless := silence >= handshakeTime+max(k.options.DialTimeout, 0)
	if !l.isAwaited() && (isOvertaken || isHopeless || k.router.life.Err() != nil && k.parcels == 0) {
		l.hangUp()
	}
	return at.add(poll)
}

// fallSilent lets other lanes take over, and tells the exchanges that repeat their commands.
func (l *lane) fallSilent() {
	l.isSilent = true
	if l.line != nil {
		l.line.silent++
	}
	for _, p := range l.batch {
		if p.reportsSilence && !p.isOver {
			p.reportsSilence = false
			p.events <- firstIsSilent
		}
	}
}

// checkIdle lets the idle lanes prove that they work, unless they have replied since the given time. Whatever has hit
// one connection has probably hit the others.
func (k *link) checkIdle(since instant) {
	for _, l := range slices.Clone(k.idle) {
		if l.heardAt() <= since {
			k.wake(l, check)
		}
	}
}

// limitSilentOpenings gives up the latest ones, because the oldest are closest to the end of a slow login.
func (k *link) limitSilentOpenings() {
	count := 0
	for _, l := range k.lanes {
		if !l.isOpen && l.isSilent {
			if count++; count > maxSilentOpenings {
				l.hangUp()
			}
		}
	}
}

// watchQueues fails the parcels of a queue that does not move. Their callers may find another master.
func (k *link) watchQueues(at instant) {
	connect, read := k.router.timeouts()
	for kind := range kinds {
		line := &k.lines[kind]
		line.queue = slices.DeleteFunc(line.queue, func(p *parcel) bool {
			if at >= min(max(p.postedAt, line.answeredAt).add(max(connect, read)), p.exchange.sendBy) {
				p.fail(errTimeout)
			}
			k.watchBy(p.watch(at), at)
			return p.isOver
		})
	}
}
