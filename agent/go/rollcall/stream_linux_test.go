package rollcall

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/net/nettest"

	"rollcall.example/rollcall.git/agent/go/internal/testcluster"
)

// openManual returns a stream whose first output has been read, and its handler.
func (d *device) openManual(ctx context.Context, t *testing.T) (*Stream, handler) {
	started := make(chan handler, 1)
	go func() {
		h := <-d.handlers
		h.send([]byte("first"))
		started <- h
	}()
	stream, err := d.client.Stream(ctx, d.request("manual", nil))
	check(t, err)
	equal(t, string(readAll(t, io.LimitReader(stream, 5))), "first")
	return stream, await(t, started)
}

func readAll(t *testing.T, reader io.Reader) []byte {
	t.Helper()
	data, err := io.ReadAll(reader)
	check(t, err)
	return data
}

func testStream(t *testing.T, d *device) {
	stream, h := d.openManual(bounded(t), t)
	equal(t, stream.Head.DeviceID, d.id)
	content := random(2 * maxWindow)
	go func() {
		h.send(content)
		h.finish <- true
	}()
	equal(t, readAll(t, stream), content)

	stream, err := d.client.Stream(bounded(t), d.request("echo", []byte("whole")))
	check(t, err)
	equal(t, string(readAll(t, stream)), "whole")
}

func testStreamEnds(t *testing.T, d *device) {
	stream, h := d.openManual(bounded(t), t)
	h.finish <- false
	_, err := io.ReadAll(stream)
	wantFailure(t, err, ReasonDeviceError, Executed)

	for _, cause := range []error{net.ErrClosed, context.Canceled, ErrClosed} {
		ctx, cancel := context.WithCancel(bounded(t))
		defer cancel()
		stream, h := d.openManual(ctx, t)
		switch cause {
		case net.ErrClosed:
			stream.Close()
		case ErrClosed:
			d.client.Close()
		default:
			cancel()
		}
		_, err := io.ReadAll(stream)
		wantIs(t, wantFailure(t, err, ReasonCancelled, Executed), cause)
		select {
		case <-h.cancelled:
		case <-time.After(streamIdle * 3 / 4):
			t.Fatalf("after %q, the stream was left to expire at the device", cause)
		}
	}
}

func testNetConn(t *testing.T, d *device) {
	nettest.TestConn(t, func() (near, far net.Conn, stop func(), err error) {
		if near, err = d.client.Dial(t.Context(), d.request("tcp", nil)); err != nil {
			return nil, nil, nil, err
		}
		far = <-d.accepted
		return near, far, func() {
			far.Close()
			near.Close()
		}, nil
	})
}

func testTunnelEnds(t *testing.T, d *device) {
	open := func() (*Tunnel, *net.TCPConn) {
		near, far := d.dial(t, d.client, "tcp"), await(t, d.accepted)
		far.SetDeadline(time.Now().Add(patience))
		return near, far
	}
	type halfCloser interface {
		net.Conn
		CloseWrite() error
	}
	halfClose := func(first, second halfCloser) {
		fmt.Fprint(first, "question")
		check(t, first.CloseWrite())
		equal(t, string(readAll(t, second)), "question")
		fmt.Fprint(second, "reply")
		check(t, second.Close())
		equal(t, string(readAll(t, first)), "reply")
		check(t, first.Close())
	}
	halfClose(open())
	near, far := open()
	halfClose(far, near)
	_, err := near.Write([]byte("late"))
	wantIs(t, err, net.ErrClosed)

	// A reset looks like the end of the data to neither side.
	near, far = open()
	far.SetLinger(0)
	far.Close()
	_, err = io.ReadAll(near)
	wantFailure(t, err, ReasonDeviceError, Executed)

	near, far = open()
	go near.Write(make([]byte, 64<<20))
	readAll(t, io.LimitReader(far, 1))
	near.Close()
	_, err = io.Copy(io.Discard, far)
	wantIs(t, err, syscall.ECONNRESET)

	_, err = d.client.Dial(t.Context(), d.request("echo", nil))
	wantFailure(t, err, ReasonActionUnknown, NotExecuted)

	// A program that closes a tunnel and its client loses no input.
	near, far = open()
	content := random(500_000)
	go func() {
		near.Write(content)
		near.Close()
		d.client.Close()
	}()
	equal(t, readAll(t, far), content)
}

func testUpload(t *testing.T, d *device) {
	image, group := filepath.Join(t.TempDir(), "image"), d.id+"-pipes"
	d.cluster.Agent(t, d.cluster.Servers, "--device-id", group, "--group", group, "--tunnel-capacity", "8",
		// The output exceeds the device's buffer, so the program finishes only if Close reads it.
		"--action", fmt.Sprintf("install=pipe:sh -c 'cat >%[1]s.part && head -c 6000000 /dev/zero && mv %[1]s.part %[1]s'", image),
		"--action", "reject=pipe:sh -c 'cat >/dev/null; echo bad digest >&2; exit 3'",
		"--action", "ignore=pipe:true", "--action", "hang=pipe:sleep 1000")
	content := random(100_000)
	upload := func(action string) net.Conn {
		conn, err := d.client.Dial(t.Context(), Request{Group: group, Action: action, ConnectWait: patience})
		check(t, err)
		_, err = conn.Write(content)
		check(t, err)
		return conn
	}

	conn := upload("install")
	check(t, conn.SetDeadline(time.Now().Add(-time.Second)))
	wantIs(t, wantFailure(t, conn.Close(), ReasonDeadline, Executed), os.ErrDeadlineExceeded)
	_, err := os.Stat(image)
	wantIs(t, err, os.ErrNotExist)

	check(t, upload("install").Close())
	installed, err := os.ReadFile(image)
	check(t, err)
	equal(t, installed, content)

	wantText(t, wantFailure(t, upload("reject").Close(), ReasonDeviceError, Executed), "bad digest")

	// A deadline does not change the result of a program that has finished.
	conn = upload("ignore")
	readAll(t, conn)
	check(t, conn.SetDeadline(time.Now()))
	check(t, conn.Close())

	conn = upload("hang")
	check(t, conn.SetWriteDeadline(time.Now().Add(time.Second)))
	wantFailure(t, conn.Close(), ReasonDeadline, Executed)
}

func testIdleTunnel(t *testing.T, d *device) {
	long(t)
	tunnel := d.dial(t, d.client, "mirror")
	eventually(t, "the tunnel has stopped polling", tunnel.stream.watching.Load)
	check(t, mirror(tunnel, 100_000))
}

func testHTTP(t *testing.T, d *device) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.Path) }))
	defer web.Close()
	d.cluster.Agent(t, d.cluster.Servers, "--device-id", "box-1", "--group", "boxes",
		"--action", "echo=echo", "--action", "web=tcp:"+web.Listener.Addr().String())
	check(t, <-startCall(t.Context(), d.client, Request{Group: "boxes", Action: "echo", ConnectWait: patience}))

	browser := &http.Client{Transport: &http.Transport{DialContext: d.client.Dialer("boxes", "web")}, Timeout: patience}
	for _, path := range []string{"/one", "/two"} {
		response, err := browser.Get("http://box-1" + path)
		check(t, err)
		equal(t, string(readAll(t, response.Body)), path)
		response.Body.Close()
		// The device has capacity for only one tunnel.
		browser.CloseIdleConnections()
	}
	_, err := browser.Get("http://box-2/")
	wantFailure(t, err, ReasonNotConnected, NotExecuted)
}

func testSSH(t *testing.T, d *device) {
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(random(ed25519.SeedSize)))
	check(t, err)
	go func() {
		config := &ssh.ServerConfig{NoClientAuth: true}
		config.AddHostKey(key)
		if _, _, requests, err := ssh.NewServerConn(<-d.accepted, config); err == nil {
			for request := range requests {
				request.Reply(true, request.Payload)
			}
		}
	}()
	conn, _, _, err := ssh.NewClientConn(d.dial(t, d.client, "tcp"), d.id+":22", &ssh.ClientConfig{HostKeyCallback: ssh.FixedHostKey(key.PublicKey())})
	check(t, err)
	payload := random(30_000)
	_, reply, err := conn.SendRequest("echo", true, payload)
	check(t, err)
	equal(t, reply, payload)
	check(t, conn.Close())
}

func TestLongPauseDoesNotCutAStream(t *testing.T) {
	long(t)
	cluster := testcluster.Start(t, 1)
	stream, h := startDevice(t, cluster, cluster.Servers).openManual(t.Context(), t)
	content := random(1 << 20)
	h.send(content)
	h.finish <- true
	time.Sleep(streamIdle + 15*time.Second)
	equal(t, readAll(t, stream), content)
}
