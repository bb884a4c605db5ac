package rollcall

// A Reason is the machine-readable cause of an [Error]. Nodes may report others than those below.
type Reason string

// The reasons for which calls, device commands and rollouts fail. docs/reference/errors.md explains them.
const (
	ReasonNoDevice          Reason = "NO_DEVICE"
	ReasonNotConnected      Reason = "NOT_CONNECTED"
	ReasonStaleRoute        Reason = "STALE_ROUTE"
	ReasonHolderUnreachable Reason = "HOLDER_UNREACHABLE"
	ReasonHolderFenced      Reason = "HOLDER_FENCED"
	ReasonHolderDraining    Reason = "HOLDER_DRAINING"
	ReasonDeviceBusy        Reason = "DEVICE_BUSY"
	ReasonQueueFull         Reason = "QUEUE_FULL"
	ReasonDeviceEjected     Reason = "DEVICE_EJECTED"
	ReasonDeviceDisabled    Reason = "DEVICE_DISABLED"
	ReasonActionUnknown     Reason = "ACTION_UNKNOWN"
	ReasonDeviceLost        Reason = "DEVICE_LOST"
	ReasonDeviceError       Reason = "DEVICE_ERROR"
	ReasonDeadline          Reason = "DEADLINE"
	ReasonCancelled         Reason = "CANCELLED"
	ReasonPayloadTooLarge   Reason = "PAYLOAD_TOO_LARGE"
	ReasonRequestIDConflict Reason = "REQUEST_ID_CONFLICT"
	ReasonReplyLost         Reason = "REPLY_LOST"
	ReasonNoLeader          Reason = "NO_LEADER"
	ReasonOverloaded        Reason = "OVERLOADED"
	ReasonRateLimited       Reason = "RATE_LIMITED"
	ReasonUnauthenticated   Reason = "UNAUTHENTICATED"
	ReasonPermissionDenied  Reason = "PERMISSION_DENIED"
	ReasonInvalidArgument   Reason = "INVALID_ARGUMENT"
	ReasonShuttingDown      Reason = "SHUTTING_DOWN"
	ReasonInternal          Reason = "INTERNAL"
	ReasonSiteLost          Reason = "SITE_LOST"
	ReasonIssuerUnavailable Reason = "ISSUER_UNAVAILABLE"
	ReasonRejected          Reason = "REJECTED"
	ReasonUnknownCommand    Reason = "UNKNOWN_COMMAND"
	ReasonTooManyCommands   Reason = "TOO_MANY_COMMANDS"
	ReasonUnknownRollout    Reason = "UNKNOWN_ROLLOUT"
	ReasonRolloutEnded      Reason = "ROLLOUT_ENDED"
	ReasonRolloutUnfinished Reason = "ROLLOUT_UNFINISHED"
)
