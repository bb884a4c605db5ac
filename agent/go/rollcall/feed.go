package rollcall

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// A feed is the response to a server-streaming method whose messages have the type T.
type feed[T any] struct {
	client *Client
	ctx    context.Context
	close  context.CancelFunc
	stream grpc.ClientStream
	// first confirms the request, and is held until next is called.
	first    *T
	openedAt time.Time
}

// openFeed retries until the first message has arrived. The feed then lasts as long as ctx. request
// returns the message of an attempt, given the timeout for the node.
func openFeed[T any](ctx context.Context, c *Client, t terms, method string, request func(timeout time.Duration) any) (*feed[T], *Error) {
	var err *Error
	if t.upload, err = encodedSize(request(0)); err != nil {
		return nil, err
	}
	f := &feed[T]{client: c}
	err = c.retry(ctx, t, func(conn *conn, token string) *Error {
		f.ctx, f.close = context.WithCancel(ctx)
		timer := time.AfterFunc(time.Until(t.deadline)+resultGrace, f.close)
		err := f.begin(conn, token, method, request(conn.nodeTimeout(ctx, t.deadline)))
		if !timer.Stop() {
			err = deadlineError(Unknown)
		}
		if err != nil {
			f.close()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	f.openedAt = time.Now()
	return f, nil
}

func (f *feed[T]) begin(conn *conn, token, method string, request any) (err *Error) {
	if f.stream, err = conn.newStream(f.ctx, token, &grpc.StreamDesc{ServerStreams: true}, method); err != nil {
		return err
	}
	if err := f.stream.SendMsg(request); err != nil && err != io.EOF {
		return rpcError(f.ctx, err)
	}
	f.first, err = f.next()
	return err
}

// next returns the next message. Any end of the stream is an error.
func (f *feed[T]) next() (*T, *Error) {
	if first := f.first; first != nil {
		f.first = nil
		return first, nil
	}
	message := new(T)
	err := f.stream.RecvMsg(message)
	switch {
	case f.client.lifetime.Err() != nil:
		return nil, closedError(Unknown)
	case f.ctx.Err() != nil:
		return nil, contextError(f.ctx, Unknown)
	case err != nil:
		return nil, rpcError(f.ctx, err)
	}
	return message, nil
}

// A watch opens the successive feeds of an endless method.
type watch[T any] struct {
	client  *Client
	ctx     context.Context
	method  string
	request any
	// failures counts the attempts since a feed was last stable.
	failures int
}

func (w *watch[T]) open(timeout time.Duration) (*feed[T], *Error) {
	t := terms{deadline: deadlineFor(w.ctx, timeout, timeout), idempotent: true}
	return openFeed[T](w.ctx, w.client, t, w.method, func(time.Duration) any { return w.request })
}

// reopen replaces a feed that ended with err, and keeps trying for the client's timeout.
func (w *watch[T]) reopen(ended *feed[T], err *Error) (*feed[T], *Error) {
	ended.close()
	// A token may be about to be renewed.
	isTransient := func() bool { return err.Code == codes.Unauthenticated || mayRetry(err, true) }
	// After a change of the access rules, the next request shows whether the caller is still allowed.
	if !isTransient() && err.Code != codes.PermissionDenied {
		return nil, err
	}
	if time.Since(ended.openedAt) > stableFeed {
		w.failures = 0
	}
	for began := time.Now(); ; {
		if w.failures > 0 {
			w.client.sleep(w.ctx, backoff(w.failures, backoffMin, backoffMax))
		}
		w.failures++
		var next *feed[T]
		next, err = w.open(w.client.config.Timeout)
		if err == nil || !isTransient() || time.Since(began) > w.client.config.Timeout {
			return next, err
		}
	}
}
