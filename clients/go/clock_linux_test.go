//go:build !redislock_puppet

package redislock

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestTheClockNoticesASuspension(t *testing.T) {
	for range 100 { // A pause of the process can keep one reading from being stored.
		now()
	}
	// These would be the leads from before an hour's sleep.
	leads := knownLeads.Load()
	knownLeads.Store(&clockLeads{wall: leads.wall - time.Hour, boot: leads.boot - time.Hour})
	for range 3 {
		var before, after unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &before)
		at := now()
		_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &after)
		if at.add(clockTolerance) < instant(before.Nano()) || at > instant(after.Nano()).add(clockTolerance) {
			t.Fatal(before.Nano(), at, after.Nano())
		}
	}
}
