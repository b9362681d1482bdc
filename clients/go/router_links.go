package redislock

import (
	"cmp"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"
)

// linkName has either the client of a master, or an address that a redirection has named.
type linkName struct {
	client  *redis.Client
	address string
}

// knowsMasters reports whether linkFor returns without a lookup.
func (ro *router) knowsMasters() bool {
	if own, ok := ro.redis.(*failover); ok {
		return own.master.Load() != nil
	}
	return !ro.hasNodes() || ro.hasSlots.Load()
}

// learnMasters waits for the first lookup of the sentinels or the slots.
func (ro *router) learnMasters(key string) error {
	if cluster, ok := ro.redis.(*redis.ClusterClient); ok {
		_, err := cluster.MasterForKey(ro.life, key)
		if err == nil {
			ro.hasSlots.Store(true)
		}
		return err
	}
	if err := ro.sentinels.awaitFirstLookup(ro.life); !ro.knowsMasters() {
		return cmp.Or(err, redis.ErrClosed)
	}
	return nil
}

// linkFor returns the link to the master of a key.
func (ro *router) linkFor(key string) (*link, error) {
	// The mutex keeps a master that is being replaced from getting a new link.
	ro.linking.Lock()
	defer ro.linking.Unlock()
	client, err := ro.masterOf(key)
	if err != nil {
		return nil, err
	}
	if k := ro.links[linkName{client: client}]; k != nil {
		return k, nil
	}
	k := ro.addLink(linkName{client: client}, client)
	if _, isOwn := ro.redis.(*failover); !isOwn {
		k.parent = newParent(client)
	}
	return k, nil
}

// linkAt returns the link to the address in a redirection, which the master of the link from has sent.
func (ro *router) linkAt(cluster *redis.ClusterClient, from *link, address string) *link {
	colon := max(strings.LastIndex(address, ":"), 0)
	ownHost, _, _ := net.SplitHostPort(from.options.Addr)
	host := cmp.Or(strings.Trim(address[:colon], "[]"), ownHost) // The server leaves out a host that it does not know.
	name := linkName{address: net.JoinHostPort(host, strings.TrimPrefix(address[colon:], ":"))}

	ro.linking.Lock()
	defer ro.linking.Unlock()
	if k := ro.links[name]; k != nil {
		return k
	}
	options := *from.options
	options.Addr, options.NodeAddress = name.address, address
	node := cluster.Options().NewClient(&options) // The user's function may map the address.
	defer node.Close()
	k := ro.addLink(name, node)
	k.obeysDeadlines = from.obeysDeadlines
	return k
}

// addLink also forgets the masters that are no longer used. The caller has the mutex linking.
func (ro *router) addLink(name linkName, client *redis.Client) *link {
	for other, k := range ro.links {
		if k.isUnused(ro.now()) {
			k.retire()
			delete(ro.links, other)
		}
	}
	ro.links[name] = newLink(ro, client)
	return ro.links[name]
}

// retireLinks leaves the master that has had this address. The link of go-redis's failover client has no address.
func (ro *router) retireLinks(address string) {
	ro.linking.Lock()
	defer ro.linking.Unlock()
	ro.retireLinksOf(address)
}

// retireLinksOf expects the caller to have the mutex linking.
func (ro *router) retireLinksOf(address string) {
	for name, k := range ro.links {
		if k.options.Addr == address || k.options.Addr == failoverAddress {
			k.retire()
			delete(ro.links, name)
		}
	}
}

// renewLinks closes all lanes, each after the replies that are awaited.
func (ro *router) renewLinks() {
	ro.linking.Lock()
	defer ro.linking.Unlock()
	for _, k := range ro.links {
		k.renew()
	}
}
