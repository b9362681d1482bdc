package redislock

import (
	"errors"
	"strconv"
	"sync/atomic"
)

const (
	tokenIsUnread int32 = iota
	tokenIsRead
	tokenIsWithdrawn
)

// watchedToken is an argument that notices when go-redis writes it. The errors of go-redis do not show whether a
// connection has failed before or after its command. But no server can have a token that nobody has read.
type watchedToken struct {
	number int64
	state  atomic.Int32
}

// String implements [fmt.Stringer]. It counts as a read, because a hook could send the text.
func (t *watchedToken) String() string {
	t.state.CompareAndSwap(tokenIsUnread, tokenIsRead)
	return strconv.FormatInt(t.number, 10)
}

// MarshalBinary implements [encoding.BinaryMarshaler].
func (t *watchedToken) MarshalBinary() ([]byte, error) {
	text := t.String()
	if t.state.Load() == tokenIsWithdrawn {
		return nil, errors.New("redislock: the command was withdrawn")
	}
	return []byte(text), nil
}

// withdraw reports whether the token is unread. It then stays unsent, even if a hook has returned before go-redis.
func (t *watchedToken) withdraw() bool {
	return t.state.CompareAndSwap(tokenIsUnread, tokenIsWithdrawn)
}
