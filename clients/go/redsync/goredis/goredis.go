// Package goredis replaces github.com/go-redsync/redsync/v4/redis/goredis/v9. Its pools send the lock commands without
// a script, because a script cannot wait for a replica, as confirmed grants and leases above 30 s do.
package goredis

import (
	"context"
	"errors"

	pools "github.com/go-redsync/redsync/v4/redis"
	upstream "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

var errMovesKeys = errors.New("redsync: a Ring or a MultiDBClient moves keys when a server fails, so a lock could get " +
	"two holders: make a pool for each server")

// NewPool returns a pool that sends all commands through the client. It also works with the original redsync.
//
// With a [redis.Ring] or a MultiDBClient, each command fails, because these clients move keys between servers.
func NewPool(client redis.UniversalClient) pools.Pool {
	switch client.(type) {
	case interface{ SetAddrs(map[string]string) }, interface{ ActiveDatabaseID() int }: // also a type that embeds one
		return refusingPool{}
	}
	return pool{upstream.NewPool(client), client}
}

type refusingPool struct{}

// Get implements [pools.Pool].
func (refusingPool) Get(context.Context) (pools.Conn, error) { return nil, errMovesKeys }

type pool struct {
	pools.Pool
	client redis.UniversalClient
}

// LockCommand implements redsync.Commander.
func (p pool) LockCommand(ctx context.Context, words ...any) (any, error) {
	reply, err := p.client.Do(ctx, words...).Result()
	if err == redis.Nil {
		return nil, nil
	}
	return reply, err
}
