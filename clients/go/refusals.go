package redislock

import (
	"slices"
	"strings"
)

// refusals has the first words of the errors with which a server refuses a commit.
// Any other error can follow a commit that has run. Even ERR proves nothing, because proxies send it for a lost reply.
var refusals = strings.Split(`
	ASK, BUSY, CROSSSLOT, DENIED, LOADING, MASTERDOWN, MISCONF, MOVED, NOAUTH, NOPERM, NOREPLICAS, OOM, QUARANTINE,
	READONLY, REDIRECT, STALE, TRYAGAIN, WRONGPASS, WRONGTYPE, ERR Can't execute, ERR LOCK.COMMIT has run nothing:,
	ERR max number of clients, ERR Protocol error:, ERR redislock grants no locks, ERR REPLICAS, ERR token must be,
	ERR unknown command, ERR value is not an integer, ERR wrong number of arguments
`, ",")

// provesNotRun reports whether the error of a write is one of the refusals.
func provesNotRun(err error) bool {
	text := replyText(err) + " "
	return slices.ContainsFunc(refusals, func(start string) bool {
		return strings.HasPrefix(text, strings.TrimSpace(start)+" ")
	})
}

// commandErrors has the codes with which the command of a guarded write fails. A commit gets HALTED in their place.
var commandErrors = []string{"BUSYGROUP", "BUSYKEY", "ERR", "INVALIDOBJ", "NOGROUP", "WRONGTYPE"}

// isOfCommand reports whether the error of a guarded write is that of its command.
func isOfCommand(err error) bool {
	return slices.Contains(commandErrors, code(err)) && !strings.HasPrefix(replyText(err), "ERR internal error")
}
