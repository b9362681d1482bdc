package redislock_test

import (
	"context"
	"sync"
	"testing"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

// rotation provides the same credentials again and again.
type rotation struct{ listeners sync.Map }

var credentials = auth.NewBasicCredentials("default", "any")

func (r *rotation) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	r.listeners.Store(listener, nil)
	return credentials, func() error {
		r.listeners.Delete(listener)
		return nil
	}, nil
}

func (r *rotation) rotate() {
	for listener := range r.listeners.Range {
		listener.(auth.CredentialsListener).OnNext(credentials)
	}
}

// go-redis logs in again in the background. That write must not count as the write of a commit.
func TestNewCredentialsFailNoCommit(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	provider := &rotation{}
	client := closing(t, redis.NewClient(&redis.Options{Addr: s.address, StreamingCredentialsProvider: provider}))
	locks := closing(t, redislock.New(client, longLease))
	const commits = 30
	check(t, locks.Do(t.Context(), "key", func(ctx context.Context, token int64) error {
		for number := range commits {
			provider.rotate()
			for begun := time.Now(); time.Since(begun) < time.Duration(number)*3*time.Microsecond; {
			}
			if _, err := locks.Commit(ctx, "key", token, increment); err != nil {
				return err
			}
		}
		return nil
	}))
	if count, _ := s.Get(t.Context(), "count").Int(); count != commits {
		t.Error(count, " commits have run")
	}
}
