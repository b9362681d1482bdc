package redislock

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func TestHowManyCommandsGetTimeForALogin(t *testing.T) {
	t.Parallel()
	const all = 6
	for name, c := range map[string]struct {
		size, minIdle, idle, busy, want int
		isUnreached, isUnknown          bool
	}{
		"before the first reply":           {size: 4, idle: 4, isUnreached: true, want: all},
		"unknown pool":                     {size: 4, idle: 4, isUnknown: true, want: all},
		"growing pool":                     {size: 4, busy: 1, want: all},
		"growing pool with MinIdleConns":   {size: 4, minIdle: 1, idle: 1, want: all},
		"an idle connection may be closed": {size: 4, idle: 1, want: 2},
		"a full pool may be closed":        {size: 4, idle: 4, want: 2},
		"the user holds half of the pool":  {size: 4, minIdle: 2, idle: 2, busy: 2, want: 2},
		"the user holds the whole pool":    {size: 4, busy: 4, want: 2},
		"pool of one":                      {size: 1, idle: 1, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			client := clientWithPool(t, c.size, c.idle, c.busy)
			client.Options().MinIdleConns = c.minIdle // The pool has its own copy, so it opens nothing in the background.
			ro := &router{redis: client}
			if c.isUnknown {
				ring := redis.NewRing(&redis.RingOptions{ContextTimeoutEnabled: true})
				defer ring.Close()
				ro.redis = ring
			}
			if !c.isUnreached {
				ro.lastReply.Store(1)
			}
			for round := range 2 { // The first round must leave nothing behind.
				if got := countPatient(ro, all); got != c.want {
					t.Errorf("round %d: %d commands instead of %d", round, got, c.want)
				}
			}
			if len(ro.patientCommands.byClient) != 0 {
				t.Error("the router keeps a client that has no commands")
			}
		})
	}
}

func TestASilentServerLeavesAnotherItsTimeForALogin(t *testing.T) {
	t.Parallel()
	ro := &router{redis: clientWithPool(t, 1, 1, 0)}
	ro.lastReply.Store(1)
	other := clientWithPool(t, 1, 1, 0)
	patient := 0
	whileUnanswered(ro, func(context.Context) {
		ro.redis = other
		patient = countPatient(ro, 1)
	})
	if patient != 1 {
		t.Error("the servers share one count")
	}
}

func TestAClientWithoutContextTimeoutsGetsNoLimitForALogin(t *testing.T) {
	t.Parallel()
	client := clientWithPool(t, 1, 0, 0)
	client.Options().ContextTimeoutEnabled = false
	if countPatient(&router{redis: client}, 1) != 0 {
		t.Error("the command has a deadline")
	}
}

// countPatient sends each command while the earlier ones are unanswered. It returns how many get handshakeTime.
func countPatient(ro *router, commands int) (patient int) {
	if commands == 0 {
		return 0
	}
	began := time.Now()
	whileUnanswered(ro, func(ctx context.Context) {
		if deadline, _ := ctx.Deadline(); deadline.Sub(began) >= handshakeTime {
			patient++
		}
		patient += countPatient(ro, commands-1)
	})
	return patient
}

// whileUnanswered sends a command, and calls f with its context before the reply.
func whileUnanswered(ro *router, f func(context.Context)) {
	user := stubClient{process: f}
	r := &request{router: ro, client: &Client{redis: user}, settings: &settings{keys: []string{"key"}}}
	_ = r.process(context.Background(), nil)
}

// stubClient calls a function instead of sending a command.
type stubClient struct {
	redis.UniversalClient
	process func(context.Context)
}

func (c stubClient) Process(ctx context.Context, _ redis.Cmder) error {
	c.process(ctx)
	return nil
}

// clientWithPool returns a client that has exactly these idle and busy connections.
func clientWithPool(t *testing.T, size, idle, busy int) *redis.Client {
	client := redis.NewClient(&redis.Options{
		PoolSize: size, ContextTimeoutEnabled: true, Protocol: 2, DisableIdentity: true,
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			conn, _ := net.Pipe()
			return refusingConn{conn}, nil
		},
	})
	t.Cleanup(func() { _ = client.Close() })
	for number := range idle + busy {
		conn := client.Conn()
		conn.Ping(t.Context())
		if number < idle {
			defer conn.Close() // This returns it to the pool.
		}
	}
	return client
}

// refusingConn answers each command with an error, which leaves the connection open.
type refusingConn struct{ net.Conn }

func (refusingConn) Write(data []byte) (int, error) { return len(data), nil }
func (refusingConn) Read(data []byte) (int, error)  { return copy(data, "-ERR refused\r\n"), nil }
