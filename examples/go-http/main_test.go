package main

import (
	"context"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// start starts the web service. The environment variable REDIS is the address of a server that has loaded redis-lock.
func start(t *testing.T) (*redis.Client, *httptest.Server) {
	address := os.Getenv("REDIS")
	if address == "" {
		t.Skip("set REDIS=host:port")
	}
	r := redis.NewClient(&redis.Options{Addr: address})
	r.Del(t.Context(), "hits", "hits:lock")
	service := httptest.NewServer(newService(r))
	t.Cleanup(service.Close)
	return r, service
}

func increment(ctx context.Context, service *httptest.Server) (string, error) {
	return post(ctx, service, http.Header{})
}

func post(ctx context.Context, service *httptest.Server, header http.Header) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, service.URL+"/increment", nil)
	if err != nil {
		return "", err
	}
	request.Header = header
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(string(body)), err
}

func TestTenClientsCountToAHundred(t *testing.T) {
	r, service := start(t)
	r.ConfigResetStat(t.Context())
	var clients sync.WaitGroup
	var replies sync.Map
	for range 10 {
		clients.Go(func() {
			for range 10 {
				hits, err := increment(t.Context(), service)
				if _, twice := replies.LoadOrStore(hits, true); err != nil || twice {
					t.Error("a second reply ", hits, err)
				}
			}
		})
	}
	clients.Wait()
	if hits := r.Get(t.Context(), "hits").Val(); hits != "100" {
		t.Error("the counter is ", hits)
	}
	if calls := r.Info(t.Context(), "commandstats").Val(); !strings.Contains(calls, "cmdstat_lock.commit:calls=100,") {
		t.Error("not every write is a commit: ", calls)
	}
}

// fault is a hook that replaces the way of the first commit.
type fault struct {
	once   sync.Once
	strike func(send func()) error
}

func (*fault) DialHook(next redis.DialHook) redis.DialHook { return next }

func (*fault) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (f *fault) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) (err error) {
		if cmd.Name() == "lock.commit" {
			f.once.Do(func() { err = f.strike(func() { _ = next(ctx, cmd) }) })
		}
		if err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func TestARepeatedRequestCountsOnce(t *testing.T) {
	for name, strike := range map[string]func(send func()) error{
		"death before the commit": func(func()) error { panic(http.ErrAbortHandler) },
		"death after the commit": func(send func()) error {
			send()
			panic(http.ErrAbortHandler)
		},
		"lost reply": func(send func()) error {
			send()
			return io.EOF
		},
	} {
		r, service := start(t)
		r.AddHook(&fault{strike: strike})
		header := http.Header{"Idempotency-Key": {rand.Text()}}
		for try := range 3 {
			reply, _ := post(t.Context(), service, header)
			if isAnswered := reply == "1"; isAnswered != (try > 0) {
				t.Errorf("%s: try %d has the reply %q", name, try, reply)
			}
		}
		if hits := r.Get(t.Context(), "hits").Val(); hits != "1" {
			t.Errorf("%s: the counter is %s", name, hits)
		}
	}
}

func TestAbandonedRequestsLeaveTheQueue(t *testing.T) {
	r, service := start(t)
	r.Do(t.Context(), "LOCK.ACQUIRE", "hits:lock", "somebody", 60_000)
	ctx, abandon := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for range 10 {
		clients.Go(func() {
			if hits, err := increment(ctx, service); err == nil {
				t.Error("a reply without the lock: ", hits)
			}
		})
	}
	waitFor(t, r, "waiters:10")
	abandon()
	waitFor(t, r, "waiters:0")
	clients.Wait()
	r.Do(t.Context(), "LOCK.RELEASE", "hits:lock", "somebody")
	if hits, err := increment(t.Context(), service); hits != "1" {
		t.Error("the next request got ", hits, err)
	}
}

func TestSIGTERMEmptiesTheQueue(t *testing.T) {
	r, service := start(t)
	r.Do(t.Context(), "LOCK.ACQUIRE", "hits:lock", "somebody", 60_000)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done, answer := make(chan error), make(chan string)
	go func() { done <- serve(listener, service.Config.Handler) }()
	go func() {
		text, _ := increment(t.Context(), &httptest.Server{URL: "http://" + listener.Addr().String()})
		answer <- text
	}()
	waitFor(t, r, "waiters:1")
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err, text := <-done, <-answer; err != nil || text != "the counter is not available" {
		t.Error(err, text)
	}
	if info := r.Do(t.Context(), "LOCK.INFO", "hits:lock").String(); !strings.Contains(info, "waiters:0") {
		t.Error(info)
	}
}

// waitFor waits until the reply to LOCK.INFO contains the given text.
func waitFor(t *testing.T, r *redis.Client, text string) {
	t.Helper()
	for range 1000 {
		if strings.Contains(r.Do(t.Context(), "LOCK.INFO", "hits:lock").String(), text) {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
	t.Fatal("LOCK.INFO does not say ", text)
}
