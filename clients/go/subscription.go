package redislock

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// redial is the pause between attempts to subscribe. It limits how late a holder hears of a restart.
	redial = 25 * time.Millisecond
	// quiet is the time without a message after which the subscription is checked, or closed if nobody needs it.
	quiet = 3 * time.Second
	// spareChannels is how many unused shard channels a subscription keeps before it starts afresh.
	spareChannels = 1024
)

// listen subscribes in the background to the channel of a command, and reports whether messages arrive there. If r may
// have missed a message since the command was sent, r is woken as soon as messages arrive.
func (ls *links) listen(r *request, answer reply) (hears bool) {
	if answer.channel == "" {
		return false
	}
	ls.with(ls.life, r, func(l *link) {
		l.members[r] = answer.channel
		since, known := l.channels[answer.channel]
		switch {
		case l.pubsub == nil:
		case !known && len(l.channels) > len(l.members)+spareChannels:
			l.hangUp()
		case !known:
			l.channels[answer.channel] = never
			go l.pubsub.SSubscribe(l.life, answer.channel) // After an error, the next read fails too.
		case since != never:
			if hears = true; since > answer.asked {
				r.wake()
			}
		}
	})
	return hears
}

// subscribe passes on the messages of one connection, and returns the pause before the next one. PubSub.Channel would
// reconnect only every 100 ms, and would mix the slots of shard channels in one command.
func (l *link) subscribe(first bool) time.Duration {
	ctx, hangUp := context.WithCancel(l.life)
	pubsub := l.master.Subscribe(ctx) // does not connect yet
	context.AfterFunc(ctx, func() { _ = pubsub.Close() })
	defer hangUp()
	err := pubsub.Subscribe(ctx, l.notices.channel)
	if err == nil {
		err = l.receive(ctx, pubsub, hangUp)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	began := l.pubsub != nil
	l.pubsub, l.channels = nil, nil
	switch {
	case errors.Is(err, redis.ErrClosed) && !began:
		l.orphan = true
		return quiet
	case isRefusal(err) && !isTemporary(err) && began:
		l.notices.refuse(forGrants, "", err)
	case isRefusal(err) && !isTemporary(err):
		l.notices.refuse(forListening, "", err)
		return quiet
	}
	if began || first { // The members may need another master. Until they have a subscription, waiters poll.
		l.reloadSlots()
		l.wake(l.notices.channel)
	}
	return redial
}

// receive returns when the connection has failed, a slot has moved, or nobody needs the subscription.
func (l *link) receive(ctx context.Context, pubsub *redis.PubSub, hangUp context.CancelFunc) error {
	for timeout := quiet; ; {
		event, err := pubsub.ReceiveTimeout(ctx, timeout)
		pinged := timeout != quiet
		switch timeout = quiet; {
		case errors.Is(err, os.ErrDeadlineExceeded) && !pinged && l.hasMembers():
			timeout = quiet / 2
			_ = pubsub.Ping(ctx) // After an error, the next read fails too.
		case pinged && isRefusal(err): // A user may have no permission for PING.
		case err != nil:
			return err
		}
		switch event := event.(type) {
		case *redis.Message:
			l.notices.wake(event.Payload)
		case *redis.Subscription:
			if event.Kind == "sunsubscribe" {
				return nil
			}
			l.confirm(pubsub, hangUp, event.Channel)
		}
	}
}

func (l *link) hasMembers() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.members) > 0
}

func (l *link) confirm(pubsub *redis.PubSub, hangUp context.CancelFunc, channel string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pubsub == nil {
		l.pubsub, l.hangUp, l.channels = pubsub, hangUp, map[string]instant{}
		l.retirePool() // After a restart, go-redis may pause a pool that could not connect.
	}
	l.channels[channel] = now()
	l.wake(channel)
}

// wake wakes the members that have named the channel. The main channel stands for all members.
func (l *link) wake(channel string) {
	for member, named := range l.members {
		if channel == named || channel == l.notices.channel {
			member.wake()
		}
	}
}
