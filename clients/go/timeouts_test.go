package redislock

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
)

// silentClient never gets a reply. It limits each command, as a hook may do.
type silentClient struct {
	redis.UniversalClient
	limit time.Duration
}

func (c silentClient) Process(ctx context.Context, _ redis.Cmder) error {
	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	<-ctx.Done()
	return ctx.Err()
}

func TestWhenTheContextsOfTwoSilentCommandsEnd(t *testing.T) {
	for name, c := range map[string]struct {
		hook, wait, dial            time.Duration
		isUnreached, ignoresContext bool
		wantSeconds                 []float64
	}{
		"every second one can log in":   {hook: time.Minute, wantSeconds: []float64{5, 35}},
		"a hook's timeout fires":        {hook: 6 * time.Second, wantSeconds: []float64{5, 6}},
		"before the first reply":        {hook: time.Minute, isUnreached: true, wantSeconds: []float64{35, 35}},
		"a long DialTimeout":            {hook: time.Minute, dial: 8 * time.Second, wantSeconds: []float64{8, 38}},
		"a short wait":                  {hook: time.Minute, wait: 10 * time.Second, wantSeconds: []float64{10, 40}},
		"a long wait":                   {hook: time.Minute, wait: time.Hour, wantSeconds: []float64{5, 35}},
		"without ContextTimeoutEnabled": {hook: time.Minute, ignoresContext: true, wantSeconds: []float64{60, 60}},
	} {
		client := redis.NewClient(&redis.Options{ContextTimeoutEnabled: !c.ignoresContext, DialTimeout: c.dial})
		defer client.Close()
		ro := &router{redis: client}
		if !c.isUnreached {
			ro.lastReply.Store(1)
		}
		user := &Client{redis: silentClient{limit: c.hook}}
		r := &request{router: ro, client: user, settings: &settings{keys: []string{"key"}}}
		synctest.Test(t, func(t *testing.T) {
			var seconds []float64
			for range 2 {
				begun := time.Now()
				_ = r.usersWay(c.wait)(t.Context(), nil)
				seconds = append(seconds, time.Since(begun).Seconds())
			}
			if !slices.Equal(seconds, c.wantSeconds) {
				t.Errorf("%s: %v instead of %v", name, seconds, c.wantSeconds)
			}
		})
	}
}
