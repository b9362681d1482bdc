package redislock

import (
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// errOverdue says that the caller of a release no longer waits. The journey goes on.
var errOverdue = errors.New("redislock: the release is late, and goes on in the background")

// event is what a link tells a journey.
type event uint8

const (
	firstIsOver event = iota
	copyIsOver
	firstIsSilent
	isOverdue // Each parcel can report this.
	maxEvents = 5
)

// journey brings the commands of an exchange to their master, once they have passed the hooks. It follows the
// redirections of a cluster. If the connection is silent, it posts a copy of a request or a release, and the first reply
// counts.
type journey struct {
	*exchange
	commands     [][]any
	redirections int

	// These fields belong to the present node.
	events      chan event
	first, copy *parcel // copy is nil before any silence
	underWay    int
}

// start posts the commands to a node.
func (j *journey) start(k *link, isAsked bool) {
	j.events = make(chan event, maxEvents)
	j.first, j.copy, j.underWay = j.newParcel(j.commands, isAsked, firstIsOver), nil, 1
	j.first.reportsSilence = j.kind.isRepeated()
	k.post(j.first)
}

func (j *journey) newParcel(commands [][]any, isAsked bool, end event) *parcel {
	return &parcel{exchange: j.exchange, commands: commands, isAsked: isAsked, events: j.events, end: end, dueAt: j.dueAt}
}

// finish returns at least the result of the command. Afterwards, nothing that is unsent will be sent. But after
// errOverdue, finish must be called again.
func (j *journey) finish() []result {
	cluster, isCluster := j.router.redis.(*redis.ClusterClient)
	for {
		results := j.awaitNode()
		err := results[0].err
		if err == errOverdue {
			return results
		}
		j.settle(j.first)
		j.settle(j.copy)
		if !isCluster || !isRedirection(err) || j.redirections >= cluster.Options().MaxRedirects {
			return results
		}
		j.redirections++
		j.sends--
		j.router.lookForMasters()
		reply := strings.Fields(replyText(err))
		isAsked := reply[0] == "ASK"
		if isAsked || j.hasMetSilence { // ASKING covers only one command.
			j.commands = j.commands[:1]
		}
		if err := j.context().Err(); err != nil {
			return []result{{err: err}}
		}
		j.start(j.router.linkAt(cluster, j.link, reply[len(reply)-1]), isAsked)
	}
}

// awaitNode returns the results from the present node, or the reason why the caller no longer waits.
func (j *journey) awaitNode() []result {
	for {
		next, err := j.await(j.events, j.first)
		p := j.first
		switch {
		case err != nil:
			return []result{{err: err}}
		case next == isOverdue && j.dueAt != never:
			j.dueAt = never
			return []result{{err: errOverdue}}
		case next == isOverdue:
			continue
		case next == firstIsSilent:
			j.postCopy()
			continue
		case next == copyIsOver:
			p = j.copy
		}
		j.underWay--
		if j.underWay == 0 || isAnswer(p.results[0].err) {
			j.sentAt = p.sentAt
			return p.results
		}
	}
}

// postCopy leaves out the followers, because one of them may have caused the silence.
func (j *journey) postCopy() {
	k := j.first.link
	if j.redirections == 0 { // The master may have changed meanwhile.
		if present, err := j.router.linkFor(j.key); err == nil {
			k = present
		}
	}
	j.hasMetSilence = true
	j.copy = j.newParcel(j.commands[:1], j.first.isAsked, copyIsOver)
	j.underWay++
	k.post(j.copy)
}

// settle withdraws a parcel, and counts it if it was sent. It accepts nil.
func (j *journey) settle(p *parcel) {
	if p != nil && p.withdraw() {
		j.sends++
	}
}

// await returns the next event, or the reason why the caller no longer waits. p is nil while the master is unknown.
func (x *exchange) await(events <-chan event, p *parcel) (event, error) {
	if x.request != nil {
		return awaitPatiently(x.ctx, x.request, events, p)
	}
	ctx := x.context()
	if next, hasArrived := receive(events, ctx.Done()); hasArrived {
		return next, nil
	}
	if p == nil || x.kind.isRepeated() || p.withdrawIfUnsent() {
		return 0, ctx.Err()
	}
	// Only the reply tells what has run. So as in go-redis, nothing but a deadline ends this wait.
	var overdue <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok && p.link.obeysDeadlines {
		overdue = time.After(time.Until(deadline))
	}
	if next, hasArrived := receive(events, overdue); hasArrived {
		return next, nil
	}
	return 0, errTimeout
}

// receive waits for an event until the end, which may be nil. It prefers an event that has arrived.
func receive[T any](events <-chan event, end <-chan T) (next event, hasArrived bool) {
	if end == nil {
		return <-events, true
	}
	select {
	case next = <-events:
		return next, true
	case <-end:
	}
	if len(events) > 0 {
		return <-events, true
	}
	return 0, false
}
