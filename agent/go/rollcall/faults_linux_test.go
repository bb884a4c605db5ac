package rollcall

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"rollcall.example/rollcall.git/agent/go/internal/testcluster"
)

// repeat runs step in the background, and fails the test if it fails. The returned function lets it
// run once more, and stops it.
func repeat(t *testing.T, step func() error) (finish func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for isLast := false; !isLast; time.Sleep(20 * time.Millisecond) {
			isLast = stopped.Load()
			if err := step(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

// traffic keeps making calls of both kinds, none of them idempotent, and keeps a tunnel busy.
func (d *device) traffic(t *testing.T, client *Client) (finish func()) {
	tunnel := d.dial(t, client, "mirror")
	finishers := []func(){repeat(t, func() error { return mirror(tunnel, 1000) })}
	for _, size := range []int{10, 100, muxCallBytes} {
		finishers = append(finishers, repeat(t, func() error { return d.echo(t.Context(), client, random(size)) }))
	}
	return func() {
		for _, finish := range finishers {
			finish()
		}
	}
}

// awaitGap emits events until the subscription has reconnected.
func (d *device) awaitGap(t *testing.T, subscription *Subscription) {
	defer repeat(t, func() error {
		_, err := fmt.Fprintln(d.events, "tick")
		return err
	})()
	for !nextEvent(t, subscription).AfterGap {
	}
}

func TestRollingRestartFailsNothing(t *testing.T) {
	cluster := testcluster.Start(t, 3)
	d := startDevice(t, cluster, cluster.Servers)
	defer d.traffic(t, warmUp(t, d.client))()
	for i, node := range cluster.Nodes {
		node.Stop(syscall.SIGTERM)
		node.Start(t)
		d.awaitReachable(t, cluster.APIs[i])
		warmUp(t, d.client)
	}
}

func TestConnectionAgeLosesNothing(t *testing.T) {
	long(t)
	cluster := testcluster.Start(t, 1, "--max-connection-age", "5s")
	d := startDevice(t, cluster, cluster.Servers)
	defer d.traffic(t, warmUp(t, d.client))()
	running := startCall(t.Context(), d.client, d.request("manual", nil))
	h := await(t, d.handlers)

	subscription := d.subscribe(t, d.client)
	emitted := 0
	defer repeat(t, func() error {
		emitted++
		_, err := fmt.Fprintln(d.events, emitted)
		return err
	})()
	// A subscriber that the machine stalls beyond the node's notice misses events, and must report that.
	for previous, seamless := 0, 0; seamless < 2; {
		feed := subscription.current
		event := nextEvent(t, subscription)
		number, err := strconv.Atoi(string(event.Payload))
		check(t, err)
		if number <= previous || number > previous+1 && !event.AfterGap {
			t.Fatalf("event %d follows %d, and AfterGap is %v", number, previous, event.AfterGap)
		}
		if subscription.current != feed && !event.AfterGap {
			seamless++
		}
		previous = number
	}
	h.finish <- true
	check(t, await(t, running))
}

func TestKilledNode(t *testing.T) { testLostNode(t, syscall.SIGKILL) }
func TestFrozenNode(t *testing.T) { testLostNode(t, syscall.SIGSTOP) }

// testLostNode loses node 1, which has all of the client's requests. The device is on node 0.
func testLostNode(t *testing.T, signal syscall.Signal) {
	cluster := testcluster.Start(t, 3)
	d := startDevice(t, cluster, cluster.Servers[:1])
	warmUp(t, d.client)
	throughVictim := func() *Client {
		d.client.pool.turn.Store(0)
		return d.client
	}
	// A stream takes the turn after that of its opening call.
	d.client.pool.turn.Store(2)
	tunnel := d.dial(t, d.client, "mirror")
	check(t, mirror(tunnel, 1000))
	subscription := d.subscribe(t, throughVictim())
	once := startCall(t.Context(), throughVictim(), d.request("manual", nil))
	await(t, d.handlers)
	idempotent := startCall(t.Context(), throughVictim(), Request{Group: d.id, Action: "manual", Idempotent: true})
	h := await(t, d.handlers)

	cluster.Nodes[1].Signal(signal)
	check(t, mirror(tunnel, 100_000))
	wantFailure(t, await(t, once), "", Unknown)
	// If the loss has cancelled the handler, the retry starts another one.
	h.finish <- true
	select {
	case h = <-d.handlers:
		h.finish <- true
		check(t, await(t, idempotent))
	case err := <-idempotent:
		check(t, err)
	}
	d.awaitGap(t, subscription)
	for _, client := range []*Client{throughVictim(), d.connect(t, Config{})} {
		check(t, d.echo(t.Context(), client, nil))
	}
	equal(t, len(d.handlers), 0)
}

func testRenewedToken(t *testing.T, d *device) {
	path := filepath.Join(t.TempDir(), "token")
	issue := func(lifetime time.Duration) {
		check(t, os.WriteFile(path, []byte(d.cluster.Token("shop", time.Now().Add(lifetime))), 0o600))
	}
	issue(15*time.Second - testcluster.ClockLeeway)
	client := warmUp(t, d.connect(t, Config{TokenFile: path}))
	subscription, idle := d.subscribe(t, client), d.dial(t, client, "mirror")
	defer d.traffic(t, client)()
	issue(time.Hour)
	// The node ends the subscription when the first token expires.
	d.awaitGap(t, subscription)
	check(t, mirror(idle, 1000))
}

func (d *device) slowClient(t *testing.T, kilobits int) *Client {
	return d.connect(t, Config{Nodes: []string{"https://" + testcluster.SlowLink(t, d.cluster.APIs[0], kilobits)}})
}

func TestDistantNodeTimesOutARoundTripBeforeTheContext(t *testing.T) {
	t.Parallel()
	bothWays(t, func(t *testing.T, config Config) {
		node := &mockNode{}
		config.Nodes = []string{"http://" + testcluster.SlowLink(t, strings.TrimPrefix(node.start(t), "http://"), 10_000)}
		client := warmUp(t, newClient(t, config))
		check(t, <-startCall(bounded(t), client, Request{}))
		for range client.Broadcast(bounded(t), BroadcastRequest{}) {
		}
		equal(t, len(node.received()), 2)
		for _, call := range node.received() {
			if margin := patience - call.GetTimeout().AsDuration(); margin < testcluster.SlowRoundTrip+contextMargin {
				t.Errorf("the node's timeout ends only %v before the context", margin)
			}
		}
	})
}

// The upload takes longer than closeAfter, and no probe can overtake it.
func testSlowUpload(t *testing.T, d *device) {
	long(t)
	client := d.slowClient(t, 32)
	defer repeat(t, func() error { return d.echo(t.Context(), client, nil) })()
	size, err := CallJSON[int](t.Context(), client, d.request("size", random(110_000)), nil)
	check(t, err)
	equal(t, size, 110_000)
}

// A large message fills the buffers on its path, so small calls must take another connection.
func testLargeCalls(t *testing.T, d *device) {
	client := warmUp(t, d.slowClient(t, 256))
	shared := firstConn(client)
	upload := startCall(t.Context(), client, d.request("manual", random(bulkBytes)))
	h := await(t, d.handlers)
	equal(t, shared.uploads.Load(), 0)
	h.finish <- true
	check(t, await(t, upload))

	download := startCall(t.Context(), client, d.request("manual", nil))
	h = await(t, d.handlers)
	h.send(random(250_000))
	h.finish <- true
	check(t, await(t, download))
	equal(t, shared.retired.Load(), true)
	check(t, d.echo(t.Context(), client, nil))
}

// The cancellation crosses the reply that opens the tunnel.
func testCancelledDial(t *testing.T, d *device) {
	client := warmUp(t, d.slowClient(t, 256))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		if conn, err := client.Dial(ctx, d.request("tcp", nil)); err == nil {
			conn.Close()
		}
	}()
	server := await(t, d.accepted)
	cancel()
	check(t, server.SetDeadline(time.Now().Add(streamIdle*3/4)))
	if _, err := server.Read(make([]byte, 1)); os.IsTimeout(err) {
		t.Fatal("the tunnel was left to expire at the device")
	}
}

func testSlowTunnel(t *testing.T, d *device) {
	client := d.slowClient(t, 256)
	defer repeat(t, func() error { return d.echo(t.Context(), client, nil) })()
	check(t, mirror(d.dial(t, client, "mirror"), 150_000))
}

// The first IP address of the node's name accepts connections, but never responds.
func testHungAddress(t *testing.T, d *device) {
	host, port, _ := net.SplitHostPort(d.cluster.APIs[0])
	other := host[:strings.LastIndex(host, ".")] + ".254"
	hung, err := net.Listen("tcp", net.JoinHostPort(other, port))
	check(t, err)
	defer hung.Close()
	node := &d.client.pool.nodes[0]
	node.lastIP = host
	node.lookup = func(context.Context, string) ([]string, error) { return []string{other, host}, nil }
	check(t, d.echo(t.Context(), d.client, nil))
}
