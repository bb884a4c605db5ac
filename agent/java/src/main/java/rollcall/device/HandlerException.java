package rollcall.device;

/**
 * Thrown by a {@link Handler} to name its error. The caller receives the message and the code, with
 * the reason {@code DEVICE_ERROR} and the outcome {@code EXECUTED}.
 */
public class HandlerException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String code;

    /**
     * Creates an error with a code such as {@code OUT_OF_PAPER}.
     *
     * @param code at most 64 ASCII letters, digits, {@code _}, {@code -} and {@code .}, or an empty string
     */
    public HandlerException(String message, String code) {
        super(message);
        this.code = Arguments.errorCode(code);
    }

    /** Like {@link #HandlerException(String, String)}, with a cause that is logged but not sent. */
    public HandlerException(String message, String code, Throwable cause) {
        super(message, cause);
        this.code = Arguments.errorCode(code);
    }

    /** Returns the code, or an empty string. */
    public final String code() {
        return code;
    }

    /** Final, so that the library can read the message without running the application's code. */
    @Override
    public final String getMessage() {
        return super.getMessage();
    }
}
