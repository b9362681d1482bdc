package redislock

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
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

func (k kind) isGuarded() bool { return k == guardedWrite || k == guardedRead }

// isRepeated reports whether an exchange sends a copy after silence. An extender makes its own further tries.
func (k kind) isRepeated() bool { return k == release || k == withdrawal || k == acquisition }

// parcel is one copy of an exchange's commands, from the queue of a link until their replies.
type parcel struct {
	exchange *exchange
	cmds     []redis.Cmder // belong to the lane until the parcel is answered
	isAsked  bool          // ASKING is the first of cmds
	news     chan<- *parcel
	link     *link

	// The mutex of the link guards these fields. They no longer change once the parcel is over.
	reportsSilence bool  // the exchange wants to get nil as news, once
	lane           *lane // nil while the parcel is not sent
	postedAt       instant
	sentAt         instant
	movedAtSend    instant // the field moved of its line
	isOver         bool
	err            error // why the replies do not count, or nil
}

func newParcel(x *exchange, commands [][]any, isAsked bool, news chan<- *parcel) *parcel {
	p := &parcel{exchange: x, isAsked: isAsked, news: news, cmds: make([]redis.Cmder, 0, len(commands))}
	if isAsked {
		p.cmds = append(p.cmds, redis.NewCmd(context.Background(), "ASKING"))
	}
	for _, words := range commands {
		if x.length != nil { // Each copy gets a length of its own.
			words = append([]any(nil), words...)
		}
		p.cmds = append(p.cmds, redis.NewCmd(context.Background(), words...))
	}
	return p
}

// own returns the commands of the exchange.
func (p *parcel) own() []redis.Cmder {
	if p.isAsked {
		return p.cmds[1:]
	}
	return p.cmds
}

// results may be called after the parcel has arrived as news.
func (p *parcel) results() []result {
	results := make([]result, len(p.own()))
	for index, cmd := range p.own() {
		if results[index].err = p.err; p.err == nil {
			results[index].value, results[index].err = cmd.(*redis.Cmd).Result()
		}
	}
	return results
}

// board assigns the parcel to a lane that is about to write it. The caller has the mutex.
func (p *parcel) board(l *lane, at instant) {
	p.lane, p.sentAt, p.movedAtSend = l, at, p.line().moved
	if length := p.exchange.length; length != nil { // The time in the queue must not lengthen the lease.
		words := p.own()[0].Args()
		words[lengthPosition(words)] = length()
	}
}

func (p *parcel) line() *line { return &p.link.lines[p.exchange.kind] }

// finish tells the exchange that the parcel is over, unless it knows that. The caller has the mutex.
func (p *parcel) finish(err error) {
	if !p.isOver {
		p.isOver, p.err = true, err
		p.link.parcels--
		p.news <- p
	}
}

// withdraw makes sure that an unsent parcel stays so.
func (p *parcel) withdraw() (isSent bool) {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	p.finish(context.Canceled)
	return p.lane != nil
}

// withdrawIfUnsent leaves a parcel alone that is sent.
func (p *parcel) withdrawIfUnsent() (isWithdrawn bool) {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	if p.lane == nil {
		p.finish(context.Canceled)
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
		if heardAt := p.lane.heardAt(); heardAt > p.sentAt && !p.isOver {
			moved, hasReplied = heardAt, true
		}
	}
	if moved <= p.postedAt {
		moved = 0
	}
	return moved, hasReplied
}
