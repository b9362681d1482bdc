// Package coupon is an example: the recipe "Hand out coupons" of docs/RECIPES.md. Copy it into your program.
package coupon

import (
	"context"
	"errors"
	"fmt"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

const lock = "{sale}:lock"

// Claim reports whether the user has a coupon.
//
// After an error, the claim is not settled, so tell the user neither yes nor no. Calling Claim again later is safe, and
// settles it. Only a [redislock.HaltedError] needs a repair of the data first.
func Claim(ctx context.Context, locks *redislock.Client, user string) (bool, error) {
	for range 20 {
		var hasCoupon bool
		err := locks.Do(ctx, lock, func(ctx context.Context, token int64) (err error) {
			hasCoupon, err = claimOnce(ctx, locks, token, user)
			return err
		}, redislock.WithWait(time.Minute))
		switch {
		case err == nil:
			return hasCoupon, nil
		case errors.Is(err, redislock.ErrUnconfirmed), errors.Is(err, redislock.ErrLost):
		case redis.IsNoReplicasError(err): // The commit has got NOREPLICAS, or the wait has ended with it.
		default:
			return false, err
		}
		select {
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
	return false, fmt.Errorf("the claim of %s is not settled: call Claim again", user)
}

func claimOnce(ctx context.Context, locks *redislock.Client, token int64, user string) (bool, error) {
	hasWon, err := locks.Guard(ctx, lock, token, "SISMEMBER", "{sale}:winners", user).Bool()
	if err != nil || hasWon { // An earlier try may have run.
		return hasWon, err
	}
	stock, err := locks.Guard(ctx, lock, token, "GET", "{sale}:stock").Int64()
	if err != nil && err != redis.Nil {
		return false, err
	}
	if stock <= 0 {
		return false, nil
	}
	_, err = locks.Commit(ctx, lock, token, [][]any{{"DECR", "{sale}:stock"}, {"SADD", "{sale}:winners", user}})
	return err == nil, err
}
