package rollcall

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

// streamKey is the metadata entry with the control values in docs/devices/protocol.md#streams.
const streamKey = "rollcall-stream"

// streamRequests sends the requests of one stream. Only the two ends of a stream have state, so each
// request can be repeated through any node.
type streamRequests struct {
	client   *Client
	id       string
	template Request

	mu sync.Mutex
	// node is used until a request fails. With all nodes in turn, any hung node would stall the stream.
	node int
	// aliveAt is the last time at which the device was known to be connected.
	aliveAt time.Time
}

type streamRequest struct {
	control string
	payload []byte
	timeout time.Duration
	// A repeat waits for after, if set. The device may now have a slower network, on which concurrent
	// parts would all be late.
	after <-chan struct{}
}

type streamResponse struct {
	status  string
	payload []byte
	// elapsed is the duration of the successful attempt.
	elapsed  time.Duration
	repeated bool
	err      *Error
}

// send repeats a request until the device replies, or the stream must be given up.
func (s *streamRequests) send(ctx context.Context, request streamRequest) streamResponse {
	began := time.Now()
	for failures, renewals := 0, 0; ; failures++ {
		response := s.attempt(ctx, request, failures > 0)
		switch err := response.err; {
		case response.status == "gone":
			return s.cut(ReasonDeviceLost, errors.New("the device has ended the stream: its agent has stopped, or had no contact with this caller for too long"))
		case err == nil:
			return response
		case ctx.Err() != nil:
			return streamResponse{err: contextError(ctx, Executed)}
		case err.Reason == ReasonUnauthenticated && err.resend && renewals < maxResends:
			renewals++
		case endsStream(err):
			return streamResponse{err: err.with(Executed)}
		case !isCongestion(err) && min(time.Since(began), s.silence()) >= streamIdle:
			return s.cut(ReasonDeviceLost, fmt.Errorf("the device was unreachable for %v: %s", streamIdle, err.Message))
		}
		if request.after != nil {
			<-request.after
		}
		s.client.sleep(ctx, backoff(failures, partBackoffMin, partBackoffMax))
	}
}

func (s *streamRequests) attempt(ctx context.Context, request streamRequest, repeated bool) streamResponse {
	call := s.template
	call.Payload, call.Metadata = request.payload, withControl(call.Metadata, request.control)
	began := time.Now()
	t := terms{deadline: began.Add(request.timeout), idempotent: true}
	// A part is sized to take a few seconds, so it needs extra time only if that has proved wrong.
	if repeated {
		t.upload = len(request.payload)
	}
	s.mu.Lock()
	node := s.node
	s.mu.Unlock()

	var reply *Reply
	node, err := s.client.attempt(ctx, t, node, func(conn *conn, token string) (err *Error) {
		reply, err = conn.invoke(ctx, token, t.deadline, nil, wireRequest{Request: &call})
		return err
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.node, s.aliveAt = node, time.Now()
		return streamResponse{reply.Metadata[streamKey], reply.Payload, time.Since(began), repeated, nil}
	}
	if ctx.Err() == nil {
		s.node = node + 1
	}
	if isCongestion(err) && began.After(s.aliveAt) {
		s.aliveAt = began
	}
	return streamResponse{err: err}
}

func (s *streamRequests) silence() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.aliveAt)
}

func (s *streamRequests) cut(reason Reason, cause error) streamResponse {
	err := localError(codes.Aborted, reason, Executed, cause)
	err.DeviceID = s.template.DeviceID
	return streamResponse{err: err}
}

func (s *streamRequests) unexpected(status string) *Error {
	return s.cut(ReasonDeviceError, fmt.Errorf("the device sent the invalid stream status %.80q", status)).err
}

func withControl(metadata map[string]string, control string) map[string]string {
	extended := make(map[string]string, len(metadata)+1)
	maps.Copy(extended, metadata)
	extended[streamKey] = control
	return extended
}

// isCongestion reports whether the device is connected, but its reply is late.
func isCongestion(err *Error) bool {
	return err.Reason == ReasonDeviceBusy || err.Reason == ReasonDeadline && (err.Stage == "write" || err.Stage == "device")
}

func endsStream(err *Error) bool {
	switch err.Reason {
	case ReasonDeviceError, ReasonRejected, ReasonDeviceDisabled, ReasonActionUnknown, ReasonPermissionDenied,
		ReasonInvalidArgument, ReasonPayloadTooLarge:
		return true
	case ReasonUnauthenticated:
		// A failure of Config.TokenFunc may be temporary.
		return err.cause == nil
	}
	return errors.Is(err, ErrClosed)
}

// A part is a read or write in flight.
type part struct {
	// size counts against the window, and allowed is the size that the part could have had.
	size, allowed int
	// done is closed when this part and all earlier ones have their response.
	done     chan struct{}
	response streamResponse
}

// A pipeline has the parts that one direction of a stream has in flight, oldest first.
type pipeline struct {
	parts []*part
	bytes int
}

// start runs send in the background, passing it the done channel of the previous part, or nil.
func (p *pipeline) start(size, allowed int, send func(after <-chan struct{}) streamResponse) {
	var after chan struct{}
	if len(p.parts) > 0 {
		after = p.parts[len(p.parts)-1].done
	}
	next := &part{size: size, allowed: allowed, done: make(chan struct{})}
	p.parts, p.bytes = append(p.parts, next), p.bytes+size
	go func() {
		defer close(next.done)
		next.response = send(after)
		if after != nil {
			<-after
		}
	}()
}

// pop waits for the oldest part, and removes it.
func (p *pipeline) pop() *part {
	oldest := p.parts[0]
	<-oldest.done
	p.parts, p.bytes = slices.Delete(p.parts, 0, 1), p.bytes-oldest.size
	return oldest
}
