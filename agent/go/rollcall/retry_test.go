package rollcall

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
)

func TestRetryRules(t *testing.T) {
	t.Parallel()
	lost := &Error{Code: codes.Aborted, Reason: ReasonDeviceLost, Outcome: Unknown}
	late := &Error{Code: codes.DeadlineExceeded, Reason: ReasonDeadline, Outcome: Unknown}
	executed := &Error{Code: codes.Aborted, Reason: ReasonReplyLost, Outcome: Executed}
	busy := func(delay time.Duration) *Error {
		return &Error{Code: codes.ResourceExhausted, Reason: ReasonDeviceBusy, Outcome: NotExecuted, RetryAfter: delay}
	}
	for name, c := range map[string]struct {
		failures   []*Error
		idempotent bool
		attempts   int
		want       *Error
	}{
		"unavailable":               {[]*Error{errUnreachable}, false, 2, nil},
		"attempt limit":             {slices.Repeat([]*Error{errUnreachable}, 9), false, 4, errUnreachable},
		"drains are not attempts":   {slices.Repeat([]*Error{errDraining}, 5), false, 6, nil},
		"busy":                      {[]*Error{busy(0)}, true, 1, busy(0)},
		"busy with a delay":         {[]*Error{busy(time.Millisecond)}, false, 2, nil},
		"delay beyond the deadline": {[]*Error{busy(time.Hour)}, false, 1, busy(0)},
		"lost":                      {[]*Error{lost}, false, 1, lost},
		"lost and idempotent":       {[]*Error{lost}, true, 2, nil},
		"lost and then denied":      {[]*Error{lost, errDenied}, true, 2, lost},
		"lost and then late":        {[]*Error{lost, late.with(NotExecuted)}, true, 2, late},
		"late":                      {[]*Error{late}, true, 1, late},
		"executed":                  {[]*Error{executed}, true, 1, executed},
		"no outcome":                {[]*Error{{Code: codes.Unavailable}}, false, 1, &Error{Outcome: Unknown}},
		"unchanged token":           {[]*Error{errBadToken}, true, 1, errBadToken},
	} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, func(t *testing.T, config Config) {
				node := &mockNode{failures: c.failures}
				_, err := node.client(t, config).Call(t.Context(), Request{Idempotent: c.idempotent})
				if c.want == nil {
					check(t, err)
				} else {
					wantFailure(t, err, c.want.Reason, c.want.Outcome)
				}
				calls := node.received()
				equal(t, len(calls), c.attempts)
				equal(t, calls[0].multiplexed, !config.DisableMultiplexing)
				equal(t, calls[0].RequestId != "", c.idempotent)
				equal(t, calls[len(calls)-1].RequestId, calls[0].RequestId)
			})
		})
	}
}

func TestHandlerErrorsHaveTheirCodeAndAreNotRetried(t *testing.T) {
	t.Parallel()
	for _, sent := range []*Error{
		{Code: codes.InvalidArgument, Reason: ReasonRejected, Outcome: NotExecuted, ErrorCode: "BAD_SIZE"},
		{Code: codes.Unknown, Reason: ReasonDeviceError, Outcome: Executed, ErrorCode: "OUT_OF_PAPER"},
	} {
		t.Run(string(sent.Reason), func(t *testing.T) {
			equal(t, endsStream(sent), true)
			bothWays(t, func(t *testing.T, config Config) {
				node := &mockNode{failures: []*Error{sent}}
				_, err := node.client(t, config).Call(t.Context(), Request{Idempotent: true})
				equal(t, wantFailure(t, err, sent.Reason, sent.Outcome).ErrorCode, sent.ErrorCode)
				equal(t, len(node.received()), 1)
			})
		})
	}
}

func TestRetriesStopWhileManyCallsFail(t *testing.T) {
	overloaded := &Error{Code: codes.ResourceExhausted, Reason: ReasonOverloaded, Outcome: NotExecuted, RetryAfter: 1}
	node := &mockNode{failures: slices.Repeat([]*Error{overloaded}, 1000)}
	client := node.client(t, Config{})
	for range 50 {
		client.Call(t.Context(), Request{})
	}
	// Twelve calls make four attempts, and the next one is stopped by the 50th failure.
	equal(t, len(node.received()), 50+12*3+1)
}

func TestOnlyADrainProvesThatSentCallsDidNotRun(t *testing.T) {
	_, err := (&mockNode{streamEnd: errDraining}).client(t, Config{}).Call(t.Context(), Request{})
	check(t, err)
	_, err = (&mockNode{streamEnd: errDenied}).client(t, Config{}).Call(t.Context(), Request{})
	wantFailure(t, err, ReasonPermissionDenied, Unknown)
}

func TestCallsWithoutAResult(t *testing.T) {
	t.Parallel()
	bothWays(t, func(t *testing.T, config Config) {
		begin := func(timeout time.Duration) (*mockNode, *Client, <-chan error) {
			node := &mockNode{hang: true}
			client := node.client(t, config)
			result := startCall(t.Context(), client, Request{Timeout: timeout})
			eventually(t, "the call has arrived", func() bool { return len(node.received()) == 1 })
			return node, client, result
		}
		_, _, result := begin(2 * time.Second)
		wantFailure(t, await(t, result), ReasonDeadline, Unknown)

		node, client, result := begin(0)
		node.server.Stop()
		wantFailure(t, await(t, result), "", Unknown)
		_, err := client.Call(t.Context(), Request{})
		wantText(t, wantFailure(t, err, "", NotExecuted), "failed to connect to 127.0.0.1")

		_, client, result = begin(0)
		client.Close()
		wantIs(t, wantFailure(t, await(t, result), ReasonCancelled, Unknown), ErrClosed)
		_, err = client.Call(t.Context(), Request{})
		wantIs(t, wantFailure(t, err, ReasonCancelled, NotExecuted), ErrClosed)
	})
}

func TestCancelledCallThatWasQueuedIsNeverSent(t *testing.T) {
	m := &mux{calls: map[uint64]*muxCall{}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	result, _ := m.call(ctx, wireRequest{Request: &Request{}}, time.Now())
	wantFailure(t, result.err, ReasonCancelled, NotExecuted)
	equal(t, m.takeFrames(nil), nil)
}

func TestBlockedStreamIsReplacedWithoutUnaryCalls(t *testing.T) {
	t.Parallel()
	client := (&mockNode{hang: true}).client(t, Config{})
	conn := firstConn(client)
	blocked := conn.muxes.current.Load()
	startCall(t.Context(), client, Request{})
	eventually(t, "the stream is retired", func() bool {
		conn.muxes.check(conn, blockedBytes)
		return blocked.retired.Load()
	})
	if conn.muxes.current.Load() == blocked {
		t.Fatal("the stream was retired before it had a successor")
	}
}
