package redislock

import (
	"slices"

	"github.com/redis/go-redis/v9"
)

// prefetch is the result of a read that has come with the grant. The hooks get the read as an ordinary guard. If they
// leave its words alone, they get this result. Otherwise, the guard is sent.
type prefetch struct {
	words  []any
	result result
}

// readsBehind returns the guards that follow a LOCK.ACQUIRE of Update in the same write. They name the owner, because
// the token is not known yet. So the server runs them only if that request has brought the lock.
func (r *request) readsBehind() (guards [][]any) {
	if r.omitsReads.Load() {
		return nil
	}
	for _, read := range r.reads {
		guards = append(guards, slices.Concat([]any{"LOCK.GUARD", r.keys[0], "OWNER", r.owner.name}, read))
	}
	return guards
}

// takeReads returns the results of the guards behind a grant, or nil unless all have worked. A huge or slow read must
// not fail each try, so after such trouble, the later tries go without.
func (r *request) takeReads(x *exchange, reply lockReply) []result {
	isBroken := reply.isSent && slices.ContainsFunc(x.results, func(each result) bool {
		return !isAnswer(each.err)
	})
	isLate := reply.err == nil && !r.isInTime(reply)
	if isBroken || isLate || x.hasMetSilence {
		r.omitsReads.Store(true)
	}
	if reply.err != nil || len(x.results) != 1+len(x.followers) {
		return nil
	}
	if slices.ContainsFunc(x.results, func(each result) bool { return each.err != nil && each.err != redis.Nil }) {
		return nil
	}
	return x.results[1:]
}
