package rollcall

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

func TestDeviceListFollowsPagesAndRepeatsALostOne(t *testing.T) {
	lost := &Error{Code: errUnreachable.Code, Outcome: Unknown}
	node := &mockNode{failures: []*Error{nil, lost, nil, errDenied}}
	var listed []string
	var last error
	for device, err := range node.client(t, Config{Namespace: "shop"}).ListDevices(t.Context(), DeviceFilter{}) {
		if last = err; err == nil {
			listed = append(listed, device.Namespace+"/"+device.ID)
		}
	}
	equal(t, listed, []string{"shop/d", "shop/dd"})
	wantFailure(t, last, ReasonPermissionDenied, NotExecuted)
}

func TestDeviceHasItsAgentAndLastDisconnect(t *testing.T) {
	ended := time.Unix(2000, 0).UTC()
	seen := time.Unix(1000, 0).UTC()
	device := deviceOf(&rollcallv1.Device{Agent: "rollcall-js/1", LastDisconnect: &rollcallv1.SessionEnd{
		Time: timestamppb.New(ended), Reason: rollcallv1.DisconnectReason_DISCONNECT_REASON_CONNECTION_LOST,
		Message: "reset", Node: "n2", LastSeenTime: timestamppb.New(seen),
	}})
	equal(t, device.Agent, "rollcall-js/1")
	equal(t, device.LastDisconnect, &SessionEnd{ended, "CONNECTION_LOST", "reset", "n2", seen})
	equal(t, deviceOf(&rollcallv1.Device{LastDisconnect: &rollcallv1.SessionEnd{}}).LastDisconnect, &SessionEnd{})
	equal(t, deviceOf(&rollcallv1.Device{}).LastDisconnect, nil)
}
