package rollcall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// ErrClosed is wrapped by the errors of a client that has been closed.
var ErrClosed = errors.New("the client is closed")

// An Outcome reports whether the device ran a call that failed.
type Outcome string

const (
	// NotExecuted means that the handler did not start or rejected the call, so it is safe to call again.
	NotExecuted Outcome = "NOT_EXECUTED"
	// Unknown means that the handler may have run.
	Unknown Outcome = "UNKNOWN"
	// Executed means that the handler ran. It failed, or its reply was lost.
	Executed Outcome = "EXECUTED"
)

// An Error is a failed request. With [errors.Is], a timeout matches [context.DeadlineExceeded], and
// the end of a context matches the context's error and its cause.
type Error struct {
	// Reason is empty if the error comes from the connection or a proxy.
	Reason Reason
	// Outcome covers all attempts: it is NotExecuted only if none of them can have run.
	Outcome Outcome
	// Code is the gRPC status code. It does not show whether a retry is safe.
	Code codes.Code
	// Message is for people. With ReasonDeviceError or ReasonRejected, it comes from the device.
	Message string
	// ErrorCode is the handler's name for such an error, for example "OUT_OF_PAPER", or empty.
	ErrorCode string
	// DeviceID and Node are the chosen device and the node where the call failed, if known.
	DeviceID, Node string
	// Stage is where the call timed out: "queue", "forward", "write" or "device".
	Stage string
	// Rule is the policy rule that caused the failure, if any.
	Rule string
	// RetryAfter is the delay after which a retry may succeed, or 0 if the node suggests none.
	RetryAfter time.Duration

	cause error
	// resend is set if only the connection or the token was outdated, and a repeat is safe.
	resend bool
}

// Error returns the reason, the outcome and the message, which is quoted if it is not printable.
func (e *Error) Error() string {
	message := e.Message
	if strings.ContainsFunc(message, func(r rune) bool { return !strconv.IsPrint(r) }) {
		message = strconv.Quote(message)
	}
	return fmt.Sprintf("rollcall: %s (%s): %s", cmp.Or(string(e.Reason), e.Code.String()), e.Outcome, message)
}

// Unwrap returns the local cause of the error, if it has one.
func (e *Error) Unwrap() error { return e.cause }

// Is makes a timeout match [context.DeadlineExceeded], even if a node reported it.
func (e *Error) Is(target error) bool { return target == context.DeadlineExceeded && e.Timeout() }

// Timeout reports whether the request timed out.
func (e *Error) Timeout() bool { return e.Reason == ReasonDeadline }

// with returns a copy of e that has the given outcome.
func (e *Error) with(outcome Outcome) *Error {
	changed := *e
	changed.Outcome = outcome
	return &changed
}

// unsent returns a copy of e for a request that no node has accepted.
func (e *Error) unsent() *Error {
	changed := e.with(NotExecuted)
	changed.resend = true
	return changed
}

// isDraining reports whether a node declined the request because it is ending the connection.
func (e *Error) isDraining() bool { return e.Reason == ReasonShuttingDown && e.Outcome == NotExecuted }

func localError(code codes.Code, reason Reason, outcome Outcome, cause error) *Error {
	return &Error{Code: code, Reason: reason, Outcome: outcome, Message: cause.Error(), cause: cause}
}

func invalidArgument(format string, args ...any) *Error {
	return localError(codes.InvalidArgument, ReasonInvalidArgument, NotExecuted, fmt.Errorf(format, args...))
}

func deadlineError(outcome Outcome) *Error {
	return localError(codes.DeadlineExceeded, ReasonDeadline, outcome, errors.New("no node responded before the deadline"))
}

func closedError(outcome Outcome) *Error {
	return localError(codes.Canceled, ReasonCancelled, outcome, ErrClosed)
}

// contextError converts the end of ctx.
func contextError(ctx context.Context, outcome Outcome) *Error {
	e := localError(codes.Canceled, ReasonCancelled, outcome, context.Cause(ctx))
	e.cause = errors.Join(ctx.Err(), e.cause)
	if errors.Is(e.cause, context.DeadlineExceeded) {
		e.Code, e.Reason = codes.DeadlineExceeded, ReasonDeadline
	}
	return e
}

// rpcError converts the error of a gRPC request that was made with ctx and may have been sent.
func rpcError(ctx context.Context, err error) *Error {
	if err == io.EOF {
		err = status.Error(codes.Unavailable, "the node ended the stream")
	}
	s := status.Convert(err)
	e := &Error{Code: s.Code(), Outcome: Unknown, Message: s.Message()}
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if facts := detail.GetMetadata(); detail.GetDomain() == "rollcall" {
				e.Reason, e.Outcome = Reason(detail.GetReason()), outcomeNamed(facts["outcome"])
				e.DeviceID, e.Node, e.Stage, e.Rule = facts["device_id"], facts["node"], facts["stage"], facts["rule"]
				e.ErrorCode = facts["error_code"]
			}
		case *errdetails.RetryInfo:
			e.RetryAfter = detail.GetRetryDelay().AsDuration()
		}
	}
	switch {
	case e.Reason != "":
	case ctx.Err() != nil:
		return contextError(ctx, Unknown)
	case e.Code == codes.DeadlineExceeded:
		e.Reason = ReasonDeadline
	case e.Code == codes.Canceled:
		// The context is live, so the connection was closed or a proxy reset the request.
		e.Code, e.Message = codes.Unavailable, "the connection to the node was lost: "+e.Message
	case e.Code == codes.Unavailable && strings.Contains(e.Message, errRedial.Error()):
		// A status keeps only the text of a dialer's error.
		e.Message = errRedial.Error()
		return e.unsent()
	}
	return e
}

func failureError(f *rollcallv1.Failure) *Error {
	e := &Error{
		Outcome:    outcomeNamed(strings.TrimPrefix(f.GetOutcome().String(), "OUTCOME_")),
		Code:       codes.Code(f.GetCode()),
		Message:    f.GetMessage(),
		ErrorCode:  f.GetErrorCode(),
		DeviceID:   f.GetDeviceId(),
		Node:       f.GetNode(),
		Stage:      f.GetStage(),
		Rule:       f.GetRule(),
		RetryAfter: f.GetRetryAfter().AsDuration(),
	}
	if f.GetReason() != rollcallv1.Reason_REASON_UNSPECIFIED {
		e.Reason = Reason(strings.TrimPrefix(f.GetReason().String(), "REASON_"))
	}
	return e
}

func outcomeNamed(name string) Outcome {
	if outcome := Outcome(name); outcome == NotExecuted || outcome == Executed {
		return outcome
	}
	return Unknown
}
