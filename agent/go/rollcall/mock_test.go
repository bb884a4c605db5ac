package rollcall

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// A mockNode produces the failures that a real node cannot be made to produce on demand.
type mockNode struct {
	rollcallv1.UnimplementedInvokeServiceServer
	rollcallv1.UnimplementedEventServiceServer
	rollcallv1.UnimplementedCommandServiceServer
	rollcallv1.UnimplementedRegistryServiceServer
	// failures has the results of the first calls. Later calls return their payload.
	failures []*Error
	// streamEnd, if set, ends an InvokeStream when it receives a call.
	streamEnd *Error
	// hang, if set, keeps calls from getting a result.
	hang      bool
	subscribe func(grpc.ServerStreamingServer[rollcallv1.SubscribeEventsResponse]) error
	// broadcast, if set, is the response to a broadcast, which is otherwise denied.
	broadcast []*rollcallv1.BroadcastResponse
	// maxStreams limits the HTTP/2 streams of a connection, unless it is 0.
	maxStreams uint32

	server *grpc.Server
	mu     sync.Mutex
	calls  []mockCall
}

type mockCall struct {
	*rollcallv1.InvokeRequest
	headers     metadata.MD
	multiplexed bool
}

func (n *mockNode) start(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	n.server = grpc.NewServer(grpc.MaxConcurrentStreams(n.maxStreams))
	rollcallv1.RegisterInvokeServiceServer(n.server, n)
	rollcallv1.RegisterEventServiceServer(n.server, n)
	rollcallv1.RegisterCommandServiceServer(n.server, n)
	rollcallv1.RegisterRegistryServiceServer(n.server, n)
	go n.server.Serve(listener)
	t.Cleanup(n.server.Stop)
	return "http://" + listener.Addr().String()
}

func (n *mockNode) client(t *testing.T, config Config) *Client {
	config.Nodes = []string{n.start(t)}
	return warmUp(t, newClient(t, config))
}

func (n *mockNode) received() []mockCall {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.calls)
}

func (n *mockNode) handle(ctx context.Context, request *rollcallv1.InvokeRequest, multiplexed bool) *Error {
	headers, _ := metadata.FromIncomingContext(ctx)
	n.mu.Lock()
	number := len(n.calls)
	n.calls = append(n.calls, mockCall{request, headers, multiplexed})
	n.mu.Unlock()
	if n.hang {
		<-ctx.Done()
		return contextError(ctx, Unknown)
	}
	if number < len(n.failures) {
		return n.failures[number]
	}
	return nil
}

func statusOf(e *Error) error {
	s, _ := status.New(e.Code, "").WithDetails(
		&errdetails.ErrorInfo{Domain: "rollcall", Reason: string(e.Reason), Metadata: map[string]string{"outcome": string(e.Outcome), "error_code": e.ErrorCode}},
		&errdetails.RetryInfo{RetryDelay: optionalDuration(e.RetryAfter)},
	)
	return s.Err()
}

func (n *mockNode) Invoke(ctx context.Context, request *rollcallv1.InvokeRequest) (*rollcallv1.InvokeResponse, error) {
	if e := n.handle(ctx, request, false); e != nil {
		return nil, statusOf(e)
	}
	return &rollcallv1.InvokeResponse{Payload: request.GetPayload()}, nil
}

func (n *mockNode) InvokeStream(stream rollcallv1.InvokeService_InvokeStreamServer) error {
	stream.SendHeader(metadata.Pairs(packedFramesHeader, "true"))
	for {
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, frame := range message.GetPacket().GetFrames() {
			reply := &rollcallv1.InvokeResponse{Payload: frame.GetCall().GetPayload()}
			result := &rollcallv1.InvokeStreamResponse{Tag: frame.GetTag(), Result: &rollcallv1.InvokeStreamResponse_Response{Response: reply}}
			if e := n.handle(stream.Context(), frame.GetCall(), true); e != nil {
				result.Result = &rollcallv1.InvokeStreamResponse_Failure{Failure: &rollcallv1.Failure{
					Code:       int32(e.Code),
					Reason:     rollcallv1.Reason(rollcallv1.Reason_value["REASON_"+string(e.Reason)]),
					Outcome:    rollcallv1.Outcome(rollcallv1.Outcome_value["OUTCOME_"+string(e.Outcome)]),
					ErrorCode:  e.ErrorCode,
					RetryAfter: optionalDuration(e.RetryAfter),
				}}
			}
			if n.streamEnd != nil {
				return statusOf(n.streamEnd)
			}
			stream.Send(result)
		}
	}
}

// Broadcast records its request as a call with the same Timeout.
func (n *mockNode) Broadcast(request *rollcallv1.BroadcastRequest, stream rollcallv1.InvokeService_BroadcastServer) error {
	n.handle(stream.Context(), &rollcallv1.InvokeRequest{Timeout: request.GetTimeout()}, false)
	if n.broadcast == nil {
		return statusOf(errDenied)
	}
	for _, message := range n.broadcast {
		stream.Send(message)
	}
	return nil
}

func (n *mockNode) SubscribeEvents(_ *rollcallv1.SubscribeEventsRequest, stream rollcallv1.EventService_SubscribeEventsServer) error {
	return n.subscribe(stream)
}

func (n *mockNode) ResumeRollout(ctx context.Context, _ *rollcallv1.ResumeRolloutRequest) (*rollcallv1.ResumeRolloutResponse, error) {
	if e := n.handle(ctx, nil, false); e != nil {
		return nil, statusOf(e)
	}
	return &rollcallv1.ResumeRolloutResponse{}, nil
}

// GetRollout records its request as a call with the same MinIndex. The rollout passes at revision 9.
func (n *mockNode) GetRollout(ctx context.Context, request *rollcallv1.GetRolloutRequest) (*rollcallv1.GetRolloutResponse, error) {
	if e := n.handle(ctx, &rollcallv1.InvokeRequest{MinIndex: request.GetMinIndex()}, false); e != nil {
		return nil, statusOf(e)
	}
	rollout := &rollcallv1.Rollout{State: rollcallv1.RolloutState_ROLLOUT_STATE_RUNNING, Revision: 7}
	if len(n.received()) > len(n.failures) {
		rollout = &rollcallv1.Rollout{State: rollcallv1.RolloutState_ROLLOUT_STATE_PASSED, Revision: 9}
	}
	return &rollcallv1.GetRolloutResponse{Rollout: rollout}, nil
}

// ListDevices has endless pages, with the devices "d", "dd" and so on.
func (n *mockNode) ListDevices(ctx context.Context, request *rollcallv1.ListDevicesRequest) (*rollcallv1.ListDevicesResponse, error) {
	if e := n.handle(ctx, nil, false); e != nil {
		return nil, statusOf(e)
	}
	device := &rollcallv1.Device{Namespace: request.GetNamespace(), DeviceId: request.GetPageToken() + "d"}
	return &rollcallv1.ListDevicesResponse{Devices: []*rollcallv1.Device{device}, NextPageToken: device.DeviceId}, nil
}

var (
	errUnreachable = &Error{Code: codes.Unavailable, Reason: ReasonHolderUnreachable, Outcome: NotExecuted}
	errDraining    = &Error{Code: codes.Unavailable, Reason: ReasonShuttingDown, Outcome: NotExecuted}
	errBadToken    = &Error{Code: codes.Unauthenticated, Reason: ReasonUnauthenticated, Outcome: NotExecuted}
	errDenied      = &Error{Code: codes.PermissionDenied, Reason: ReasonPermissionDenied, Outcome: NotExecuted}
)
