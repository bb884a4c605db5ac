package rollcall

import (
	"context"
	"net"
	"runtime"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The first address responds only after the second has been dialed, which never responds.
func TestAddressesAreDialedConcurrently(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("it needs a second loopback address")
	}
	first, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer first.Close()
	_, port, _ := net.SplitHostPort(first.Addr().String())
	second, err := net.Listen("tcp", "127.0.0.2:"+port)
	check(t, err)
	defer second.Close()
	server := grpc.NewServer()
	defer server.Stop()
	go func() {
		if conn, err := second.Accept(); err == nil {
			defer conn.Close()
			server.Serve(first)
		}
	}()

	node := &newClient(t, Config{Nodes: []string{"http://127.0.0.1:" + port}}).pool.nodes[0]
	node.lastIP = "127.0.0.2"
	node.lookup = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1", "127.0.0.2"}, nil }
	_, err = node.dial(t.Context())
	check(t, err)
	equal(t, node.lastIP, "127.0.0.1")
}

func TestRequestsBeyondTheStreamLimitUseFurtherConnections(t *testing.T) {
	t.Parallel()
	bothWays(t, func(t *testing.T, config Config) {
		const calls = 60
		node := &mockNode{hang: true, maxStreams: 8}
		client := node.client(t, config)
		first := firstConn(client)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var results []<-chan error
		for range calls {
			// A call of this size needs its own stream.
			results = append(results, startCall(ctx, client, Request{Payload: make([]byte, muxCallBytes)}))
		}
		eventually(t, "all calls have arrived", func() bool { return len(node.received()) == calls })
		// The mock has no health service, so this error is its response.
		equal(t, status.Code(first.probe()), codes.Unimplemented)

		cancel()
		for _, result := range results {
			wantFailure(t, await(t, result), ReasonCancelled, Unknown)
		}
		eventually(t, "the streams are free", func() bool { return first.streams.open.Load() <= 1 })
	})
}

func TestFullConnectionStillTakesMultiplexedCalls(t *testing.T) {
	client := (&mockNode{maxStreams: 8}).client(t, Config{})
	for firstConn(client).streams.take(requestHeadroom) {
	}
	for connections, size := range []int{0, muxCallBytes} {
		check(t, <-startCall(t.Context(), client, Request{Payload: make([]byte, size)}))
		equal(t, len(*client.pool.nodes[0].conns.Load()), connections+1)
	}
}
