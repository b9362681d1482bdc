// Package coupon is an example: the recipe "Hand out coupons" of docs/RECIPES.md. Copy it into your program.
package coupon

import (
	"context"
	"errors"
	"fmt"
	"strconv"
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
	reads := [][]any{{"SISMEMBER", "{sale}:winners", user}, {"GET", "{sale}:stock"}}
	for range 20 {
		replies, err := locks.Update(ctx, lock, reads, func(_ context.Context, read []any) ([][]any, error) {
			return writesOfClaim(user, read[0], read[1])
		}, redislock.WithWait(time.Minute))
		switch {
		case err == nil:
			return len(replies) > 0, nil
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

// writesOfClaim returns no writes if the user gets no coupon.
func writesOfClaim(user string, hasWon, stock any) ([][]any, error) {
	if hasWon == int64(1) { // An earlier try may have run. A commit of a read waits until the replicas have its writes.
		return [][]any{{"SISMEMBER", "{sale}:winners", user}}, nil
	}
	text, exists := stock.(string)
	if !exists {
		return nil, nil
	}
	left, err := strconv.Atoi(text)
	if err != nil || left <= 0 {
		return nil, err
	}
	return [][]any{{"DECR", "{sale}:stock"}, {"SADD", "{sale}:winners", user}}, nil
}
