package rollcall

import (
	"context"
	"iter"
	"strings"
	"time"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// A DeviceFilter selects devices. Namespace defaults to that of the client, and the other fields match
// any device if they are empty.
type DeviceFilter struct {
	Namespace, Group string
	// Labels selects the devices that have all of these labels.
	Labels        map[string]string
	ConnectedOnly bool
}

// A Device is the registry's record of a device.
type Device struct {
	ID, Namespace string
	Groups        []string
	Labels        map[string]string
	// Enabled is false if an administrator has disabled the device.
	Enabled   bool
	Connected bool
	// Node, Actions and Capacity are set while the device is connected.
	Node     string
	Actions  []string
	Capacity uint32
	// Missing means that a registered or enrolled device has gone offline, and has not been dismissed.
	Missing bool
	// DisconnectTime is zero if the device is connected, or if the time is unknown.
	DisconnectTime time.Time
	// Agent is the agent of the latest session, such as "rollcall-agent/0.4.0", or empty if unknown.
	Agent string
	// LastDisconnect is the most recent end of a session, even if the device has reconnected since, or nil.
	LastDisconnect *SessionEnd
}

// A SessionEnd is the end of a device's session. A field is zero if it is unknown.
type SessionEnd struct {
	Time time.Time
	// Reason is a name such as "CONNECTION_LOST", and Message describes it.
	Reason, Message string
	// Node held the session, and last received data from the device at LastSeenTime.
	Node         string
	LastSeenTime time.Time
}

// ListDevices yields the matching devices, ordered by ID. An error is the last item.
func (c *Client) ListDevices(ctx context.Context, filter DeviceFilter) iter.Seq2[*Device, error] {
	registry := rollcallv1.NewRegistryServiceClient(api{client: c, idempotent: true})
	return func(yield func(*Device, error) bool) {
		request := &rollcallv1.ListDevicesRequest{
			Namespace: c.namespace(filter.Namespace), Group: filter.Group, Labels: filter.Labels,
			ConnectedOnly: filter.ConnectedOnly, PageSize: devicesPerPage,
		}
		for {
			page, err := registry.ListDevices(ctx, request)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, device := range page.GetDevices() {
				if !yield(deviceOf(device), nil) {
					return
				}
			}
			if request.PageToken = page.GetNextPageToken(); request.PageToken == "" {
				return
			}
		}
	}
}

func deviceOf(d *rollcallv1.Device) *Device {
	return &Device{
		ID:             d.GetDeviceId(),
		Namespace:      d.GetNamespace(),
		Groups:         d.GetGroups(),
		Labels:         d.GetLabels(),
		Enabled:        d.GetEnabled(),
		Connected:      d.GetSession() != nil,
		Node:           d.GetSession().GetNode(),
		Actions:        d.GetSession().GetActions(),
		Capacity:       d.GetSession().GetCapacity(),
		Missing:        d.GetMissing(),
		DisconnectTime: optionalTime(d.GetDisconnectTime()),
		Agent:          d.GetAgent(),
		LastDisconnect: sessionEndOf(d.GetLastDisconnect()),
	}
}

func sessionEndOf(e *rollcallv1.SessionEnd) *SessionEnd {
	if e == nil {
		return nil
	}
	end := &SessionEnd{
		Time:         optionalTime(e.GetTime()),
		Message:      e.GetMessage(),
		Node:         e.GetNode(),
		LastSeenTime: optionalTime(e.GetLastSeenTime()),
	}
	if reason := e.GetReason(); reason != rollcallv1.DisconnectReason_DISCONNECT_REASON_UNSPECIFIED {
		end.Reason = strings.TrimPrefix(reason.String(), "DISCONNECT_REASON_")
	}
	return end
}
