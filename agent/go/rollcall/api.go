package rollcall

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// API returns a connection for the generated clients in the package rollcallv1, with this client's
// nodes and credentials, but not its namespace. Unary methods return an [*Error], and are retried only
// if they were not executed. Streams are not reopened.
func (c *Client) API() grpc.ClientConnInterface { return api{client: c} }

type api struct {
	client     *Client
	idempotent bool
	// compound marks a request that makes several changes. If one finds no leader, the earlier ones have
	// still been made.
	compound bool
}

func (a api) Invoke(ctx context.Context, method string, in, out any, options ...grpc.CallOption) error {
	size, err := encodedSize(in)
	if err != nil {
		return err
	}
	t := terms{deadline: deadlineFor(ctx, 0, a.client.config.Timeout), idempotent: a.idempotent, upload: size, isBulk: size >= bulkBytes}
	if err := a.client.retry(ctx, t, func(conn *conn, token string) *Error {
		err := conn.unary(ctx, token, t.deadline, method, in, out, options...)
		if a.compound && err != nil && err.Code == codes.Unavailable && !err.resend {
			return err.with(Unknown)
		}
		return err
	}); err != nil {
		return err
	}
	return nil
}

func (a api) NewStream(ctx context.Context, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	var stream grpc.ClientStream
	t := terms{deadline: deadlineFor(ctx, a.client.config.Timeout, a.client.config.Timeout)}
	if err := a.client.retry(ctx, t, func(conn *conn, token string) (err *Error) {
		stream, err = conn.newStream(ctx, token, kind, method, options...)
		return err
	}); err != nil {
		return nil, err
	}
	return stream, nil
}

// encodedSize also rejects a request that cannot be encoded, which gRPC would report without an outcome.
func encodedSize(request any) (int, *Error) {
	message, ok := request.(proto.Message)
	if !ok {
		return 0, invalidArgument("the request is a %T, not a protobuf message", request)
	}
	encoded, err := proto.Marshal(message)
	if err != nil {
		return 0, invalidArgument("failed to encode the request: %w", err)
	}
	return len(encoded), nil
}

func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

func optionalTime(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}
