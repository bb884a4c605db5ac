package rollcall

import (
	"context"
	"net/http"
	"syscall"
	"testing"
	"time"

	"rollcall.example/rollcall.git/agent/go/internal/testcluster"
)

func (d *device) startRollout(t *testing.T, key string, request RolloutRequest) *Rollout {
	t.Helper()
	request.Command = CommandRequest{Group: d.id, Action: "manual", Key: key, AllDevices: true}
	started, err := d.client.StartRollout(bounded(t), request)
	check(t, err)
	return started.Rollout
}

func (d *device) waitRollout(t *testing.T, id string, want RolloutState) *Rollout {
	t.Helper()
	rollout, err := d.client.WaitRollout(bounded(t), id)
	check(t, err)
	equal(t, rollout.State, want)
	return rollout
}

func testRollouts(t *testing.T, d *device) {
	ctx, client := bounded(t), d.client
	first := d.startRollout(t, "v1", RolloutRequest{Waves: []float64{10, 100}, WaveWait: NoWaveWait})
	equal(t, []any{first.Devices, first.Waves, first.WaveWait}, []any{uint64(1), []float64{10, 100}, time.Duration(0)})
	failOnce := func() *Rollout {
		h := await(t, d.handlers)
		h.WriteHeader(http.StatusInsufficientStorage)
		h.finish <- true
		return d.waitRollout(t, first.ID, RolloutPaused)
	}
	paused := failOnce()
	equal(t, []any{paused.PauseReason, paused.Failed}, []any{PauseTooManyFailures, uint64(1)})
	listed, err := client.ListRollouts(ctx, RolloutFilter{Group: d.id})
	check(t, err)
	equal(t, listed, []*Rollout{paused})
	retried, err := client.RetryRollout(ctx, first.ID)
	check(t, err)
	equal(t, retried.Retried, 1)
	failOnce()
	_, err = client.ResumeRollout(ctx, first.ID)
	check(t, err)
	equal(t, d.waitRollout(t, first.ID, RolloutCompleted).Failed, 1)

	night := time.Now().Add(time.Hour).Truncate(time.Second).UTC()
	second := d.startRollout(t, "v2", RolloutRequest{StartTime: night, MaxFailedPercent: 2.5})
	equal(t, []any{second.State, second.StartTime, second.MaxFailedPercent, second.WaveWait}, []any{RolloutScheduled, night, 2.5, 2 * time.Minute})
	brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	_, err = client.WaitRollout(brief, second.ID)
	wantIs(t, err, context.DeadlineExceeded)
	second, err = client.CancelRollout(ctx, second.ID)
	check(t, err)
	equal(t, second.Cancelled, 1)
	_, err = client.ResumeRollout(ctx, second.ID)
	wantText(t, err, string(ReasonRolloutEnded))
	_, err = client.WaitRollout(ctx, "999999")
	wantText(t, err, string(ReasonUnknownRollout))
}

func testForcedCancel(t *testing.T, d *device) {
	ctx, client := bounded(t), d.client
	for key, force := range map[string]func(*Rollout) error{
		"by-id": func(r *Rollout) error {
			_, err := client.CancelRollout(ctx, r.ID, Force)
			return err
		},
		"by-key": func(r *Rollout) error {
			_, err := client.CancelCommands(ctx, CommandFilter{Group: r.Group, Key: r.Key}, Force)
			return err
		},
	} {
		id := d.startRollout(t, key, RolloutRequest{}).ID
		h := await(t, d.handlers)
		rollout, err := client.CancelRollout(ctx, id)
		check(t, err)
		equal(t, []any{rollout.State, rollout.Running}, []any{RolloutCancelled, uint64(1)})
		for command, err := range client.ListCommands(ctx, CommandFilter{Group: d.id, Key: key}) {
			check(t, err)
			equal(t, []any{command.CancelRequested, command.RolloutID, command.Sender}, []any{true, id, "jwt:test/shop"})
		}
		check(t, force(rollout))
		await(t, h.cancelled)
	}
}

func TestWatchRolloutSurvivesRestartOfAllNodes(t *testing.T) {
	cluster := testcluster.Start(t, 1)
	d := startDevice(t, cluster, cluster.Servers)
	id := d.startRollout(t, "v1", RolloutRequest{StartTime: time.Now().Add(time.Hour)}).ID
	changes := make(chan *Rollout, 64)
	go func() {
		defer close(changes)
		for rollout := range d.client.WatchRollout(t.Context(), id) {
			changes <- rollout
		}
	}()
	last := await(t, changes)
	cluster.Nodes[0].Stop(syscall.SIGKILL)
	cluster.Nodes[0].Start(t)
	d.awaitReachable(t, cluster.APIs[0])
	d.startRollout(t, "v1", RolloutRequest{StartTime: time.Now()})
	await(t, d.handlers).finish <- true
	for last != nil && last.InProgress() {
		last = await(t, changes)
	}
	if last == nil || last.State != RolloutCompleted || last.Succeeded != 1 {
		t.Fatalf("the watch ended with %+v", last)
	}
}
