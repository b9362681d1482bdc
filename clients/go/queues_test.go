package redislock

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestAQueueServesByRankAndSlowsDownInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		qs := &queues{byName: map[queueName]*queue{}}
		name := queueName{kind: ofExtensions}
		first := qs.join(name, 1, atOnce, maxSilence)
		turns := make([]*turn, 100)
		for rank := len(turns) - 1; rank >= 0; rank-- {
			turns[rank] = qs.join(name, 1, instant(rank), maxSilence)
		}
		first.end()
		begun := time.Now()
		for rank, next := range turns {
			<-next.begun
			if rank < maxFailures+10 {
				next.endWith(io.EOF)
			} else {
				next.endWith(nil)
			}
		}
		if took := time.Since(begun); took != 10*backOff || len(qs.byName) > 0 {
			t.Fatal(took, qs.byName)
		}
	})
}
