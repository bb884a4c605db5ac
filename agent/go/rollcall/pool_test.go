package rollcall

import (
	"context"
	"net"
	"runtime"
	"testing"

	"google.golang.org/grpc"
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
