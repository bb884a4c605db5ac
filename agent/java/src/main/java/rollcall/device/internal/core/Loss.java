package rollcall.device.internal.core;

import rollcall.device.internal.wire.CloseCode;

/** Why a connection could not be opened, or was lost. */
public final class Loss {
    final String message;
    final CloseCode code;
    final boolean isFinal;
    /** The reconnect delay that the node requested, or 0. */
    long advisedDelay;

    public Loss(String message) {
        this(message, CloseCode.UNSPECIFIED, false);
    }

    /** If {@code isFinal} is true, the device stops regardless of {@code code}. */
    public Loss(String message, CloseCode code, boolean isFinal) {
        this.message = message;
        this.code = code;
        this.isFinal = isFinal;
    }
}
