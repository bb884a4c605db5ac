package rollcall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

// processOutput is the content type of a tunnel to a process, whose output ends only once it has succeeded.
const processOutput = "application/vnd.rollcall.process-output"

// A Tunnel connects to a TCP port or a program of a device. It is the [net.Conn] that [Client.Dial] returns.
type Tunnel struct {
	stream *Stream
	writer *tunnelWriter
	// input is a net.Pipe to the writer, and provides the write deadline.
	input         net.Conn
	writeDeadline atomic.Pointer[time.Time]
	// writes counts the calls of Write in progress.
	writes              atomic.Int32
	closed, writeClosed atomic.Bool
}

// Dial opens a [*Tunnel] to an action such as "tcp:HOST:PORT" of rollcall-agent. The request must have
// no payload. As with [net.Dialer], ctx does not affect the connection once Dial has returned.
//
// The tunnel continues when the device reconnects or a node fails.
func (c *Client) Dial(ctx context.Context, request Request) (net.Conn, error) {
	stream, err := c.openTunnel(ctx, request)
	if err != nil {
		return nil, err
	}
	if stream.maxInput == 0 {
		stream.Close()
		cause := errors.New("the call ran, but opened no tunnel: the device or the node does not support them")
		return nil, localError(codes.FailedPrecondition, ReasonActionUnknown, Executed, cause)
	}
	input, source := net.Pipe()
	return &Tunnel{stream: stream, input: input, writer: startTunnelWriter(stream, source)}, nil
}

// openTunnel returns as soon as ctx ends, but lets the opening call continue for a while. Only its reply
// has the ID with which to close the tunnel, which would otherwise occupy the device until it expires.
func (c *Client) openTunnel(ctx context.Context, request Request) (*Stream, error) {
	if ctx.Err() != nil {
		return nil, contextError(ctx, NotExecuted)
	}
	if deadline, ok := ctx.Deadline(); ok && request.Timeout == 0 {
		request.Timeout = max(time.Until(deadline), 0) + abandonedDialWait
	}
	request.Labels, request.Metadata = maps.Clone(request.Labels), maps.Clone(request.Metadata)
	lifetime := context.WithoutCancel(ctx)
	opening, cancel := context.WithCancel(lifetime)
	var stream *Stream
	result := make(chan error)
	go func() {
		defer cancel()
		var err error
		stream, err = c.openStream(opening, lifetime, request, "tunnel")
		select {
		case result <- err:
		case <-ctx.Done():
			if err == nil {
				stream.Close()
			}
		}
	}()
	select {
	case err := <-result:
		return stream, err
	case <-ctx.Done():
		time.AfterFunc(abandonedDialWait, cancel)
		return nil, contextError(ctx, Unknown)
	}
}

// Dialer returns a function for fields such as DialContext of [net/http.Transport]. It opens a tunnel
// to the device whose ID is the host of the address. The action determines the port.
func (c *Client) Dialer(group, action string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		device, _, err := net.SplitHostPort(address)
		if err != nil || device == "" || !strings.HasPrefix(network, "tcp") {
			return nil, invalidArgument("cannot dial %s %q: expected tcp and DEVICE:PORT", network, address)
		}
		return c.Dial(ctx, Request{Group: group, Action: action, DeviceID: device})
	}
}

// Read returns [io.EOF] when the server has closed its side, and an [*Error] if the tunnel was cut.
func (t *Tunnel) Read(p []byte) (int, error) {
	n, err := t.stream.Read(p)
	if err != nil && t.closed.Load() {
		err = net.ErrClosed
	}
	return n, err
}

// Write buffers p, and blocks while the buffer is full. As with TCP, a later Read or Write reports a
// failure to deliver it.
func (t *Tunnel) Write(p []byte) (int, error) {
	t.writes.Add(1)
	defer t.writes.Add(-1)
	n, err := t.input.Write(p)
	switch {
	case !errors.Is(err, io.ErrClosedPipe):
		return n, err
	case t.closed.Load() || t.writeClosed.Load():
		return n, net.ErrClosed
	}
	<-t.writer.done
	return n, t.writer.err
}

// CloseWrite ends the input after the bytes written so far. The server can still send.
func (t *Tunnel) CloseWrite() error {
	t.writeClosed.Store(true)
	t.input.Close()
	return t.checkOpen()
}

// Close ends the input after the bytes written so far, and discards further output.
//
// For a "tcp:" action, Close returns immediately, as with TCP, and the buffered input is sent in the
// background. Call [Client.Close] before your program exits, to wait for that.
//
// For a "pipe:" action, Close waits for the device's program, and returns an [*Error] unless it has
// succeeded. The program is killed at the write deadline or, without one, a minute after it last
// accepted input. To abandon an upload, set a deadline in the past before Close.
//
// If Close interrupts a Write, or the device accepts nothing for a minute, the connection is reset, so
// that the server does not take the input for complete.
func (t *Tunnel) Close() error {
	if t.closed.Swap(true) {
		return net.ErrClosed
	}
	t.stream.flushing.Store(true)
	t.stream.endOutput(net.ErrClosed)
	if t.writes.Load() > 0 {
		t.stream.cancel(net.ErrClosed)
	}
	if t.stream.Head.ContentType == processOutput {
		return t.finishProcess()
	}
	t.input.Close()
	go func() {
		t.writer.wait(t.writer.done)
		t.stream.Close()
	}()
	return nil
}

// finishProcess ends the input and waits for the end of the output, because closing the stream kills the
// process.
func (t *Tunnel) finishProcess() error {
	s := t.stream
	switch deadline := t.writeDeadline.Load(); {
	case deadline == nil || deadline.IsZero():
		t.input.Close()
		t.writer.wait(s.complete)
	case time.Until(*deadline) > 0:
		t.input.Close()
		select {
		case <-s.complete:
		case <-s.lifetime.Done():
		case <-time.After(time.Until(*deadline)):
		}
	}
	// An earlier cause, such as the failure of the process, takes precedence.
	cause := fmt.Errorf("stopped waiting for the device's program to finish: %w", os.ErrDeadlineExceeded)
	s.cancel(localError(codes.DeadlineExceeded, ReasonDeadline, Executed, cause))
	<-s.finished
	select {
	case <-s.complete:
		return nil
	default:
		err := contextError(s.lifetime, Executed)
		errors.As(context.Cause(s.lifetime), &err)
		return err
	}
}

// SetDeadline sets the read and write deadlines. The tunnel remains usable after a timeout.
func (t *Tunnel) SetDeadline(deadline time.Time) error {
	t.SetReadDeadline(deadline)
	return t.SetWriteDeadline(deadline)
}

// SetReadDeadline implements [net.Conn].
func (t *Tunnel) SetReadDeadline(deadline time.Time) error {
	// A pipe rejects deadlines once its direction has ended, but a TCP connection does not.
	t.stream.output.SetReadDeadline(deadline)
	return t.checkOpen()
}

// SetWriteDeadline implements [net.Conn].
func (t *Tunnel) SetWriteDeadline(deadline time.Time) error {
	t.writeDeadline.Store(&deadline)
	t.input.SetWriteDeadline(deadline)
	return t.checkOpen()
}

func (t *Tunnel) checkOpen() error {
	if t.closed.Load() {
		return net.ErrClosed
	}
	return nil
}

// LocalAddr returns a placeholder, because a tunnel is not tied to a socket.
func (t *Tunnel) LocalAddr() net.Addr { return tunnelAddr("caller") }

// RemoteAddr returns "DEVICE:0". Packages such as ssh/knownhosts require a port.
func (t *Tunnel) RemoteAddr() net.Addr { return tunnelAddr(t.stream.Head.DeviceID) }

type tunnelAddr string

func (tunnelAddr) Network() string  { return "rollcall" }
func (a tunnelAddr) String() string { return net.JoinHostPort(string(a), "0") }
