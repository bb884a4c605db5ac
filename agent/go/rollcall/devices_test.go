package rollcall

import "testing"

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
