package rollcall.device;

import rollcall.device.internal.wire.CloseCode;

/** A snapshot of a device's connection. {@link #toString} describes it for a person. */
public final class DeviceState {
    /** The kinds of state. */
    public enum Kind {
        /** The device is opening a connection. */
        CONNECTING,
        /** The device has a session and receives calls. */
        ATTACHED,
        /** The connection failed or was lost. The device tries again. */
        WAITING,
        /** A node refused the device or ended its session. The device tries again. */
        REFUSED,
        /** The device has stopped, on request or because retrying cannot help. */
        STOPPED
    }

    private final Kind kind;
    private final CloseCode code;
    private final String node;
    private final String description;

    DeviceState(Kind kind, CloseCode code, String node, String description) {
        this.kind = kind;
        this.code = code;
        this.node = node;
        this.description = description;
    }

    /** Returns the kind of this state. */
    public Kind kind() {
        return kind;
    }

    /**
     * Returns the protocol's close code, such as {@code UNAUTHENTICATED}, if the device was refused
     * or has stopped because of an error. Returns null otherwise.
     */
    public String code() {
        return code == null ? null : code.name();
    }

    /** Returns the name of the node while the device is attached, and null otherwise. */
    public String node() {
        return node;
    }

    @Override
    public String toString() {
        return description;
    }
}
