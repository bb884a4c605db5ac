package rollcall.device;

import java.io.IOException;
import rollcall.device.internal.core.Loss;
import rollcall.device.internal.wire.CloseCode;

/** A failure to connect that has a close code, which determines whether and when the device tries again. */
final class DialException extends IOException {
    private static final long serialVersionUID = 1L;

    final CloseCode code;
    private final boolean isFinal;

    DialException(CloseCode code, String message) {
        this(code, message, false);
    }

    private DialException(CloseCode code, String message, boolean isFinal) {
        super(message);
        this.code = code;
        this.isFinal = isFinal;
    }

    /** Returns an exception that stops the device, although its code normally leads to a retry. */
    static DialException permanent(CloseCode code, String message) {
        return new DialException(code, message, true);
    }

    Loss toLoss() {
        return new Loss(getMessage(), code, isFinal);
    }
}
