// Package goredis replaces github.com/go-redsync/redsync/v4/redis/goredis/v9. Its pools send the lock commands without
// a script, because a script cannot wait for a replica, as confirmed grants and leases above 30 s do.
package goredis

import (
	"context"
	"log/slog"
	"sync"

	pools "github.com/go-redsync/redsync/v4/redis"
	upstream "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// Some programs make a pool for each lock.
var warnedOfRing, warnedOfMultiDB sync.Once

// NewPool returns a pool that sends all commands through the client. It also works with the original redsync.
//
// A [redis.Ring] and a MultiDBClient move keys between servers, which can give a lock two holders. NewPool logs one
// warning for each of these types.
func NewPool(client redis.UniversalClient) pools.Pool {
	const risk = " moves keys when a server fails, so a lock can get two holders: make a pool for each server"
	switch client.(type) {
	case *redis.Ring:
		warnedOfRing.Do(func() { slog.Warn("redsync: a Ring" + risk) })
	case interface{ ActiveDatabaseID() int }: // a MultiDBClient, or a user's type that embeds one
		warnedOfMultiDB.Do(func() { slog.Warn("redsync: a MultiDBClient" + risk) })
	}
	return pool{upstream.NewPool(client), client}
}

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
