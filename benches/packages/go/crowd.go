//go:build linux

package main

import (
	"strconv"
	"sync/atomic"
	"time"
)

// crowd gives each lock its own key, and counts the locks of a round.
func crowd(task task) responder {
	var usedKeys atomic.Int64
	work := func() {
		if task.work > 0 {
			time.Sleep(duration(task.work))
		}
	}
	return func(seconds float64) any {
		before := usedKeys.Load()
		end := time.Now().Add(duration(seconds))
		together(task.callers, func(int) {
			for time.Now().Before(end) {
				key := task.key + ":" + strconv.FormatInt(usedKeys.Add(1), 10)
				check(task.lock(key, work))
			}
		})
		return usedKeys.Load() - before
	}
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second))
}
