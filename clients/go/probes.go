package redislock

import (
	"sync"
	"time"
)

// probePause is the time between two repeats of any guards or commits, while their masters fail.
const probePause = 100 * time.Millisecond

// probes lets the holders take turns in an outage. Each try can cost a connection, as after READONLY.
type probes struct {
	mu       sync.Mutex
	servedAt map[string]instant // when a guard or a commit has last worked, for the address of each master
	next     instant
}

func (p *probes) recordSuccess(master string, at instant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.servedAt[master] = at
}

func (p *probes) hasSuccess() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.servedAt) > 0
}

// admit reports whether a command that has failed may try again now. All may, as soon as their master works.
func (p *probes) admit(master string, failedAt, at instant) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.servedAt[master] > failedAt {
		return true
	}
	if at < p.next {
		return false
	}
	p.next = at.add(probePause)
	return true
}
