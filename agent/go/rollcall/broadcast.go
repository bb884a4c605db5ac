package rollcall

import (
	"cmp"
	"context"
	"crypto/rand"
	"iter"
	"time"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// A BroadcastRequest is a call to many devices. It needs an Action, and a Group or Labels. The fields
// without a comment are those of [Request].
type BroadcastRequest struct {
	Namespace     string
	Group, Action string
	Labels        map[string]string
	Payload       []byte
	ContentType   string
	Metadata      map[string]string
	Idempotent    bool
	RequestID     string
	MinIndex      uint64

	// Timeout limits the whole broadcast. It defaults to the context's deadline, or to ten minutes.
	Timeout time.Duration
	// DeviceTimeout limits each call. It defaults to the node's `default_timeout`.
	DeviceTimeout time.Duration
	// RatePerSecond and InFlight limit the calls. By default, the nodes go as fast as they can.
	RatePerSecond, InFlight uint32
	// OnOffline, if set, is called in the loop's goroutine before the first result, if the node reports
	// matching devices that are skipped.
	OnOffline func(OfflineDevices)
}

// OfflineDevices are the enabled devices that match a broadcast, but were not connected when it started.
type OfflineDevices struct {
	Count uint64
	// DeviceIDs has up to 1,000 of them, sorted.
	DeviceIDs []string
}

// A BroadcastResult has either the Reply of one device, or its [*Error].
type BroadcastResult struct {
	DeviceID string
	Reply    *Reply
	Err      error
}

// Broadcast calls every matching device that is connected, and yields one result for each. Each loop
// over the iterator makes a broadcast, and leaving the loop cancels it.
//
// The iterator's own error is the last item. If its outcome is [Unknown], the devices without a result
// may have run the call.
func (c *Client) Broadcast(ctx context.Context, request BroadcastRequest) iter.Seq2[BroadcastResult, error] {
	return func(yield func(BroadcastResult, error) bool) {
		results, err := c.startBroadcast(ctx, request)
		if err != nil {
			yield(BroadcastResult{}, err)
			return
		}
		defer results.close()
		for {
			message, err := results.next()
			if err != nil {
				yield(BroadcastResult{}, err.with(Unknown))
				return
			}
			if message.GetSummary() != nil {
				return
			}
			if offline := message.GetStart().GetOffline(); offline != nil && request.OnOffline != nil {
				request.OnOffline(OfflineDevices{offline.GetCount(), offline.GetDeviceIds()})
			}
			if result := message.GetResult(); result != nil {
				reply, err := resultOf(result.GetResponse(), result.GetFailure())
				if !yield(BroadcastResult{result.GetDeviceId(), reply, err}, nil) {
					return
				}
			}
		}
	}
}

func (c *Client) startBroadcast(ctx context.Context, r BroadcastRequest) (*feed[rollcallv1.BroadcastResponse], *Error) {
	if r.Timeout < 0 {
		return nil, invalidArgument("Timeout (%v) must not be negative", r.Timeout)
	}
	requestID := cmp.Or(r.RequestID, rand.Text())
	t := terms{deadline: deadlineFor(ctx, r.Timeout, broadcastTimeout), idempotent: r.Idempotent}
	return openFeed[rollcallv1.BroadcastResponse](ctx, c, t, rollcallv1.InvokeService_Broadcast_FullMethodName, func(timeout time.Duration) any {
		return &rollcallv1.BroadcastRequest{
			Namespace:     c.namespace(r.Namespace),
			Group:         r.Group,
			Action:        r.Action,
			Labels:        r.Labels,
			Payload:       r.Payload,
			ContentType:   r.ContentType,
			Metadata:      c.traced(ctx, r.Metadata),
			Idempotent:    r.Idempotent,
			RequestId:     requestID,
			MinIndex:      r.MinIndex,
			Timeout:       optionalDuration(max(timeout, 1)),
			DeviceTimeout: optionalDuration(r.DeviceTimeout),
			RatePerSecond: r.RatePerSecond,
			InFlight:      r.InFlight,
		}
	})
}
