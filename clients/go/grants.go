package redislock

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// redial is the pause between attempts to subscribe. It limits how late a holder hears of a restart.
	redial = 25 * time.Millisecond
	// quiet is the time without a message after which the subscription is checked, or closed if nobody needs it.
	quiet = 3 * time.Second
	// suspension is how long a refusal counts. An operator may change the permissions, or upgrade the module.
	suspension = time.Minute
)

// use is a use of the pub/sub channel. A server can refuse each of them.
type use int

const (
	forGrants    use = iota // NOTIFY with QUEUE, which also reports the loss of the granted lock
	forLosses               // NOTIFY without QUEUE
	forListening            // SUBSCRIBE
	uses
)

// grants listens for the pub/sub messages that the server publishes when an owner gets or loses a lock. All requests of
// a [Client] share one pub/sub connection.
type grants struct {
	redis   redis.UniversalClient
	channel string

	mu           sync.Mutex
	refusedUntil [uses]instant
	running      bool                       // the goroutine of run exists
	confirmed    *redis.PubSub              // the subscription, if the server has confirmed it
	requests     map[string][]chan struct{} // by owner
}

func newGrants(r redis.UniversalClient) *grants {
	g := &grants{redis: r, channel: newOwner("grants"), requests: map[string][]chan struct{}{}}
	switch r.(type) {
	case *redis.Client:
	case *redis.ClusterClient: // One channel cannot report the grants of all slots.
		g.refusedUntil[forGrants] = math.MaxInt64
	default: // With a Ring, for example, the channel and the lock can be on unrelated servers.
		g.refusedUntil[forListening] = math.MaxInt64
	}
	return g
}

// join adds a request, and returns a Go channel that tells the request when to ask the server again.
func (g *grants) join(owner string) chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	woken := make(chan struct{}, 1)
	g.requests[owner] = append(g.requests[owner], woken)
	return woken
}

func (g *grants) leave(owner string, woken chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requests[owner] = slices.DeleteFunc(g.requests[owner], func(c chan struct{}) bool { return c == woken })
	if len(g.requests[owner]) == 0 {
		delete(g.requests, owner)
	}
}

// allows reports whether a command should have the option NOTIFY.
func (g *grants) allows(use use) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return now() >= max(g.refusedUntil[use], g.refusedUntil[forListening])
}

// suspend notes that the server has refused a use of the channel.
func (g *grants) suspend(use use) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refusedUntil[use] = now().add(suspension)
}

// listen reports whether the subscription is active. If there is none yet, listen subscribes in the background.
func (g *grants) listen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.running {
		g.running = true
		go g.run()
	}
	return g.confirmed != nil
}

// reconnect replaces the pub/sub connection, which may still be connected to the old master after a failover.
func (g *grants) reconnect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.confirmed != nil {
		go g.confirmed.Close()
		g.confirmed = nil
	}
}

// run subscribes again and again while there are requests. PubSub.Channel would reconnect only every 100 ms.
func (g *grants) run() {
	for running := true; running; time.Sleep(redial) {
		if err := g.subscribe(); err != nil && !isTemporary(err) {
			g.suspend(forListening)
		}
		g.mu.Lock()
		running = len(g.requests) > 0 && now() >= g.refusedUntil[forListening]
		g.running, g.confirmed = running, nil
		g.mu.Unlock()
	}
}

// subscribe passes on the messages of one connection. It returns an error if the subscription did not begin.
func (g *grants) subscribe() error {
	ctx := context.Background()
	pubsub := g.redis.Subscribe(ctx) // does not connect yet
	defer pubsub.Close()
	if err := pubsub.Subscribe(ctx, g.channel); err != nil {
		return err
	}
	for begun, pinged := false, false; ; begun = true {
		event, err := pubsub.ReceiveTimeout(ctx, quiet)
		switch {
		case err == nil, pinged && isRefusal(err): // A user may have no permission for PING.
			pinged = false
			g.receive(pubsub, event)
		case !begun:
			return err
		case errors.Is(err, os.ErrDeadlineExceeded) && !pinged && g.isNeeded():
			pinged = true
			_ = pubsub.Ping(ctx) // After an error, the next read fails too.
		default:
			return nil
		}
	}
}

func (g *grants) isNeeded() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.requests) > 0
}

func (g *grants) receive(pubsub *redis.PubSub, event any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch event := event.(type) {
	case *redis.Message:
		wake(g.requests[event.Payload])
	case *redis.Subscription: // Everybody may have missed a message.
		g.confirmed = pubsub
		for _, requests := range g.requests {
			wake(requests)
		}
	}
}

func wake(requests []chan struct{}) {
	for _, woken := range requests {
		select {
		case woken <- struct{}{}:
		default: // already woken
		}
	}
}
