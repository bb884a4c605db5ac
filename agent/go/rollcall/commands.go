package rollcall

import (
	"cmp"
	"context"
	"crypto/rand"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// A CommandRequest is a call that the cluster stores until its device has replied. The fields without
// a comment are those of [Request].
type CommandRequest struct {
	Namespace     string
	Group, Action string
	// DeviceID selects one device. It is required unless AllDevices or Labels is set, in which case
	// every device of the group that has Labels receives a command. Labels must then be nil or have an
	// entry.
	DeviceID    string
	AllDevices  bool
	Labels      map[string]string
	Payload     []byte
	ContentType string
	Metadata    map[string]string

	// Key makes sending idempotent: a device gets one command per key. The default is random.
	Key string
	// TTL covers both waiting and running. The default is one day.
	TTL time.Duration
	// Idempotent lets the handler start again after an unknown outcome. By default, it starts at most once.
	Idempotent bool
	// Concurrent lets the command overlap with the device's other concurrent commands.
	Concurrent bool
	// MaxAttempts limits the deliveries. The default is 10.
	MaxAttempts uint32
	// AttemptTimeout limits each delivery. By default, the handler may run for an hour.
	AttemptTimeout time.Duration
}

// SentCommands is the result of [Client.SendCommand].
type SentCommands struct {
	// Command is nil unless the request named a device.
	Command *Command
	Key     string
	// Count includes the commands that an earlier request with the same key has stored.
	Count uint64
	// Refused counts the devices that have too many commands, or a different one with this key.
	Refused uint64
}

// A CommandState is the progress of a [Command].
type CommandState string

// The states of a command. It has ended in the last four.
const (
	CommandQueued    CommandState = "QUEUED"
	CommandSent      CommandState = "SENT"
	CommandRunning   CommandState = "RUNNING"
	CommandSucceeded CommandState = "SUCCEEDED"
	CommandFailed    CommandState = "FAILED"
	CommandExpired   CommandState = "EXPIRED"
	CommandCancelled CommandState = "CANCELLED"
)

const commandStatePrefix = "COMMAND_STATE_"

// A Command is the state of a stored call to one device.
type Command struct {
	ID, Key                            string
	Namespace, Group, Action, DeviceID string
	State                              CommandState
	Attempts, MaxAttempts              uint32
	// A time is zero if the command has not reached that step.
	CreateTime, SendTime, StartTime, EndTime, ExpireTime time.Time
	// HeldBy is the policy rule that keeps the command queued, if any.
	HeldBy string
	// Redacted means that the contents of Reply and the message of Err are empty, because the
	// caller may not send this command.
	Redacted bool
	// Sender is the identity that sent the command. While it is revoked, the command is not delivered.
	Sender        string
	SenderRevoked bool
	// Idempotent means that the handler may start more than once.
	Idempotent bool
	// RolloutID is the rollout that the command belongs to, if any.
	RolloutID string
	// CancelRequested means that the command was cancelled without [Force] after it had been sent, and
	// is left to finish.
	CancelRequested bool
	// ReplyTruncated means that Reply has only the first 64 KiB, or lacks its oversized metadata.
	ReplyTruncated bool
	// Reply or Err, an [*Error], is the result of the last attempt, if there is one.
	Reply *Reply
	Err   error
}

// Ended reports whether the command has succeeded, failed, expired or been cancelled.
func (c *Command) Ended() bool { return !c.EndTime.IsZero() }

// A CommandFilter selects commands. Namespace defaults to that of the client, and the other fields
// match any command if they are empty.
type CommandFilter struct {
	Namespace, Group, DeviceID, Key string
}

// commands returns the gRPC client for the methods that are idempotent, which are all but ResumeRollout.
func (c *Client) commands() rollcallv1.CommandServiceClient {
	return rollcallv1.NewCommandServiceClient(api{client: c, idempotent: true})
}

// A commandIndex is the registry index of the client's last change of commands. Reads wait for it,
// because they may go to a node that has not applied the change yet.
type commandIndex struct {
	mu      sync.Mutex
	index   uint64
	expires time.Time
}

func (i *commandIndex) raise(index uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if now := time.Now(); index >= i.index || now.After(i.expires) {
		i.index, i.expires = index, now.Add(commandIndexLifetime)
	}
}

func (i *commandIndex) get() uint64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	if time.Now().After(i.expires) {
		return 0
	}
	return i.index
}

// SendCommand stores a command for one device or for each device of a group. When it returns, the
// commands are on the disks of a majority of the nodes, and this client's reads include them.
func (c *Client) SendCommand(ctx context.Context, request CommandRequest) (*SentCommands, error) {
	request.Key = cmp.Or(request.Key, rand.Text())
	message, err := c.commandMessage(ctx, request)
	if err != nil {
		return nil, err
	}
	sent, err := c.commands().SendCommand(ctx, message)
	if err != nil {
		return nil, err
	}
	c.commandIndex.raise(sent.GetIndex())
	return &SentCommands{commandOf(sent.GetCommand()), sent.GetKey(), sent.GetCommands(), sent.GetRefused()}, nil
}

// commandMessage checks the target itself, because nodes of 0.3.0 would send a command without one to
// the whole group.
func (c *Client) commandMessage(ctx context.Context, request CommandRequest) (*rollcallv1.SendCommandRequest, error) {
	isUnselected := request.DeviceID == "" && len(request.Labels) == 0
	switch {
	case isUnselected && request.Labels != nil:
		return nil, invalidArgument("Labels is empty: to address the whole group, set only AllDevices")
	case isUnselected && !request.AllDevices:
		return nil, invalidArgument("no device is selected: to address the whole group, set AllDevices")
	case request.DeviceID != "" && request.AllDevices:
		return nil, invalidArgument("AllDevices cannot be combined with DeviceID")
	}
	return &rollcallv1.SendCommandRequest{
		Namespace:   c.namespace(request.Namespace),
		Group:       request.Group,
		Action:      request.Action,
		DeviceId:    request.DeviceID,
		AllDevices:  request.AllDevices,
		Idempotent:  request.Idempotent,
		Concurrent:  request.Concurrent,
		Labels:      request.Labels,
		Payload:     request.Payload,
		ContentType: request.ContentType,
		Metadata:    c.traced(ctx, request.Metadata),
		Key:         request.Key,
		Ttl:         optionalDuration(request.TTL),
		MaxAttempts: request.MaxAttempts,
		Timeout:     optionalDuration(request.AttemptTimeout),
	}, nil
}

// GetCommand returns a command and its result.
func (c *Client) GetCommand(ctx context.Context, id string) (*Command, error) {
	found, err := c.commands().GetCommand(ctx, &rollcallv1.GetCommandRequest{CommandId: id, MinIndex: c.commandIndex.get()})
	return commandOf(found.GetCommand()), err
}

// WaitCommand returns a command once it has ended, successfully or not. The end of ctx only stops the
// wait, not the command.
func (c *Client) WaitCommand(ctx context.Context, id string) (*Command, error) {
	command, err := c.GetCommand(ctx, id)
	if err != nil || command.Ended() {
		return command, err
	}
	for command, err = range c.WatchCommands(ctx, CommandFilter{command.Namespace, command.Group, command.DeviceID, command.Key}) {
		if err != nil || command.ID == id && command.Ended() {
			break
		}
	}
	return command, err
}

// CancelCommand cancels a command unless it has ended, stops its handler, and returns it.
func (c *Client) CancelCommand(ctx context.Context, id string) (*Command, error) {
	cancelled, err := c.commands().CancelCommand(ctx, &rollcallv1.CancelCommandRequest{CommandId: id})
	c.commandIndex.raise(cancelled.GetIndex())
	return commandOf(cancelled.GetCommand()), err
}

// A CancelOption changes [Client.CancelCommands] or [Client.CancelRollout].
type CancelOption int

// Force also stops the handlers that are running, which can leave their work half done.
const Force CancelOption = 1

// CancelCommands cancels the matching commands that have not ended and their rollouts, and returns the
// number of commands. The filter must have a Key and no DeviceID. Running handlers finish, unless you
// pass [Force] or the key has a single command.
func (c *Client) CancelCommands(ctx context.Context, filter CommandFilter, options ...CancelOption) (uint64, error) {
	if filter.DeviceID != "" {
		return 0, invalidArgument("CancelCommands cannot filter by DeviceID: use ListCommands and CancelCommand")
	}
	cancelled, err := c.commands().CancelCommands(ctx, &rollcallv1.CancelCommandsRequest{
		Namespace: c.namespace(filter.Namespace), Group: filter.Group, Key: filter.Key, Force: slices.Contains(options, Force),
	})
	c.commandIndex.raise(cancelled.GetIndex())
	return cancelled.GetCancelled(), err
}

// CountCommands returns the number of matching commands in each state.
func (c *Client) CountCommands(ctx context.Context, filter CommandFilter) (map[CommandState]uint64, error) {
	counts, err := c.commands().CountCommands(ctx, &rollcallv1.CountCommandsRequest{
		Namespace: c.namespace(filter.Namespace), Group: filter.Group, DeviceId: filter.DeviceID, Key: filter.Key,
		MinIndex: c.commandIndex.get(),
	})
	if err != nil {
		return nil, err
	}
	return map[CommandState]uint64{
		CommandQueued:    counts.GetQueued(),
		CommandSent:      counts.GetSent(),
		CommandRunning:   counts.GetRunning(),
		CommandSucceeded: counts.GetSucceeded(),
		CommandFailed:    counts.GetFailed(),
		CommandExpired:   counts.GetExpired(),
		CommandCancelled: counts.GetCancelled(),
	}, nil
}

// ListCommands yields the matching commands, oldest first, optionally only those in the given states.
// An error is the last item.
func (c *Client) ListCommands(ctx context.Context, filter CommandFilter, states ...CommandState) iter.Seq2[*Command, error] {
	return func(yield func(*Command, error) bool) {
		request := &rollcallv1.ListCommandsRequest{
			Namespace: c.namespace(filter.Namespace), Group: filter.Group, DeviceId: filter.DeviceID, Key: filter.Key,
			MinIndex: c.commandIndex.get(),
		}
		for _, state := range states {
			number := rollcallv1.CommandState_value[commandStatePrefix+string(state)]
			if number == 0 {
				yield(nil, invalidArgument("%q is not a command state", state))
				return
			}
			request.States = append(request.States, rollcallv1.CommandState(number))
		}
		for {
			page, err := c.commands().ListCommands(ctx, request)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, command := range page.GetCommands() {
				if !yield(commandOf(command), nil) {
					return
				}
			}
			if request.PageToken = page.GetNextPageToken(); request.PageToken == "" {
				return
			}
		}
	}
}

// WatchCommands yields the matching commands, and then each change. After a reconnect, it yields all
// of them again. An error is the last item.
func (c *Client) WatchCommands(ctx context.Context, filter CommandFilter) iter.Seq2[*Command, error] {
	return func(yield func(*Command, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		w := watch[rollcallv1.WatchCommandsResponse]{
			client: c,
			ctx:    ctx,
			method: rollcallv1.CommandService_WatchCommands_FullMethodName,
			request: &rollcallv1.WatchCommandsRequest{
				Namespace: c.namespace(filter.Namespace), Group: filter.Group, DeviceId: filter.DeviceID, Key: filter.Key,
			},
		}
		changes, err := w.open(c.config.Timeout)
		for err == nil {
			if change, end := changes.next(); end != nil {
				changes, err = w.reopen(changes, end)
			} else if command := commandOf(change.GetCommand()); command != nil && !yield(command, nil) {
				return
			}
		}
		yield(nil, err)
	}
}

func commandOf(c *rollcallv1.Command) *Command {
	if c == nil {
		return nil
	}
	reply, err := resultOf(c.GetResponse(), c.GetFailure())
	return &Command{
		ID:          c.GetCommandId(),
		Key:         c.GetKey(),
		Namespace:   c.GetNamespace(),
		Group:       c.GetGroup(),
		Action:      c.GetAction(),
		DeviceID:    c.GetDeviceId(),
		State:       CommandState(strings.TrimPrefix(c.GetState().String(), commandStatePrefix)),
		Attempts:    c.GetAttempts(),
		MaxAttempts: c.GetMaxAttempts(),
		CreateTime:  optionalTime(c.GetCreateTime()),
		SendTime:    optionalTime(c.GetSendTime()),
		StartTime:   optionalTime(c.GetStartTime()),
		EndTime:     optionalTime(c.GetEndTime()),
		ExpireTime:  optionalTime(c.GetExpireTime()),
		HeldBy:      c.GetHeldBy(),
		Redacted:    c.GetRedacted(),
		Reply:       reply,
		Err:         err,

		Sender:          c.GetSender(),
		SenderRevoked:   c.GetSenderRevoked(),
		Idempotent:      c.GetIdempotent(),
		RolloutID:       c.GetRolloutId(),
		CancelRequested: c.GetCancelRequested(),
		ReplyTruncated:  c.GetReplyTruncated(),
	}
}
