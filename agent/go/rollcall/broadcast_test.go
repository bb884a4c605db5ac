package rollcall

import (
	"testing"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

func TestBroadcastReportsOfflineDevicesIfTheNodeNamesAny(t *testing.T) {
	var reported []OfflineDevices
	request := BroadcastRequest{Group: "g", Action: "a", OnOffline: func(d OfflineDevices) { reported = append(reported, d) }}
	for _, offline := range []*rollcallv1.OfflineDevices{{Count: 1200, DeviceIds: []string{"c", "d"}}, nil} {
		node := &mockNode{broadcast: []*rollcallv1.BroadcastResponse{
			{Kind: &rollcallv1.BroadcastResponse_Start{Start: &rollcallv1.BroadcastStart{Offline: offline}}},
			{Kind: &rollcallv1.BroadcastResponse_Summary{Summary: &rollcallv1.BroadcastSummary{Offline: offline}}},
		}}
		for _, err := range node.client(t, Config{}).Broadcast(t.Context(), request) {
			check(t, err)
		}
	}
	equal(t, reported, []OfflineDevices{{1200, []string{"c", "d"}}})
}
