package redislock

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// settle is the shortest time between two replacements of connections. Many requests report the same trouble.
const settle = 500 * time.Millisecond

// links has one link for each master in use. Each waiter needs a link, and so does each hold that is not brief.
type links struct {
	redis   redis.UniversalClient
	notices *notices
	life    context.Context // ends when Close returns
	close   context.CancelFunc

	mu  sync.Mutex // also guards the fields of each link, and request.link
	all map[*redis.Client]*link
}

// link has the package's own connections to one master: a subscription, and a pool for extensions. It ends by itself
// when it has no members, so a program need not call Close.
type link struct {
	*links
	master  *redis.Client
	members map[*request]string // with the channel that each one has named
	orphan  bool                // the client master has been closed

	pubsub   *redis.PubSub      // nil until the server has confirmed the main channel
	channels map[string]instant // since when each channel is confirmed, or never
	hangUp   context.CancelFunc // ends the subscription

	pool     *redis.Client // nil until an extension needs it
	poolMade instant
}

func newLinks(r redis.UniversalClient, n *notices) *links {
	ls := &links{redis: r, notices: n, all: map[*redis.Client]*link{}}
	ls.life, ls.close = context.WithCancel(context.Background())
	return ls
}

// masterOf returns go-redis's client for the master of a key, or nil.
func (ls *links) masterOf(ctx context.Context, key string) (master *redis.Client) {
	switch r := ls.redis.(type) {
	case *redis.Client:
		master = r
	case *redis.ClusterClient:
		master, _ = r.MasterForKey(ctx, key)
	case *redis.Ring:
		master, _ = r.GetShardClientForKey(key)
	}
	return master
}

// with makes r a member of the link to its present master, and calls f under the mutex. Without a link, it does nothing.
func (ls *links) with(ctx context.Context, r *request, f func(*link)) {
	master := ls.masterOf(ctx, r.keys[0])
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if master == nil || ls.life.Err() != nil {
		return
	}
	l := ls.all[master]
	if l == nil {
		l = &link{links: ls, master: master, members: map[*request]string{}}
		ls.all[master] = l
		go l.run()
	}
	if r.link != l {
		if r.link != nil {
			delete(r.link.members, r)
		}
		r.link, l.members[r] = l, ""
	}
	f(l)
}

func (ls *links) leave(r *request) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if r.link != nil {
		delete(r.link.members, r)
	}
}

// lookAgain replaces the connections to the master of r, which may be dead or no longer the master. With Sentinel,
// go-redis asks for the master before each new connection, and drops its own connections to an old master.
func (ls *links) lookAgain(ctx context.Context, r *request) {
	ls.reloadSlots()
	ls.with(ctx, r, func(l *link) {
		l.retirePool()
		if l.pubsub != nil && now() > l.channels[ls.notices.channel].add(settle) {
			l.hangUp()
		}
	})
}

func (ls *links) reloadSlots() {
	if cluster, ok := ls.redis.(*redis.ClusterClient); ok {
		cluster.ReloadState(ls.life)
	}
}

// ownWay returns a function that sends commands through the pool for extensions. If there can be no such pool, the
// function uses the user's client.
func (ls *links) ownWay(h *hold) redis.ProcessHook {
	send := ls.redis.Process
	ls.with(ls.life, h.request, func(l *link) {
		// The hooks of a cluster or a ring are out of reach, and a command with another key would report a loss.
		if l.orphan || h.grant.renamed && ls.redis != redis.UniversalClient(l.master) {
			return
		}
		if l.pool == nil {
			l.pool, l.poolMade = newPool(l.master), now()
		}
		pool := l.pool
		send = func(ctx context.Context, cmd redis.Cmder) error { return withHooks(l.master, pool.Process)(ctx, cmd) }
	})
	return send
}

// retirePool lets the next extension use new connections. The extensions that are on their way get time to finish.
func (l *link) retirePool() {
	if pool := l.pool; pool != nil && now() > l.poolMade.add(settle) {
		l.pool = nil
		ctx, cancel := context.WithTimeout(l.life, quiet)
		context.AfterFunc(ctx, func() {
			cancel()
			_ = pool.Close()
		})
	}
}

// newPool returns a client that connects as master does, but shares nothing with it that could delay a command.
func newPool(master *redis.Client) *redis.Client {
	options := *master.WithTimeout(0).Options() // WithTimeout copies the options under go-redis's own mutex.
	options.ReadTimeout, options.WriteTimeout = master.Options().ReadTimeout, master.Options().WriteTimeout
	if options.ReadTimeout < 0 || options.WriteTimeout < 0 { // NewClient has turned -2, for no deadlines, into -1.
		options.ReadTimeout, options.WriteTimeout = -2, -2
	}
	options.PoolSize = max(options.PoolSize, 10)
	options.MinIdleConns, options.MaxActiveConns, options.MaxConcurrentDials = 0, 0, 0
	options.DialerRetries = 1 // The hold repeats its extension.
	options.Limiter, options.PushNotificationProcessor = nil, nil
	return redis.NewClient(&options)
}

// run keeps the subscription up while the link has members.
func (l *link) run() {
	for first := true; l.goesOn(); first = false {
		pause := quiet
		if l.notices.allows(forListening) {
			pause = l.subscribe(first)
		}
		select {
		case <-time.After(pause):
		case <-l.life.Done():
		}
	}
}

// goesOn reports whether the link is still needed, and ends it otherwise.
func (l *link) goesOn() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.members) > 0 && l.life.Err() == nil {
		return true
	}
	delete(l.all, l.master)
	if l.pool != nil {
		go l.pool.Close()
	}
	return false
}
