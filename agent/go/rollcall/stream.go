package rollcall

import (
	"context"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
)

// streamOpened matches the control value that opens a stream, with the largest part of a tunnel's input.
var streamOpened = regexp.MustCompile(`^more ([0-9a-f]{32})(?: ([0-9]{1,15}))?$`)

// A Stream is a reply that arrives as the device produces it. It is an [io.ReadCloser].
type Stream struct {
	// Head has the reply's device, content type and metadata. Its Payload is nil.
	Head Reply

	// requests is nil if the first reply was complete.
	requests *streamRequests
	// maxInput is the largest part that a tunnel accepts, and 0 for a streamed reply.
	maxInput int
	// watching is set while a `watch` request keeps the stream open.
	watching atomic.Bool
	// flushing is set once a tunnel is closed. Closing the client then waits for it to end.
	flushing atomic.Bool

	lifetime context.Context
	cancel   context.CancelCauseFunc
	// finished is closed once the device has been told to close the stream.
	finished chan struct{}
	// complete is closed once a tunnel's output has ended without a failure.
	complete chan struct{}
	// The output passes through a net.Pipe, which provides a tunnel's deadlines.
	output, sink net.Conn
	// end is the error that follows the output. It is set before sink is closed.
	end atomic.Pointer[error]
}

// Stream calls one device, and returns when its first output has arrived. The caller must close the
// stream. The request must not be idempotent.
//
// The request's Timeout limits only the wait for the first output, whereas ctx covers the whole stream.
// The stream continues when the device reconnects or a node fails.
func (c *Client) Stream(ctx context.Context, request Request) (*Stream, error) {
	return c.openStream(ctx, ctx, request, "open")
}

// openStream makes the opening call within ctx, and starts a stream that ends with lifetime.
func (c *Client) openStream(ctx, lifetime context.Context, request Request, kind string) (*Stream, error) {
	request.Metadata = withControl(request.Metadata, kind)
	head, err := c.Call(ctx, request)
	if err != nil {
		return nil, err
	}
	s := &Stream{Head: *head, finished: make(chan struct{}), complete: make(chan struct{})}
	s.Head.Payload = nil
	control := head.Metadata[streamKey]
	delete(head.Metadata, streamKey)
	// A device that does not stream may echo the request's metadata.
	if strings.HasPrefix(control, "more") {
		// The template keeps the fields that rules can test.
		s.requests = &streamRequests{client: c, node: c.pool.nextTurn(), template: Request{
			Namespace:   c.namespace(request.Namespace),
			Group:       request.Group,
			Action:      request.Action,
			Metadata:    request.Metadata,
			AffinityKey: request.AffinityKey,
			DeviceID:    head.DeviceID,
			RequestID:   head.RequestID,
		}}
		words := streamOpened.FindStringSubmatch(control)
		if words == nil {
			return nil, s.requests.unexpected(control)
		}
		s.requests.id = words[1]
		if size, err := strconv.ParseInt(words[2], 10, 64); err == nil && kind == "tunnel" {
			s.maxInput = int(min(size, maxWindow))
		}
	}

	c.closing.Lock()
	defer c.closing.Unlock()
	if c.lifetime.Err() != nil {
		return nil, closedError(Executed)
	}
	s.output, s.sink = net.Pipe()
	s.lifetime, s.cancel = context.WithCancelCause(lifetime)
	context.AfterFunc(s.lifetime, func() { s.endOutput(contextError(s.lifetime, Executed)) })
	c.streams.Go(func() {
		defer context.AfterFunc(c.lifetime, func() {
			if !s.flushing.Load() {
				s.cancel(ErrClosed)
			}
		})()
		s.run(head.Payload)
	})
	return s, nil
}

// Read returns [io.EOF] only if the reply is complete. If the handler fails or the stream is cut, it
// returns an [*Error] with the outcome [Executed], after the bytes that have arrived.
func (s *Stream) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	n, err := s.output.Read(p)
	if err == io.EOF {
		err = *s.end.Load()
	}
	return n, err
}

// Close stops the device's handler, and waits up to two seconds for the device to confirm. It
// interrupts a concurrent Read.
func (s *Stream) Close() error {
	s.cancel(net.ErrClosed)
	<-s.finished
	return nil
}

// endOutput makes Read return err, unless the output has ended already.
func (s *Stream) endOutput(err error) {
	s.end.CompareAndSwap(nil, &err)
	s.sink.Close()
}
