package rollcall

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

// patience bounds every wait. No test depends on anything being faster.
const patience = 90 * time.Second

func long(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for long timeouts")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %.300s, want %.300s", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
	}
}

func wantIs(t *testing.T, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got %v, want %v", err, target)
	}
}

func wantText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func wantFailure(t *testing.T, err error, reason Reason, outcome Outcome) *Error {
	t.Helper()
	var failure *Error
	if !errors.As(err, &failure) || failure.Reason != reason || failure.Outcome != outcome {
		t.Fatalf("got %v, want %s (%s)", err, reason, outcome)
	}
	return failure
}

func eventually(t *testing.T, description string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatalf("timed out waiting until %s", description)
		}
	}
}

func await[T any](t *testing.T, values <-chan T) T {
	t.Helper()
	select {
	case value := <-values:
		return value
	case <-time.After(patience):
		t.Fatal("timed out")
		panic("unreachable")
	}
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func random(size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return data
}

func newClient(t *testing.T, config Config) *Client {
	t.Helper()
	config.Timeout = cmp.Or(config.Timeout, patience)
	client, err := New(config)
	check(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// warmUp waits until the client's next calls are multiplexed on every node, if that is enabled.
func warmUp(t *testing.T, c *Client) *Client {
	t.Helper()
	token, err := c.tokens(t.Context(), time.Now().Add(patience), 0)
	check(t, err)
	for i := range c.pool.nodes {
		eventually(t, "the InvokeStream is open", func() bool {
			node, conn, _ := c.pool.connected(i, terms{}, redialInterval)
			if conn == nil {
				return false
			}
			defer conn.release()
			return node == i && conn.muxes.get(conn, token, time.Time{}) != nil
		})
	}
	return c
}

// firstConn returns the oldest connection to the first node.
func firstConn(c *Client) *conn { return (*c.pool.nodes[0].conns.Load())[0] }

func startCall(ctx context.Context, client *Client, request Request) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := client.Call(ctx, request)
		result <- err
	}()
	return result
}

func nextEvent(t *testing.T, subscription *Subscription) Event {
	t.Helper()
	for event, err := range subscription.Events() {
		check(t, err)
		return event
	}
	t.Fatal("the subscription has ended")
	return Event{}
}

// bothWays runs test with multiplexed calls and with unary ones.
func bothWays(t *testing.T, test func(t *testing.T, config Config)) {
	t.Run("multiplexed", func(t *testing.T) { test(t, Config{}) })
	t.Run("unary", func(t *testing.T) { test(t, Config{DisableMultiplexing: true}) })
}
