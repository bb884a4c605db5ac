package rollcall

import (
	"testing"

	"google.golang.org/grpc/codes"
)

func TestEmptyTargetIsRefused(t *testing.T) {
	client := new(mockNode).client(t, Config{})
	for text, command := range map[string]CommandRequest{
		"no device is selected": {},
		"Labels is empty":       {Labels: map[string]string{}, AllDevices: true},
		"cannot be combined":    {DeviceID: "d", AllDevices: true},
	} {
		command.Group, command.Action, command.Key = "g", "a", "k"
		_, err := client.SendCommand(t.Context(), command)
		wantText(t, err, text)
		_, err = client.StartRollout(t.Context(), RolloutRequest{Command: command})
		wantText(t, err, text)
	}
	_, err := client.StartRollout(t.Context(), RolloutRequest{Waves: []float64{}})
	wantText(t, err, "Waves is empty")
	_, err = client.StartRollout(t.Context(), RolloutRequest{MaxFailed: 1, MaxFailedPercent: 1})
	wantText(t, err, "MaxFailed cannot be combined")
}

func TestResumeIsRepeatedOnlyIfItHadNoEffect(t *testing.T) {
	noLeader := &Error{Code: codes.Unavailable, Reason: ReasonNoLeader, Outcome: NotExecuted}
	unknown := &Error{Code: codes.Aborted, Reason: ReasonNoLeader, Outcome: Unknown}
	node := &mockNode{failures: []*Error{noLeader, unknown, noLeader}}
	client := node.client(t, Config{})
	_, err := client.ResumeRollout(t.Context(), "1")
	wantFailure(t, err, ReasonNoLeader, Unknown)
	equal(t, len(node.received()), 2)
	_, err = client.RetryRollout(t.Context(), "1")
	wantFailure(t, err, ReasonNoLeader, Unknown)
	equal(t, len(node.received()), 3)
}

func TestWatchRolloutOutlastsFailuresWithoutUsingTheRetryBudget(t *testing.T) {
	behind := &Error{Code: codes.Unavailable, Reason: "REPLICA_BEHIND"}
	timeout := &Error{Code: codes.DeadlineExceeded, Reason: ReasonDeadline}
	node := &mockNode{failures: []*Error{nil, nil, errDraining, behind, timeout, errUnreachable, behind}}
	client := node.client(t, Config{})
	var states []RolloutState
	for rollout, err := range client.WatchRollout(bounded(t), "1") {
		check(t, err)
		states = append(states, rollout.State)
	}
	equal(t, states, []RolloutState{RolloutRunning, RolloutPassed})
	equal(t, client.budget.spent.Load(), 0)
	equal(t, node.received()[7].GetMinIndex(), 7)
	_, err := client.GetRollout(t.Context(), "1")
	check(t, err)
	equal(t, node.received()[8].GetMinIndex(), 9)

	_, err = (&mockNode{failures: []*Error{nil, errDenied}}).client(t, Config{}).WaitRollout(bounded(t), "1")
	wantFailure(t, err, ReasonPermissionDenied, NotExecuted)
}
