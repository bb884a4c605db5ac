package rollcall

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"rollcall.example/rollcall.git/agent/go/internal/testcluster"
)

// TestWithOneNode runs the tests that can share a node. Each has a device and a group of its own.
func TestWithOneNode(t *testing.T) {
	cluster := testcluster.Start(t, 1)
	for name, test := range map[string]func(*testing.T, *device){
		"calls":          testCalls,
		"failures":       testFailures,
		"cancellation":   testCancellation,
		"traces":         testTraces,
		"credentials":    testCredentials,
		"broadcast":      testBroadcast,
		"devices":        testDevices,
		"commands":       testCommands,
		"rollouts":       testRollouts,
		"forced cancel":  testForcedCancel,
		"events":         testEvents,
		"API":            testAPI,
		"stream":         testStream,
		"stream ends":    testStreamEnds,
		"net.Conn":       testNetConn,
		"tunnel ends":    testTunnelEnds,
		"upload":         testUpload,
		"idle tunnel":    testIdleTunnel,
		"HTTP":           testHTTP,
		"SSH":            testSSH,
		"renewed token":  testRenewedToken,
		"slow upload":    testSlowUpload,
		"large calls":    testLargeCalls,
		"cancelled dial": testCancelledDial,
		"slow tunnel":    testSlowTunnel,
		"hung address":   testHungAddress,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, startDevice(t, cluster, cluster.Servers))
		})
	}
}

// A device is an agent whose handlers the test controls. Its ID is also the name of its group.
type device struct {
	cluster *testcluster.Cluster
	id      string
	client  *Client
	events  io.Writer
	// The action "manual" passes its calls to handlers, and the action "tcp" its connections to accepted.
	handlers chan handler
	accepted chan *net.TCPConn
}

type handler struct {
	http.ResponseWriter
	cancelled <-chan struct{}
	// finish ends the reply, and aborts it after false.
	finish chan bool
}

func (h handler) send(data []byte) {
	h.Write(data)
	h.ResponseWriter.(http.Flusher).Flush()
}

func startDevice(t *testing.T, cluster *testcluster.Cluster, servers []string) *device {
	d := &device{cluster: cluster, id: rand.Text(), handlers: make(chan handler, 64), accepted: make(chan *net.TCPConn, 64)}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := handler{w, r.Context().Done(), make(chan bool, 1)}
		d.handlers <- h
		select {
		case complete := <-h.finish:
			if !complete {
				panic(http.ErrAbortHandler)
			}
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(web.Close)
	d.events = cluster.Agent(t, servers, "--device-id", d.id, "--group", d.id, "--capacity", "1000",
		"--action", "echo=echo", "--action", "fail=exec:false", "--action", "size=exec:wc -c",
		"--action", "trace=exec:printenv TRACEPARENT", "--action", "manual="+web.URL,
		"--action", "tcp=tcp:"+testcluster.Serve(t, func(conn *net.TCPConn) { d.accepted <- conn }),
		"--action", "mirror=tcp:"+testcluster.Serve(t, func(conn *net.TCPConn) {
			io.Copy(conn, conn)
			conn.Close()
		}))
	for _, address := range cluster.APIs {
		d.awaitReachable(t, address)
	}
	d.client = d.connect(t, Config{})
	return d
}

// awaitReachable waits for a tunnel, which also needs the cluster's feature level to have risen.
func (d *device) awaitReachable(t *testing.T, address string) {
	client := d.connect(t, Config{Nodes: []string{"https://" + address}})
	defer client.Close()
	eventually(t, "the device is reachable", func() bool {
		request := d.request("mirror", nil)
		request.ConnectWait = time.Second
		_, err := client.Dial(t.Context(), request)
		return err == nil
	})
}

// connect returns a client, by default for all nodes and with a valid token.
func (d *device) connect(t *testing.T, config Config) *Client {
	if config.Nodes == nil {
		for _, address := range d.cluster.APIs {
			config.Nodes = append(config.Nodes, "https://"+address)
		}
	}
	if config.Token+config.TokenFile+config.CertFile == "" {
		config.Token = d.cluster.Token("shop", time.Now().Add(time.Hour))
	}
	config.CAFile = cmp.Or(config.CAFile, d.cluster.File("ca.pem"))
	return newClient(t, config)
}

func (d *device) request(action string, payload []byte) Request {
	return Request{Group: d.id, Action: action, Payload: payload}
}

func (d *device) echo(ctx context.Context, client *Client, payload []byte) error {
	reply, err := client.Call(ctx, d.request("echo", payload))
	if err == nil && !bytes.Equal(reply.Payload, payload) {
		return errors.New("the reply differs from the payload")
	}
	return err
}

func (d *device) dial(t *testing.T, client *Client, action string) *Tunnel {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	conn, err := client.Dial(ctx, d.request(action, nil))
	check(t, err)
	check(t, conn.SetDeadline(time.Now().Add(3*patience)))
	return conn.(*Tunnel)
}

func (d *device) subscribe(t *testing.T, client *Client) *Subscription {
	t.Helper()
	subscription, err := client.Subscribe(bounded(t), EventFilter{Group: d.id, Topic: "line"})
	check(t, err)
	return subscription
}

// mirror checks that size random bytes come back through conn.
func mirror(conn net.Conn, size int) error {
	sent, received := random(size), make([]byte, size)
	written := make(chan error, 1)
	go func() {
		_, err := conn.Write(sent)
		written <- err
	}()
	if _, err := io.ReadFull(conn, received); err != nil {
		return err
	}
	if !bytes.Equal(received, sent) {
		return errors.New("the tunnel returned other bytes")
	}
	return <-written
}
