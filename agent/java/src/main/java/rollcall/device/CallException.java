package rollcall.device;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.net.Http;
import rollcall.device.internal.util.Json;

/** The failure of a {@link ServiceCall}. Check {@link #outcome} before you repeat the call. */
public final class CallException extends IOException {
    private static final long serialVersionUID = 1;
    private static final Pattern RETRY_AFTER = Pattern.compile("\"retry_after\":([0-9]+(\\.[0-9]+)?)[,}]");

    /** The delay that the node suggests in nanoseconds, or -1. */
    final long retryAfter;

    private final Outcome outcome;
    private final String reason;
    /** The name of the gRPC status code. */
    private final String code;
    private final String errorCode;

    CallException(Outcome outcome, String reason, String message) {
        this(outcome, reason, message, reason.isEmpty() ? "unavailable" : "", "", -1);
    }

    private CallException(Outcome outcome, String reason, String message, String code, String errorCode,
            long retryAfter) {
        super((reason.isEmpty() ? "" : reason + ": ") + message + " (" + outcome + ")");
        this.outcome = outcome;
        this.reason = reason;
        this.code = code;
        this.errorCode = errorCode;
        this.retryAfter = retryAfter;
    }

    static CallException of(Http.Response response) {
        String body = new String(response.payload, StandardCharsets.UTF_8);
        Map<String, String> fields = Json.strings(body);
        for (Outcome outcome : Outcome.values()) {
            if (outcome.name().equals(fields.get("outcome")) && fields.containsKey("reason")) {
                Matcher delay = RETRY_AFTER.matcher(body);
                long retryAfter = delay.find() ? (long) (Double.parseDouble(delay.group(1)) * Limits.SECOND) : -1;
                return new CallException(outcome, fields.get("reason"), fields.get("message"), fields.get("code"),
                        fields.containsKey("error_code") ? fields.get("error_code") : "", retryAfter);
            }
        }
        return new CallException(Outcome.UNKNOWN, "", "a proxy or an old node responded with HTTP " + response.status);
    }

    /** Returns whether the handler has run. */
    public Outcome outcome() {
        return outcome;
    }

    /** Returns the cause, such as {@code NO_DEVICE}, or an empty string if the connection failed. */
    public String reason() {
        return reason;
    }

    /** Returns the handler's name for a {@code DEVICE_ERROR} or {@code REJECTED} failure, or an empty string. */
    public String errorCode() {
        return errorCode;
    }

    /** Applies the retry rules that all clients share. */
    boolean mayRetry(boolean isIdempotent) {
        if (outcome == Outcome.NOT_EXECUTED) {
            return "unavailable".equals(code) || "resource_exhausted".equals(code) && retryAfter >= 0;
        }
        return outcome == Outcome.UNKNOWN && isIdempotent && ("aborted".equals(code) || reason.isEmpty());
    }

    /** Whether the handler of a failed call has run. */
    public enum Outcome {
        /** The handler did not start or rejected the call, so it is safe to repeat the call. */
        NOT_EXECUTED,
        /** The handler ran and failed, or its reply was lost. */
        EXECUTED,
        /** The handler may or may not have run. */
        UNKNOWN
    }
}
