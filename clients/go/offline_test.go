package redislock_test

import (
	"context"
	"sync/atomic"
	"testing"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

// outage makes CLUSTER SHARDS report the only node as failed. It ends when a guard or a commit has met it.
type outage struct {
	hook
	isOn       atomic.Bool
	seesShards atomic.Bool
}

func (o *outage) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if shards, isShards := cmd.(*redis.ClusterShardsCmd); isShards && err == nil {
			o.seesShards.Store(true)
			if o.isOn.Load() {
				shards.Val()[0].Nodes[0].Health = "fail"
			}
		}
		if err != nil && (cmd.Name() == "lock.guard" || cmd.Name() == "lock.commit") {
			o.isOn.Store(false)
		}
		return err
	}
}

func TestGuardsAndCommitsWaitWhileTheMasterCountsAsFailed(t *testing.T) {
	t.Parallel()
	s, _ := startCluster(t)
	cluster := closing(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{s.address}}))
	failure := new(outage)
	cluster.AddHook(failure)
	cluster.OnNewNode(func(node *redis.Client) { node.AddHook(failure) })
	locks := closing(t, redislock.New(cluster))
	mutex := locks.Mutex("k")
	ctx := lock(t, t.Context(), mutex)
	if !failure.seesShards.Load() {
		t.Fatal("go-redis has not asked for the health of nodes")
	}

	calls := map[string]func() error{
		"a read":  func() error { return locks.Guard(ctx, "k", mutex.Token(), "EXISTS", "{k}count").Err() },
		"a write": func() error { return locks.Guard(ctx, "k", mutex.Token(), "INCR", "{k}count").Err() },
		"a commit": func() error {
			_, err := locks.Commit(ctx, "k", mutex.Token(), [][]any{{"INCR", "{k}count"}})
			return err
		},
	}
	for name, call := range calls {
		failure.isOn.Store(true)
		eventually(t, "the client knows of the failure", func() bool {
			cluster.ReloadState(ctx)
			_, err := cluster.MasterForKey(ctx, "k")
			return err != nil
		})
		if err := call(); err != nil {
			t.Error(name, "has failed:", err)
		}
		if failure.isOn.Load() {
			t.Error(name, "has not met the outage")
		}
	}
	if count := s.Get(ctx, "{k}count").Val(); count != "2" {
		t.Errorf("two writes have run %q times", count)
	}
}
