package rollcall.device.internal.wire;

/** Why an attach was refused or a session ended. The ordinal is the number on the wire. */
public enum CloseCode {
    UNSPECIFIED(Reconnect.RETRY),
    GOING_AWAY(Reconnect.ELSEWHERE),
    SUPERSEDED(Reconnect.AFTER_MINUTE),
    PROTOCOL_ERROR(Reconnect.NEVER),
    VERSION(Reconnect.NEVER),
    HEARTBEAT(Reconnect.RETRY),
    UNAVAILABLE(Reconnect.ELSEWHERE),
    OVERLOADED(Reconnect.RETRY),
    INVALID(Reconnect.NEVER),
    UNAUTHENTICATED(Reconnect.SLOWLY),
    FORBIDDEN(Reconnect.SLOWLY),
    DISCONNECTED(Reconnect.RETRY),
    TOO_LARGE(Reconnect.RETRY),
    TOO_SLOW(Reconnect.RETRY);

    /** How a device reacts to a code, as specified in {@code docs/devices/protocol.md}. */
    public enum Reconnect {
        /** Retry with backoff, starting with the last good node. */
        RETRY,
        /** Retry with backoff, starting with a different node. */
        ELSEWHERE,
        /** Retry with a long backoff, because an operator has to fix the cause. */
        SLOWLY,
        /** Retry after a minute, because another process is attached with this device ID. */
        AFTER_MINUTE,
        /** Stop, because the program or its configuration has to change. */
        NEVER
    }

    public final Reconnect reconnect;

    CloseCode(Reconnect reconnect) {
        this.reconnect = reconnect;
    }

    /** Treats the codes of newer nodes as {@link #UNSPECIFIED}. */
    static CloseCode of(long number) {
        CloseCode[] codes = values();
        return number >= 0 && number < codes.length ? codes[(int) number] : UNSPECIFIED;
    }
}
