package rollcall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// errRedial is returned to gRPC when it needs a second TCP connection. It does so only for a request
// that it has not sent, or that the node has declared unprocessed.
var errRedial = errors.New("the Rollcall node closed the connection before it read the request")

// A conn is a gRPC channel that is tied to one TCP connection.
//
// The pool reconnects instead of gRPC, so that the client can tell an unsent request from a lost one,
// and can leave a silent node without failing the calls in flight. A conn is retired when the node
// sends GOAWAY, disconnects or falls silent, or when a large reply congests it. It then takes no new
// requests, and closes after its last.
type conn struct {
	channel *grpc.ClientConn
	socket  *socket
	muxes   muxSet
	streams streamLimit
	// lifetime ends when the connection is closed.
	lifetime context.Context
	close    context.CancelFunc

	retired atomic.Bool
	users   atomic.Int64
	// uploads is the total size of the requests in flight.
	uploads atomic.Int64
	// begun and ended count the attempts of calls.
	begun, ended atomic.Int64
	// roundTrip is the time.Duration of the fastest response so far, and at most resultGrace.
	roundTrip atomic.Int64
}

// A socket records the progress of a TCP connection.
type socket struct {
	net.Conn
	opened time.Time
	// lastRead is a time.Duration since opened.
	lastRead atomic.Int64
	received atomic.Int64
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if n > 0 {
		s.received.Add(int64(n))
		s.lastRead.Store(int64(time.Since(s.opened)))
	}
	return n, err
}

func (s *socket) silence() time.Duration {
	return time.Since(s.opened) - time.Duration(s.lastRead.Load())
}

// connect opens a connection to e at host, which lasts at most as long as ctx.
func connect(ctx context.Context, e endpoint, host string) (*conn, error) {
	credentials, err := e.credentials()
	if err != nil {
		return nil, err
	}
	tcp, err := e.dialTCP(ctx, host)
	if err != nil {
		return nil, err
	}
	c := &conn{socket: &socket{Conn: tcp, opened: time.Now()}}
	c.roundTrip.Store(int64(resultGrace))
	var dialed atomic.Bool
	c.channel, err = grpc.NewClient("passthrough:///"+url.PathEscape(e.String()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if dialed.Swap(true) {
				c.retired.Store(true)
				return nil, errRedial
			}
			return c.socket, nil
		}),
		grpc.WithTransportCredentials(limitCredentials{credentials, &c.streams}),
		grpc.WithUserAgent("rollcall-go"),
		grpc.WithIdleTimeout(0),
		grpc.WithStaticStreamWindowSize(windowBytes),
		grpc.WithStaticConnWindowSize(windowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)),
	)
	if err != nil {
		tcp.Close()
		return nil, err
	}
	c.lifetime, c.close = context.WithCancel(ctx)
	context.AfterFunc(c.lifetime, func() {
		c.retired.Store(true)
		tcp.Close()
		c.channel.Close()
	})
	if err := c.handshake(); err != nil {
		c.close()
		return nil, err
	}
	go c.supervise()
	go func() {
		c.channel.WaitForStateChange(c.lifetime, connectivity.Ready)
		c.retired.Store(true)
	}()
	return c, nil
}

// handshake waits for the response to a first probe, for as long as bytes keep arriving.
func (c *conn) handshake() error {
	result := make(chan error, 1)
	go func() { result <- c.probe() }()
	for c.socket.silence() < connectStall {
		select {
		case err := <-result:
			if err != nil && c.channel.GetState() != connectivity.Ready {
				return errors.New(status.Convert(err).Message())
			}
			return nil
		case <-time.After(tick):
		}
	}
	return fmt.Errorf("the handshake made no progress for %v", connectStall)
}

// probe makes the node send something. gRPC's keepalive pings cannot be sent often enough, and close
// a connection whose ping merely waits behind an upload.
func (c *conn) probe() error {
	ctx, cancel := context.WithTimeout(c.lifetime, defaultTimeout)
	defer cancel()
	stream, err := c.channel.NewStream(ctx, &grpc.StreamDesc{}, grpc_health_v1.Health_Check_FullMethodName)
	if err != nil {
		return err
	}
	// NewStream has waited for the handshakes, so they are not measured.
	defer c.recordResponse(time.Now())
	if err := stream.SendMsg(&grpc_health_v1.HealthCheckRequest{}); err != nil {
		return err
	}
	return stream.RecvMsg(&grpc_health_v1.HealthCheckResponse{})
}

// recordResponse lowers roundTrip. If it overwrites a concurrent update, a later response corrects that.
func (c *conn) recordResponse(sent time.Time) {
	if elapsed := int64(time.Since(sent)); elapsed < c.roundTrip.Load() {
		c.roundTrip.Store(elapsed)
	}
}

// nodeTimeout returns the timeout to send for a request that ends at deadline. The node's timer starts
// half a round trip later, and its error needs the other half to arrive before ctx ends.
func (c *conn) nodeTimeout(ctx context.Context, deadline time.Time) time.Duration {
	left := time.Until(deadline)
	if end, ok := ctx.Deadline(); ok && left > 0 {
		spare := max(end.Sub(deadline)-contextMargin, 0)
		left -= min(max(time.Duration(c.roundTrip.Load())-spare, 0), left/2)
	}
	return left
}

// supervise runs the periodic checks, and closes the connection when it is dead or no longer needed.
func (c *conn) supervise() {
	defer c.close()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	// Counting ticks keeps a pause of this process from being blamed on the node.
	var silence, congested time.Duration
	var endedBefore int64
	for !c.retired.Load() || c.users.Load() > 0 {
		select {
		case <-ticker.C:
		case <-c.lifetime.Done():
			return
		}
		received := c.socket.received.Swap(0)
		c.muxes.check(c, received)
		ended := c.ended.Load()
		if congested += tick; received < blockedBytes || ended != endedBefore || ended == c.begun.Load() {
			congested = 0
		} else if congested >= congestedAfter {
			c.retired.Store(true)
		}
		endedBefore = ended
		silence += tick
		switch {
		case received > 0:
			silence = 0
		case silence == probeAfter:
			go c.probe()
		case silence >= closeAfter+time.Duration(c.uploads.Load()/minUploadRate)*time.Second:
			// After GOAWAY no probe can be sent, so a healthy connection may be silent too.
			if c.channel.GetState() == connectivity.Ready || silence > closeUnprobedAfter {
				return
			}
		}
	}
}

// acquire reserves the connection for a request, unless it is retired.
func (c *conn) acquire() bool {
	// This also covers a pause of this process, during which the node may have closed the connection.
	if c.socket.silence() > retireAfter {
		c.retired.Store(true)
	}
	c.users.Add(1)
	if c.retired.Load() {
		c.release()
		return false
	}
	return true
}

func (c *conn) release() { c.users.Add(-1) }

// hasCapacity reports whether a request could start immediately.
func (c *conn) hasCapacity(mayMultiplex bool) bool {
	m := c.muxes.current.Load()
	return mayMultiplex && m != nil && !m.retired.Load() || !c.streams.isFull()
}

// unary makes one attempt of a unary method.
func (c *conn) unary(ctx context.Context, token string, deadline time.Time, method string, in, out any, options ...grpc.CallOption) *Error {
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(resultGrace))
	defer cancel()
	stream, failure := c.newStream(ctx, token, &grpc.StreamDesc{}, method, options...)
	if failure != nil {
		return failure
	}
	err := stream.SendMsg(in)
	if err == nil {
		err = stream.RecvMsg(out)
	}
	if err != nil {
		return rpcError(ctx, err)
	}
	return nil
}

// newStream starts a gRPC request, and keeps the connection open until the request has finished.
func (c *conn) newStream(ctx context.Context, token string, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, *Error) {
	if !c.streams.take(requestHeadroom) {
		return nil, errNoStream
	}
	c.users.Add(1)
	release := sync.OnceFunc(func() {
		c.streams.free()
		c.release()
	})
	options = append(slices.Clip(options), grpc.OnFinish(func(error) { release() }))
	stream, err := c.channel.NewStream(authorize(ctx, token), kind, method, options...)
	if err != nil {
		release()
		return nil, rpcError(ctx, err).with(NotExecuted)
	}
	return stream, nil
}
