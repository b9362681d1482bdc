//go:build linux

package main

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// turn has the times at which a caller asked, began and ended.
type turn [3]float64

// turns lets the callers take turns with one lock.
func turns(task task) responder {
	return func(seconds float64) any {
		end := now() + seconds
		groups := make([][]turn, task.callers)
		together(task.callers, func(caller int) { groups[caller] = takeTurns(task.lock, task.key, task.work, end) })
		// JSON has null for a nil slice.
		return append([]turn{}, slices.Concat(groups...)...)
	}
}

func takeTurns(lock locker, key string, work, end float64) []turn {
	// A timer of the kernel is exact, and the goroutine waits for it as for a reply from the network.
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK)
	check(err)
	timer := os.NewFile(uintptr(descriptor), "timer")
	defer timer.Close()
	length := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(work * 1e9))}
	var turns []turn
	for asked := now(); asked < end; asked = now() {
		check(lock(key, func() {
			began := now()
			if work > 0 {
				check(unix.TimerfdSettime(descriptor, 0, &length, nil))
				_, err := timer.Read(make([]byte, 8))
				check(err)
			}
			turns = append(turns, turn{asked, began, now()})
		}))
	}
	return turns
}

func now() float64 {
	var clock unix.Timespec
	check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &clock))
	return float64(clock.Nano()) / 1e9
}
