package redsync

import (
	"slices"
	"sync"
)

// maxPositions is how many callers of one key ask a single server. More would fill the pool, and delay each release.
const maxPositions = 64

// queues has the callers of Lock for each key, in order. A caller's channel is closed when it moves up to ask.
type queues struct {
	mu    sync.Mutex
	byKey map[string][]chan struct{}
}

// join returns the caller's channel, and whether the caller must wait for it.
func (q *queues) join(key string) (turn chan struct{}, mustWait bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	turn = make(chan struct{})
	q.byKey[key] = append(q.byKey[key], turn)
	return turn, len(q.byKey[key]) > maxPositions
}

func (q *queues) leave(key string, turn chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	position := slices.Index(q.byKey[key], turn)
	rest := slices.Delete(q.byKey[key], position, position+1)
	q.byKey[key] = rest
	if len(rest) == 0 {
		delete(q.byKey, key)
	} else if position < maxPositions && len(rest) >= maxPositions {
		close(rest[maxPositions-1])
	}
}
