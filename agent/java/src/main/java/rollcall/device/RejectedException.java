package rollcall.device;

/**
 * Thrown by a {@link Handler} for an invalid request, before the call has had any effect. The caller
 * receives {@code REJECTED} and {@code NOT_EXECUTED}, and the device's health is unaffected. Once a
 * stream has begun, this is an ordinary {@link HandlerException}.
 */
public class RejectedException extends HandlerException {
    private static final long serialVersionUID = 1;

    /** Creates a rejection without a code. */
    public RejectedException(String message) {
        super(message, "");
    }

    /** Creates a rejection with a {@linkplain HandlerException#HandlerException(String, String) code}. */
    public RejectedException(String message, String code) {
        super(message, code);
    }

    /** Creates a rejection with a code, and a cause that is logged but not sent. */
    public RejectedException(String message, String code, Throwable cause) {
        super(message, code, cause);
    }
}
