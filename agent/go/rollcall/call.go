package rollcall

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/mem"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// A Request is a call to one device. Group and Action are required.
type Request struct {
	// Namespace defaults to that of the client.
	Namespace     string
	Group, Action string

	// DeviceID selects one device. If it is empty, any device of the group can receive the call.
	DeviceID string
	// Labels selects the devices that have all of these labels.
	Labels map[string]string
	// AffinityKey sends calls with the same key to the same device, while it has free capacity.
	AffinityKey string

	// Payload, ContentType and Metadata are passed to the device's handler.
	Payload     []byte
	ContentType string
	Metadata    map[string]string

	// Idempotent declares that the call is safe to run twice, so it is retried if its outcome is unknown.
	Idempotent bool
	// RequestID lets a device recognize the repeats of an idempotent call. The default is random.
	RequestID string

	// Timeout limits the call including its retries, as does the context's deadline.
	Timeout time.Duration
	// ConnectWait is how long to wait for a matching device to connect, within the timeout.
	ConnectWait time.Duration
	// MinIndex delays the call until the node has reached the Index of an earlier response.
	MinIndex uint64
}

// Call calls one device and returns its reply. Cancelling ctx cancels the handler on the device.
// Concurrent calls share one gRPC stream per node.
func (c *Client) Call(ctx context.Context, request Request) (*Reply, error) {
	request.Namespace = c.namespace(request.Namespace)
	request.Metadata = c.traced(ctx, request.Metadata)
	if err := request.validate(); err != nil {
		return nil, err
	}
	if request.Idempotent && request.RequestID == "" {
		request.RequestID = rand.Text()
	}
	size := len(request.Payload)
	t := terms{
		deadline:     deadlineFor(ctx, request.Timeout, c.config.Timeout),
		idempotent:   request.Idempotent,
		upload:       size,
		isBulk:       size >= bulkBytes,
		mayMultiplex: !c.config.DisableMultiplexing && size < muxCallBytes,
	}
	var reply *Reply
	err := c.retry(ctx, t, func(conn *conn, token string) (err *Error) {
		conn.begun.Add(1)
		defer conn.ended.Add(1)
		var m *mux
		if t.mayMultiplex {
			m = conn.muxes.get(conn, token, t.deadline)
		}
		wire := wireRequest{Request: &request, acceptGzip: !c.config.DisableCompression}
		sent := time.Now()
		if reply, err = conn.invoke(ctx, token, t.deadline, m, wire); err == nil {
			conn.recordResponse(sent)
		}
		return err
	})
	if err == nil && !c.config.DisableCompression {
		err = reply.decompress()
	}
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// CallJSON calls a device with input as its JSON payload, and decodes the reply into a T. A nil input
// sends no payload, and an empty reply yields the zero T. A reply that cannot be decoded is an
// [*Error] with the outcome [Executed].
//
// Where T has an interface type such as any, a number becomes a float64. An integer whose magnitude is
// 2^53 or more becomes a [json.Number] instead, so that it is not rounded.
func CallJSON[T any](ctx context.Context, client *Client, request Request, input any) (T, error) {
	var output T
	if input != nil {
		if len(request.Payload) > 0 {
			return output, invalidArgument("pass either an input or Request.Payload, not both")
		}
		payload, err := json.Marshal(input)
		if err != nil {
			return output, invalidArgument("failed to encode the input: %w", err)
		}
		request.Payload, request.ContentType = payload, cmp.Or(request.ContentType, "application/json")
	}
	reply, err := client.Call(ctx, request)
	if err != nil || len(reply.Payload) == 0 {
		return output, err
	}
	if err := decodeJSON(reply.Payload, &output); err != nil {
		return output, reply.unusable(fmt.Errorf("failed to decode the reply: %w", err))
	}
	return output, nil
}

// invoke makes one attempt of a call: on m if that is possible, and otherwise as a unary request.
func (c *conn) invoke(ctx context.Context, token string, deadline time.Time, m *mux, request wireRequest) (*Reply, *Error) {
	if request.remaining = c.nodeTimeout(ctx, deadline); request.remaining <= 0 {
		return nil, deadlineError(NotExecuted)
	}
	if m != nil {
		if result, multiplexed := m.call(ctx, request, deadline); multiplexed {
			return result.reply, result.err
		}
	}
	var response []byte
	message := mem.BufferSlice{mem.SliceBuffer(request.appendTo(nil))}
	method := rollcallv1.InvokeService_Invoke_FullMethodName
	if err := c.unary(ctx, token, deadline, method, message, &response, rawMessages); err != nil {
		return nil, err
	}
	return decodeReply(response)
}

// validate leaves most checks to the node, but a call that the node cannot decode would end its
// InvokeStream and fail the other calls on it.
func (r *Request) validate() *Error {
	if r.Timeout < 0 || r.ConnectWait < 0 {
		return invalidArgument("Timeout (%v) and ConnectWait (%v) must not be negative", r.Timeout, r.ConnectWait)
	}
	for _, field := range [...]struct {
		name    string
		isValid bool
	}{
		{"Namespace", utf8.ValidString(r.Namespace)},
		{"Group", utf8.ValidString(r.Group)},
		{"Action", utf8.ValidString(r.Action)},
		{"DeviceID", utf8.ValidString(r.DeviceID)},
		{"AffinityKey", utf8.ValidString(r.AffinityKey)},
		{"ContentType", utf8.ValidString(r.ContentType)},
		{"RequestID", utf8.ValidString(r.RequestID)},
		{"Labels", validEntries(r.Labels)},
		{"Metadata", validEntries(r.Metadata)},
	} {
		if !field.isValid {
			return invalidArgument("%s is not valid UTF-8", field.name)
		}
	}
	return nil
}

func validEntries(entries map[string]string) bool {
	for key, value := range entries {
		if !utf8.ValidString(key) || !utf8.ValidString(value) {
			return false
		}
	}
	return true
}
