package rollcall

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// A RolloutRequest is a command that the cluster delivers to a group in waves.
type RolloutRequest struct {
	// Command needs a Key, which names the rollout in its group, and either AllDevices or Labels. Its
	// TTL counts from StartTime, and defaults to one day plus the waiting times.
	Command CommandRequest
	// Waves has increasing cumulative percentages of the devices, such as 1, 10, 100. Nil means a single
	// wave, and an empty slice is an error.
	Waves []float64
	// The rollout pauses if more than MaxFailed devices fail or disappear, or more than MaxFailedPercent
	// of those reached so far. Set at most one of them.
	MaxFailed        uint64
	MaxFailedPercent float64
	// WaveWait is the time after each wave, which its devices must outlive. The
	// default is two minutes, and [NoWaveWait] disables the check.
	WaveWait time.Duration
	// StartTime is when the first wave begins. The default is immediately.
	StartTime time.Time
}

// NoWaveWait starts each wave as soon as the previous one has its results.
const NoWaveWait time.Duration = -1

// A StartedRollout is the result of [Client.StartRollout].
type StartedRollout struct {
	*Rollout
	// Refused counts the devices that have too many commands, or a different one with this key.
	Refused uint64
}

// A RetriedRollout is the result of [Client.RetryRollout].
type RetriedRollout struct {
	*Rollout
	// Retried counts the failed commands that were replaced with new ones.
	Retried uint64
}

// A RolloutState is the progress of a [Rollout].
type RolloutState string

// The states of a rollout. RolloutPassed means that every wave has passed, but some devices have no
// result yet. It has ended in the last three.
const (
	RolloutStoring   RolloutState = "STORING"
	RolloutScheduled RolloutState = "SCHEDULED"
	RolloutRunning   RolloutState = "RUNNING"
	RolloutPaused    RolloutState = "PAUSED"
	RolloutPassed    RolloutState = "PASSED"
	RolloutCompleted RolloutState = "COMPLETED"
	RolloutExpired   RolloutState = "EXPIRED"
	RolloutCancelled RolloutState = "CANCELLED"
)

// A PauseReason is why a [Rollout] is paused.
type PauseReason string

// The reasons for a pause. PauseRestored follows a restore from a backup.
const (
	PauseTooManyFailures PauseReason = "TOO_MANY_FAILURES"
	PauseDevicesLost     PauseReason = "DEVICES_LOST"
	PauseRestored        PauseReason = "RESTORED"
)

// A Rollout is the state of a stored [RolloutRequest]. To see its devices, pass Group and Key to
// [Client.ListCommands].
type Rollout struct {
	ID, Key                  string
	Namespace, Group, Action string
	// Sender is the identity that started the rollout. While it is revoked, no command is delivered.
	Sender        string
	SenderRevoked bool
	State         RolloutState
	// PauseReason is empty unless State is RolloutPaused.
	PauseReason PauseReason
	// Message explains the state to people.
	Message string

	Waves []float64
	// Wave is the current wave, counted from 1.
	Wave             int
	MaxFailed        uint64
	MaxFailedPercent float64
	// WaveWait is 0 if the rollout does not wait.
	WaveWait time.Duration
	// StartTime is zero unless it was requested, and WaitEndTime until the current wave has its results.
	CreateTime, StartTime, WaitEndTime, ExpireTime time.Time

	// Devices is the sum of the next seven counts.
	Devices uint64
	// Failed includes the commands whose outcome is unknown.
	Succeeded, Failed, Running uint64
	// Waiting counts the current wave's devices that are offline or busy, and NotSent those of later waves.
	Waiting, NotSent   uint64
	Expired, Cancelled uint64
	// Lost counts the disconnected devices that caused a pause. They are also in Succeeded or Running.
	Lost uint64
	// Revision is the registry index of the last change.
	Revision uint64
}

// InProgress is false once the rollout has passed, paused or ended, or its sender is revoked.
func (r *Rollout) InProgress() bool {
	return (r.State == RolloutStoring || r.State == RolloutScheduled || r.State == RolloutRunning) && !r.SenderRevoked
}

// A RolloutFilter selects rollouts. Namespace defaults to that of the client, and the other fields
// match any rollout if they are empty.
type RolloutFilter struct {
	Namespace, Group, Key string
}

// StartRollout stores a rollout, which the cluster then runs without this client. It is safe to repeat:
// that adds the devices that match now, and changes the waves, the failure limit and the times that are set.
func (c *Client) StartRollout(ctx context.Context, request RolloutRequest) (*StartedRollout, error) {
	switch {
	case request.Waves != nil && len(request.Waves) == 0:
		return nil, invalidArgument("Waves is empty: to reach all devices in one wave, leave it nil")
	case request.MaxFailed != 0 && request.MaxFailedPercent != 0:
		return nil, invalidArgument("MaxFailed cannot be combined with MaxFailedPercent")
	}
	command, err := c.commandMessage(ctx, request.Command)
	if err != nil {
		return nil, err
	}
	message := &rollcallv1.StartRolloutRequest{
		Command:  command,
		Waves:    request.Waves,
		Limit:    &rollcallv1.StartRolloutRequest_MaxFailed{MaxFailed: request.MaxFailed},
		WaveWait: optionalDuration(request.WaveWait),
	}
	if request.MaxFailedPercent != 0 {
		message.Limit = &rollcallv1.StartRolloutRequest_MaxFailedPercent{MaxFailedPercent: request.MaxFailedPercent}
	}
	if request.WaveWait == NoWaveWait {
		message.WaveWait = durationpb.New(0)
	}
	if !request.StartTime.IsZero() {
		message.StartTime = timestamppb.New(request.StartTime)
	}
	started, err := c.commands().StartRollout(ctx, message)
	if err != nil {
		return nil, err
	}
	return &StartedRollout{c.seen(started.GetRollout()), started.GetRefused()}, nil
}

// GetRollout returns a rollout's progress.
func (c *Client) GetRollout(ctx context.Context, id string) (*Rollout, error) {
	found, err := c.commands().GetRollout(ctx, &rollcallv1.GetRolloutRequest{RolloutId: id, MinIndex: c.commandIndex.get()})
	return c.seen(found.GetRollout()), err
}

// ListRollouts returns the matching rollouts, newest first.
func (c *Client) ListRollouts(ctx context.Context, filter RolloutFilter) ([]*Rollout, error) {
	found, err := c.commands().ListRollouts(ctx, &rollcallv1.ListRolloutsRequest{
		Namespace: c.namespace(filter.Namespace), Group: filter.Group, Key: filter.Key, MinIndex: c.commandIndex.get(),
	})
	var rollouts []*Rollout
	for _, rollout := range found.GetRollouts() {
		rollouts = append(rollouts, c.seen(rollout))
	}
	return rollouts, err
}

// WaitRollout returns a rollout once it is no longer [Rollout.InProgress]. Check its State, because a
// pause is not an error. The end of ctx only stops the wait, not the rollout.
//
// The wait survives restarts of the nodes. It fails if no node has responded for five minutes, or at
// first for the client's timeout.
func (c *Client) WaitRollout(ctx context.Context, id string) (rollout *Rollout, err error) {
	for rollout, err = range c.WatchRollout(ctx, id) {
	}
	return rollout, err
}

// WatchRollout yields a rollout and its changes, and ends with the result of [Client.WaitRollout].
// Changes in quick succession are merged.
func (c *Client) WatchRollout(ctx context.Context, id string) iter.Seq2[*Rollout, error] {
	return func(yield func(*Rollout, error) bool) {
		request := &rollcallv1.GetRolloutRequest{RolloutId: id, MinIndex: c.commandIndex.get()}
		for {
			rollout, err := c.pollRollout(ctx, request)
			if err != nil {
				yield(nil, err)
				return
			}
			isLast, isRepeat := !rollout.InProgress(), request.Wait && rollout.Revision == request.MinIndex
			request = &rollcallv1.GetRolloutRequest{RolloutId: id, MinIndex: rollout.Revision, Wait: true}
			if (isLast || !isRepeat) && !yield(rollout, nil) || isLast {
				return
			}
		}
	}
}

// pollRollout retries outside the retry budget, which a long outage would use up.
func (c *Client) pollRollout(ctx context.Context, request *rollcallv1.GetRolloutRequest) (*Rollout, *Error) {
	// The first request fails sooner, because its error probably comes from the configuration.
	outage := c.config.Timeout
	if request.Wait {
		outage = rolloutOutage
	}
	giveUp := time.Now().Add(outage)
	for failures, node := 0, c.pool.nextTurn(); c.lifetime.Err() == nil; failures, node = failures+1, node+1 {
		var found rollcallv1.GetRolloutResponse
		var err *Error
		t := terms{deadline: time.Now().Add(min(pollTimeout, outage)), idempotent: true}
		node, err = c.attempt(ctx, t, node, func(conn *conn, token string) *Error {
			return conn.unary(ctx, token, t.deadline, rollcallv1.CommandService_GetRollout_FullMethodName, request, &found)
		})
		switch {
		case err == nil:
			return c.seen(found.GetRollout()), nil
		case ctx.Err() != nil:
			return nil, contextError(ctx, NotExecuted)
		}
		isRenewing := err.Code == codes.Unauthenticated && request.Wait && c.config.Token == ""
		isTransient := err.Code == codes.Unavailable || err.Timeout() || err.resend || isRenewing || mayRetry(err, true)
		if c.lifetime.Err() == nil && (!isTransient || time.Now().After(giveUp)) {
			return nil, err
		}
		c.sleep(ctx, cmp.Or(err.RetryAfter, backoff(failures, backoffMin, backoffMax)))
	}
	return nil, closedError(NotExecuted)
}

// ResumeRollout continues a paused rollout, and accepts its failures so far. After an error whose outcome
// is not [NotExecuted], read the rollout before you repeat this, because it may have paused again.
func (c *Client) ResumeRollout(ctx context.Context, id string) (*Rollout, error) {
	resumed, err := rollcallv1.NewCommandServiceClient(api{client: c}).ResumeRollout(ctx, &rollcallv1.ResumeRolloutRequest{RolloutId: id})
	return c.seen(resumed.GetRollout()), err
}

// RetryRollout is like [Client.ResumeRollout], but also runs the failed commands again, including those
// whose outcome is unknown.
func (c *Client) RetryRollout(ctx context.Context, id string) (*RetriedRollout, error) {
	service := rollcallv1.NewCommandServiceClient(api{client: c, compound: true})
	resumed, err := service.ResumeRollout(ctx, &rollcallv1.ResumeRolloutRequest{RolloutId: id, RetryFailed: true})
	if err != nil {
		return nil, err
	}
	return &RetriedRollout{c.seen(resumed.GetRollout()), resumed.GetRetried()}, nil
}

// CancelRollout cancels a rollout permanently. Running handlers finish, unless you pass [Force].
func (c *Client) CancelRollout(ctx context.Context, id string, options ...CancelOption) (*Rollout, error) {
	cancelled, err := c.commands().CancelRollout(ctx, &rollcallv1.CancelRolloutRequest{RolloutId: id, Force: slices.Contains(options, Force)})
	return c.seen(cancelled.GetRollout()), err
}

// seen converts a rollout, and makes the client's later reads wait for its revision.
func (c *Client) seen(r *rollcallv1.Rollout) *Rollout {
	if r == nil {
		return nil
	}
	c.commandIndex.raise(r.GetRevision())
	rollout := &Rollout{
		ID:               r.GetRolloutId(),
		Key:              r.GetKey(),
		Namespace:        r.GetNamespace(),
		Group:            r.GetGroup(),
		Action:           r.GetAction(),
		Sender:           r.GetSender(),
		SenderRevoked:    r.GetSenderRevoked(),
		State:            RolloutState(strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_")),
		Message:          r.GetMessage(),
		Waves:            r.GetWaves(),
		Wave:             int(r.GetWave()),
		MaxFailed:        r.GetMaxFailed(),
		MaxFailedPercent: r.GetMaxFailedPercent(),
		WaveWait:         r.GetWaveWait().AsDuration(),
		CreateTime:       optionalTime(r.GetCreateTime()),
		StartTime:        optionalTime(r.GetStartTime()),
		WaitEndTime:      optionalTime(r.GetWaitEndTime()),
		ExpireTime:       optionalTime(r.GetExpireTime()),
		Devices:          r.GetDevices(),
		Succeeded:        r.GetSucceeded(),
		Failed:           r.GetFailed(),
		Running:          r.GetRunning(),
		Waiting:          r.GetWaiting(),
		NotSent:          r.GetNotSent(),
		Expired:          r.GetExpired(),
		Cancelled:        r.GetCancelled(),
		Lost:             r.GetLost(),
		Revision:         r.GetRevision(),
	}
	if rollout.State == RolloutPaused {
		rollout.PauseReason = PauseReason(strings.TrimPrefix(r.GetPauseReason().String(), "ROLLOUT_PAUSE_REASON_"))
	}
	return rollout
}
