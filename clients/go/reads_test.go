package redislock_test

import (
	"context"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

const binary = "\xff\x00\r\n\xc3"

func TestAGuardedReadHasTheReplyOfAPlainRead(t *testing.T) {
	t.Parallel()
	node, _ := startCluster(t)
	for _, write := range [][]any{
		{"MSET", "{k}empty", "", "{k}binary", binary, "{k}stale", "-STALE no"},
		{"SET", "{k}large", strings.Repeat(binary, 1<<18)},
		{"HSET", "{k}hash", binary, binary, "empty", ""},
		{"SADD", "{k}set", binary},
		{"ZADD", "{k}scores", 1.5, "a", "inf", "b"},
		{"XADD", "{k}stream", "1-1", "field", binary},
		{"XGROUP", "CREATE", "{k}stream", "group", 0},
		{"SETRANGE", "{k}bits", 0, "\x7f\xff\xff\xff\xff\xff\xff\xff"},
	} {
		check(t, node.Do(t.Context(), write...).Err())
	}
	reads := [][]any{
		{"GET", "{k}missing"}, {"GET", "{k}empty"}, {"GET", "{k}binary"}, {"GET", "{k}stale"}, {"GET", "{k}large"},
		{"EXISTS", "{k}missing"}, {"MGET", "{k}missing", "{k}binary", "{k}missing"},
		{"HGETALL", "{k}hash"}, {"HGETALL", "{k}missing"}, {"SMEMBERS", "{k}set"},
		{"ZSCORE", "{k}scores", "b"}, {"ZRANGE", "{k}scores", 0, -1, "WITHSCORES"},
		{"XRANGE", "{k}stream", "-", "+"}, {"XINFO", "STREAM", "{k}stream", "FULL"},
		{"BITFIELD_RO", "{k}bits", "GET", "i64", 0},
	}
	for _, protocol := range []int{2, 3} {
		plain := closing(t, redis.NewClient(&redis.Options{Addr: node.address, Protocol: protocol}))
		options := &redis.ClusterOptions{Addrs: []string{node.address}, Protocol: protocol}
		cluster := closing(t, redis.NewClusterClient(options))
		for _, client := range []redis.UniversalClient{plain, cluster} {
			locks := closing(t, redislock.New(client))
			check(t, locks.Do(t.Context(), "{k}", func(ctx context.Context, token int64) error {
				guard := func(read ...any) *redis.Cmd { return locks.Guard(ctx, "{k}", token, read...) }
				for _, read := range reads {
					want, wantErr := plain.Do(ctx, read...).Result()
					if got, err := guard(read...).Result(); err != wantErr || !reflect.DeepEqual(got, want) {
						t.Errorf("%T, RESP%d, %q: %.99q, %v", client, protocol, read, got, err)
					}
				}
				if got := guard("GET", "{k}binary").Val(); got != binary {
					t.Errorf("%q", got)
				}
				numbers := guard("BITFIELD_RO", "{k}bits", "GET", "i64", 0).Val()
				if !reflect.DeepEqual(numbers, []any{int64(math.MaxInt64)}) {
					t.Error(numbers)
				}
				return nil
			}))
		}
	}
}

func TestNilIsNoLossAndALossIsNotNil(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	s.AddHook(hook{}) // It sends commands even after their context has ended.
	locks := closing(t, redislock.New(s.Client))
	mutex := locks.Mutex("key")
	work := lock(t, t.Context(), mutex)
	// The holder can give up its lock while a reply is on its way.
	givenUp, cancel := context.WithCancelCause(work)
	cancel(redislock.ErrLost)
	if err := locks.Guard(givenUp, "key", mutex.Token(), "GET", "missing").Err(); err != redis.Nil {
		t.Error(err)
	}
	check(t, s.Del(t.Context(), "key").Err())
	err := locks.Guard(t.Context(), "key", mutex.Token(), "GET", "missing").Err()
	expectKind(t, err, redislock.ErrLost)
	if errors.Is(err, redis.Nil) {
		t.Error(err)
	}
}
