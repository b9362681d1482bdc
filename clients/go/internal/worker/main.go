// Worker is the program that the conformance scenarios with real processes start. See clients/conformance/README.md.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	redislock "github.com/redis-lock/redis-lock/clients/go"
	"github.com/redis/go-redis/v9"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	args, options := arguments()
	locks := redislock.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + args["port"]}))
	lines := readLines()
	fmt.Println("ready")
	<-lines

	mutex := locks.Mutex(args["key"], options...)
	ctx, err := mutex.Lock(ctx)
	if err != nil {
		fmt.Println("result", outcome(err))
		return
	}
	defer func() { fmt.Println("result", outcome(mutex.Unlock())) }()
	fmt.Println("held", mutex.Token())
	for {
		select {
		case <-ctx.Done():
			fmt.Println("stopped")
			return
		case line := <-lines:
			key, ok := strings.CutPrefix(line, "lock ")
			if !ok { // "done" or "exit"
				return
			}
			fmt.Println("inner", outcome(locks.Do(ctx, key, func(context.Context, int64) error { return nil })))
		}
	}
}

func arguments() (args map[string]string, options []redislock.Option) {
	times := map[string]func(time.Duration) redislock.Option{
		"ttl": redislock.WithTTL, "wait": redislock.WithWait, "at_least": redislock.WithAtLeast,
	}
	args = map[string]string{}
	for _, arg := range os.Args[1:] {
		name, value, _ := strings.Cut(arg, "=")
		args[name] = value
		if option := times[name]; option != nil {
			d, err := time.ParseDuration(value + "ms")
			if err != nil {
				log.Fatal(err)
			}
			options = append(options, option(d))
		}
	}
	return args, options
}

func readLines() <-chan string {
	lines := make(chan string)
	go func() {
		defer close(lines)
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			lines <- input.Text()
		}
	}()
	return lines
}

func outcome(err error) string {
	kind := "error"
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, redislock.ErrLost):
		kind = "lost"
	case errors.Is(err, redislock.ErrQuarantine):
		kind = "quarantine"
	case errors.Is(err, redislock.ErrDeadlock):
		kind = "deadlock"
	case errors.Is(err, redislock.ErrNested):
		kind = "nested"
	case errors.Is(err, redislock.ErrTaken):
		kind = "taken"
	}
	return kind + " " + err.Error()
}
