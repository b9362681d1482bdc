package redislock

import (
	"context"
	"slices"
	"time"
)

// kind says what a command does. Only commands of one kind travel together, so no kind waits behind another.
type kind int

const (
	extension     kind = iota
	longExtension      // The reply to a lease above maxShortLease waits for the replicas.
	release            // also the LOCK.EXTEND that ends a hold with WithAtLeast
	withdrawal         // the release of a caller that gives up
	guardedWrite       // also a commit
	guardedRead
	acquisition
	kinds // the number of kinds
)

// maxShortLease is the longest lease that a server without confirmed grants gives without its replicas.
const maxShortLease = 30 * time.Second

// isUrgent reports whether a hold depends on this kind. It then goes first if connections are scarce.
func (k kind) isUrgent() bool { return k <= release }

// keepsLock reports whether this kind gets or extends a hold.
func (k kind) keepsLock() bool { return k == acquisition || k == extension || k == longExtension }

func (k kind) isGuarded() bool { return k == guardedWrite || k == guardedRead }

// isRepeated reports whether a journey sends a copy after silence. An extender makes its own further tries.
func (k kind) isRepeated() bool { return k == release || k == withdrawal || k == acquisition }

// parcel is one copy of an exchange's commands, from the queue of a link until their replies.
type parcel struct {
	exchange *exchange
	commands [][]any
	events   chan<- event
	link     *link
	end      event // says that the parcel is over
	isAsked  bool  // ASKING must go ahead

	// The mutex of the link guards these fields. They no longer change once the parcel is over.
	isOver         bool
	reportsSilence bool
	dueAt          instant // when to report isOverdue, or never
	lane           *lane   // nil while the parcel is not sent
	position       int     // that of its first command in the batch
	postedAt       instant
	sentAt         instant
	movedAtSend    instant  // the field moved of its line
	results        []result // one for each command, or only one for a failure of all
}

// board assigns the parcel to a lane that is about to write it. The caller has the mutex.
func (p *parcel) board(l *lane, at instant) {
	p.lane, p.sentAt, p.movedAtSend = l, at, p.line().moved
	if p.isAsked {
		l.add([]any{"ASKING"})
	}
	p.position = len(l.cmds)
	for _, words := range p.commands {
		if length := p.exchange.length; length != nil { // The time in the queue must not lengthen the lease.
			words = slices.Clone(words)
			words[lengthPosition(words)] = length()
		}
		l.add(words)
	}
}

func (p *parcel) line() *line { return &p.link.lines[p.exchange.kind] }

// finish tells the journey that the parcel is over, unless it knows that. The caller has the mutex.
func (p *parcel) finish(results []result) {
	if !p.isOver {
		p.isOver, p.results = true, results
		p.link.parcels--
		p.events <- p.end
	}
}

func (p *parcel) fail(err error) {
	if !p.isOver {
		p.finish([]result{{err: err}})
	}
}

// watch reports that the parcel is overdue, and returns when to look again. The caller has the mutex.
func (p *parcel) watch(at instant) instant {
	if p.isOver {
		return never
	}
	if at >= p.dueAt {
		p.dueAt = never
		p.events <- isOverdue
	}
	return p.dueAt
}

// withdraw makes sure that an unsent parcel stays so.
func (p *parcel) withdraw() (isSent bool) {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	p.fail(context.Canceled)
	return p.lane != nil
}

// withdrawIfUnsent leaves a parcel alone that is sent.
func (p *parcel) withdrawIfUnsent() (isWithdrawn bool) {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	if p.lane == nil {
		p.fail(context.Canceled)
	}
	return p.lane == nil
}

// progress returns when the server last answered a command that the parcel was waiting for, or 0. It also reports
// whether any command of its kind has got a good reply since it was posted. It accepts nil.
func (p *parcel) progress() (moved instant, hasReplied bool) {
	if p == nil {
		return 0, false
	}
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	moved = p.line().moved
	hasReplied = moved > p.postedAt
	if p.lane != nil { // Later commands say nothing about its own connection.
		moved = p.movedAtSend
	}
	if moved <= p.postedAt {
		moved = 0
	}
	return moved, hasReplied
}
