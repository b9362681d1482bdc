package redsync

import (
	"slices"
	"sync"
)

// maxPositions is how many callers of one key ask a single server. More would fill the pool, and delay each release.
const maxPositions = 64

// queues has the callers of Lock for each key.
type queues struct {
	mu    sync.Mutex // also guards the fields of each queue
	byKey map[string]*queue
}

type queue struct {
	turns      []chan struct{} // in order; a caller's channel is closed when it moves up to ask
	newcomers  int             // They ask beside the others, because short waits would run out soon after this queue.
	hasGivenUp bool            // the latest caller that had its turn has got no lock
}

// join returns the channel that the caller must wait for, or nil. The caller must call leave once.
func (qs *queues) join(key string) (turn chan struct{}, leave func(isGranted bool)) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKey[key]
	if q == nil {
		q = &queue{}
		qs.byKey[key] = q
	}
	isFull := len(q.turns) >= maxPositions
	if isFull && q.hasGivenUp && q.newcomers < maxPositions {
		q.newcomers++
		return nil, func(bool) {
			qs.mu.Lock()
			defer qs.mu.Unlock()
			q.newcomers--
		}
	}
	own := make(chan struct{})
	q.turns = append(q.turns, own)
	if isFull {
		turn = own
	}
	return turn, func(isGranted bool) { qs.leave(key, own, isGranted) }
}

func (qs *queues) leave(key string, turn chan struct{}, isGranted bool) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKey[key]
	position := slices.Index(q.turns, turn)
	q.turns = slices.Delete(q.turns, position, position+1)
	if len(q.turns) == 0 {
		delete(qs.byKey, key)
	}
	if position < maxPositions {
		q.hasGivenUp = !isGranted
		if len(q.turns) >= maxPositions {
			close(q.turns[maxPositions-1])
		}
	}
}
