package rollcall.device.internal.wire;

/** Why a device refused a call. The ordinal is the number on the wire. */
public enum RefusedReason {
    UNSPECIFIED,
    BUSY,
    STALE_EPOCH,
    ACTION_UNKNOWN,
    STOPPING,
    TOO_LARGE,
    EXPIRED,
    REQUEST_ID_CONFLICT,
    REPLY_LOST
}
