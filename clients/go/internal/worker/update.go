package main

import (
	"context"
	"errors"
	"strconv"

	redislock "github.com/redis-lock/redis-lock/clients/go"
)

// update makes a call that has the option update or claim_in_update.
func update(ctx context.Context, locks *redislock.Client, args arguments, tell func(...any)) error {
	reads := [][]any{{"GET", args["update"]}}
	writesOf, success := writesOfCount, "ran"
	if user := args["claim_in_update"]; user != "" {
		reads = [][]any{{"HEXISTS", "{k}winners", user}, {"GET", "{k}stock"}}
		writesOf, success = writesOfClaim, "won"
	}
	var options []redislock.UpdateOption
	for _, option := range args.options() {
		options = append(options, option)
	}
	replies, err := locks.Update(ctx, args.keys()[0], reads, func(ctx context.Context, read []any) ([][]any, error) {
		tell("held", 0)
		defer tell("done")
		sleep(ctx, args.time("work"))
		return writesOf(args, read)
	}, options...)
	if len(replies) > 0 {
		tell(success)
	}
	return err
}

func writesOfCount(args arguments, read []any) ([][]any, error) {
	count, err := numberIn(read[0])
	if err != nil {
		return nil, err
	}
	key := args["update"]
	set := []any{"SET", key, count + 1}
	switch args["writes"] {
	case "none":
		return nil, nil
	case "raise":
		return nil, errors.New("the function has failed")
	case "halt":
		return [][]any{set, {"HINCRBY", key, "f", 1}, {"DEL", key}}, nil
	}
	return [][]any{set}, nil
}

func writesOfClaim(args arguments, read []any) ([][]any, error) {
	user := args["claim_in_update"]
	if read[0] == int64(1) {
		return [][]any{{"HEXISTS", "{k}winners", user}}, nil
	}
	if stock, err := numberIn(read[1]); stock <= 0 || err != nil {
		return nil, err
	}
	return [][]any{{"DECR", "{k}stock"}, {"HINCRBY", "{k}winners", user, 1}}, nil
}

// numberIn returns 0 for a missing key.
func numberIn(reply any) (int, error) {
	text, exists := reply.(string)
	if !exists {
		return 0, nil
	}
	return strconv.Atoi(text)
}
