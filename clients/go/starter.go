package redislock

import (
	"sync"
	"time"
)

// starter starts [hold.keepAlive] for those holds that last long enough. It has one timer for all of them, because a
// new timer for each hold would wake another thread.
type starter struct {
	mu    sync.Mutex
	due   map[*hold]instant
	timer *time.Timer
	rings instant // when the timer ends, or never
}

func newStarter() *starter { return &starter{due: map[*hold]instant{}, rings: never} }

func (s *starter) add(h *hold, due instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due[h] = due
	s.ringBy(due)
}

// remove reports whether it has prevented the start.
func (s *starter) remove(h *hold) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, waits := s.due[h]
	delete(s.due, h)
	return waits
}

func (s *starter) ringBy(due instant) {
	if due < s.rings {
		if s.timer != nil {
			s.timer.Stop()
		}
		s.rings, s.timer = due, time.AfterFunc(time.Duration(due-now()), s.ring)
	}
}

func (s *starter) ring() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rings = never
	at, next := now(), never
	for h, due := range s.due {
		if due > at {
			next = min(next, due)
			continue
		}
		delete(s.due, h)
		h.keeping.Add(1)
		go h.keepAlive()
	}
	s.ringBy(next)
}
