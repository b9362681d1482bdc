package redislock_test

import (
	"net"
	"strconv"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
)

// confirmGrants changes the setting. Without a replica, the server then refuses each grant after a second.
func (s *server) confirmGrants(t *testing.T, value string) {
	t.Helper()
	check(t, s.ConfigSet(t.Context(), "redislock.confirm-grants", value).Err())
}

func (s *server) awaitWithheld(t *testing.T, count int) {
	t.Helper()
	eventually(t, "replies are withheld", func() bool {
		withheld, _ := strconv.Atoi(s.InfoMap(t.Context(), "everything").Item("redislock", "redislock_withheld_replies"))
		return withheld >= count
	})
}

// demoteBriefly answers all withheld requests with UNBLOCKED, and then lets the server grant locks again.
func (s *server) demoteBriefly(t *testing.T) {
	t.Helper()
	host, port, _ := net.SplitHostPort(s.address)
	check(t, s.Do(t.Context(), "REPLICAOF", host, port).Err())
	s.confirmGrants(t, "no")
	check(t, s.Do(t.Context(), "REPLICAOF", "NO", "ONE").Err())
}

func TestATryThatADemotionEndsLeavesNoHold(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	s.confirmGrants(t, "yes")
	done := inBackground(t.Context(), redislock.New(s.Client, longLease, redislock.WithWait(0)), "key")
	s.awaitWithheld(t, 1)
	s.demoteBriefly(t)
	<-done
	eventually(t, "the lock is free", func() bool { return s.Exists(t.Context(), "key").Val() == 0 })
}
