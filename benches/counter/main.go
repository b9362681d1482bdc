// The service of examples/go-http with the original redsync, which repeats SET NX until it gets the lock.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math"
	"net/http"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func main() {
	address := flag.String("redis", "localhost:6379", "the server")
	listen := flag.String("listen", "localhost:8080", "the address of this service")
	delay := flag.Duration("delay", 0, "the time between two tries (default: 50 to 250 ms, as in redsync)")
	flag.Parse()
	r := redis.NewClient(&redis.Options{Addr: *address})
	locks := redsync.New(goredis.NewPool(r))
	// As in the example, only time limits the wait.
	options := []redsync.Option{redsync.WithTries(math.MaxInt)}
	if *delay > 0 {
		options = append(options, redsync.WithRetryDelay(*delay))
	}
	http.HandleFunc("POST /increment", func(w http.ResponseWriter, request *http.Request) {
		waiting, cancel := context.WithTimeout(request.Context(), 5*time.Second)
		defer cancel()
		mutex := locks.NewMutex("hits:lock", options...)
		if mutex.LockContext(waiting) != nil {
			http.Error(w, "the counter is busy: try again later", http.StatusServiceUnavailable)
			return
		}
		defer mutex.Unlock()
		hits, err := r.Get(request.Context(), "hits").Int64()
		if err == nil || err == redis.Nil {
			err = r.Set(request.Context(), "hits", hits+1, 0).Err()
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, hits+1)
	})
	log.Fatal(http.ListenAndServe(*listen, nil))
}
