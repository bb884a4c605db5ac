package rollcall

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

const packedFramesHeader = "rollcall-packed-frames"

// A mux carries many calls on one InvokeStream.
//
// Callers queue their calls, one goroutine sends all queued calls in one message, and another passes
// the results back. A call that is still queued has not run, whereas one that was sent may have.
// Tags are never reused, so the result of an abandoned call is simply dropped.
type mux struct {
	stream      grpc.ClientStream
	close       context.CancelFunc
	token       string
	tokenExpiry float64
	wakeWriter  chan struct{}
	// A retired stream takes no new calls, and closes after its last.
	retired atomic.Bool
	// starved is set if calls were waiting at the last check, and no result has arrived since.
	starved atomic.Bool
	// decoded is scratch space of the reading goroutine.
	decoded []taggedResult

	mu      sync.Mutex
	calls   map[uint64]*muxCall
	lastTag uint64
	// The calls with higher tags than lastSent are queued.
	lastSent uint64
	// cancels has the tags for which a cancel frame is due.
	cancels []uint64
}

type muxCall struct {
	request  []byte
	deadline time.Time
	// done receives exactly one result, when the call is removed from its stream.
	done chan muxResult
}

type muxResult struct {
	reply *Reply
	err   *Error
}

type taggedResult struct {
	tag uint64
	muxResult
}

var muxCallPool = sync.Pool{New: func() any { return &muxCall{done: make(chan muxResult, 1)} }}

// openMux returns nil if the node does not accept the stream. Unary calls then report the cause.
func openMux(conn *conn, token string) *mux {
	if !conn.streams.take(muxHeadroom) {
		return nil
	}
	ctx, cancel := context.WithCancel(conn.lifetime)
	context.AfterFunc(ctx, conn.streams.free)
	defer time.AfterFunc(defaultTimeout, cancel).Stop()
	ctx = metadata.AppendToOutgoingContext(authorize(ctx, token), packedFramesHeader, "true")
	kind := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := conn.channel.NewStream(ctx, kind, rollcallv1.InvokeService_InvokeStream_FullMethodName, rawMessages)
	var headers metadata.MD
	if err == nil {
		headers, err = stream.Header()
	}
	if err != nil || !slices.Contains(headers[packedFramesHeader], "true") {
		cancel()
		return nil
	}
	m := &mux{
		stream:      stream,
		close:       cancel,
		token:       token,
		tokenExpiry: tokenExpiry(token),
		wakeWriter:  make(chan struct{}, 1),
		calls:       map[uint64]*muxCall{},
	}
	go m.write()
	go m.read()
	return m
}

// call sends a call and waits for its result. It returns false if the stream cannot take the call.
func (m *mux) call(ctx context.Context, request wireRequest, deadline time.Time) (muxResult, bool) {
	call := muxCallPool.Get().(*muxCall)
	defer muxCallPool.Put(call)
	call.request, call.deadline = request.appendTo(call.request[:0]), deadline
	if len(call.request) > muxCallBytes {
		call.request = nil
		return muxResult{}, false
	}

	m.mu.Lock()
	if m.retired.Load() || len(m.calls)+len(m.cancels) >= muxCalls {
		m.mu.Unlock()
		return muxResult{}, false
	}
	m.lastTag++
	tag := m.lastTag
	m.calls[tag] = call
	m.mu.Unlock()
	m.wake()

	if cancelled := ctx.Done(); cancelled != nil {
		select {
		case result := <-call.done:
			return result, true
		case <-cancelled:
			m.mu.Lock()
			m.abandon(tag, contextError(ctx, Unknown))
			m.mu.Unlock()
		}
	}
	return <-call.done, true
}

func (m *mux) wake() {
	select {
	case m.wakeWriter <- struct{}{}:
	default:
	}
}

// finish ends a call, unless it has ended already. The caller holds m.mu.
func (m *mux) finish(tag uint64, result muxResult) {
	if call := m.calls[tag]; call != nil {
		delete(m.calls, tag)
		call.done <- result
	}
}

// abandon fails a call, and cancels it at the node if it was sent. The caller holds m.mu.
func (m *mux) abandon(tag uint64, err *Error) {
	if tag > m.lastSent {
		err = err.with(NotExecuted)
	} else if m.calls[tag] != nil {
		m.cancels = append(m.cancels, tag)
		m.wake()
	}
	m.finish(tag, muxResult{err: err})
}

func (m *mux) write() {
	ended := m.stream.Context().Done()
	var frames []byte
	for {
		select {
		case <-m.wakeWriter:
		case <-ended:
			return
		}
		// The scheduler runs a woken goroutine next, so without yielding, each message would have one call.
		if m.isBusy() {
			runtime.Gosched()
		}
		for frames = m.takeFrames(frames[:0]); len(frames) > 0; frames = m.takeFrames(frames[:0]) {
			if m.stream.SendMsg(packet(frames)) != nil {
				// The reader receives the cause.
				return
			}
		}
	}
}

func (m *mux) isBusy() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.calls) > 1
}

// takeFrames appends the frames of the next message.
func (m *mux) takeFrames(frames []byte) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.cancels) > 0 && len(frames) < packetBytes {
		frames = appendFrame(frames, m.cancels[0], frameCancel, nil)
		m.cancels = m.cancels[1:]
	}
	for m.lastSent < m.lastTag && len(frames) < packetBytes {
		m.lastSent++
		if call := m.calls[m.lastSent]; call != nil {
			frames = appendFrame(frames, m.lastSent, frameCall, call.request)
		}
	}
	return frames
}

func (m *mux) read() {
	defer m.close()
	var message []byte
	var err error
	for err == nil {
		if err = m.stream.RecvMsg(&message); err == nil {
			err = m.deliver(message)
		}
	}
	cause := rpcError(context.Background(), err)
	cause.resend = false
	m.mu.Lock()
	defer m.mu.Unlock()
	m.retired.Store(true)
	for tag := range m.calls {
		// Only a drain guarantees that the calls without a result did not run.
		if tag > m.lastSent || cause.isDraining() {
			m.finish(tag, muxResult{err: cause.unsent()})
		} else {
			m.finish(tag, muxResult{err: cause.with(Unknown)})
		}
	}
}

// deliver decodes the results in message before it takes the lock, for which new calls would wait.
func (m *mux) deliver(message []byte) error {
	err := eachResult(message, func(tag uint64, result muxResult) {
		m.decoded = append(m.decoded, taggedResult{tag, result})
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	m.starved.Store(false)
	for _, result := range m.decoded {
		if result.err != nil && result.err.isDraining() {
			m.retired.Store(true)
		}
		m.finish(result.tag, result.muxResult)
	}
	clear(m.decoded)
	m.decoded = m.decoded[:0]
	return err
}

// check fails the overdue calls, and reports whether the stream is still in use.
func (m *mux) check() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for tag, call := range m.calls {
		if late := now.Sub(call.deadline); late > resultGrace || late > 0 && tag > m.lastSent {
			m.abandon(tag, deadlineError(Unknown))
		}
	}
	m.starved.Store(len(m.calls) > 0)
	if m.retired.Load() && len(m.calls) == 0 {
		m.close()
		return false
	}
	return true
}
