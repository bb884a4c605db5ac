package rollcall.device;

import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.wire.FromNode;

/** An incoming call. Its methods may be used from any thread. */
public final class Call {
    private static final Pattern CHARSET = Pattern.compile(";\\s*charset=\"?([^\\s;\"]+)", Pattern.CASE_INSENSITIVE);

    private final FromNode.Call request;
    private final long deadline;
    private final Clock clock;
    private volatile boolean isCancelled;

    Call(FromNode.Call request, long deadline, Clock clock) {
        this.request = request;
        this.deadline = deadline;
        this.clock = clock;
    }

    /** Returns the action that was called, which a handler for {@code *} needs. */
    public String action() {
        return request.action;
    }

    /** Returns the group that the caller named. */
    public String group() {
        return request.group;
    }

    /** Returns the request ID, which is the same for all attempts of a call or device command. */
    public String requestId() {
        return request.requestId;
    }

    /** Returns the payload. The array belongs to the handler, and is not copied. */
    public byte[] payload() {
        return request.payload;
    }

    /**
     * Decodes the payload in the charset of its media type, or as UTF-8 if that names none.
     *
     * @throws IllegalArgumentException if the charset is unknown
     */
    public String text() {
        Matcher charset = CHARSET.matcher(request.contentType);
        return new String(request.payload, charset.find() ? Charset.forName(charset.group(1)) : StandardCharsets.UTF_8);
    }

    /** Returns the media type of the payload, or an empty string if the caller did not set one. */
    public String contentType() {
        return request.contentType;
    }

    /** Returns the caller's metadata, which cannot be modified. */
    public Map<String, String> metadata() {
        return Collections.unmodifiableMap(request.metadata);
    }

    /**
     * Returns one metadata value, or null. Falls back to a name that differs only in case, because
     * names that were sent as HTTP headers arrive in lower case.
     */
    public String metadata(String name) {
        if (request.metadata.containsKey(Arguments.notNull("name", name))) {
            return request.metadata.get(name);
        }
        for (Map.Entry<String, String> entry : request.metadata.entrySet()) {
            if (entry.getKey().equalsIgnoreCase(name)) {
                return entry.getValue();
            }
        }
        return null;
    }

    /** Returns the time until the caller's deadline: 0 after it, and {@code Long.MAX_VALUE} without one. */
    public long remaining(TimeUnit unit) {
        if (deadline == Limits.NEVER) {
            return Long.MAX_VALUE;
        }
        return unit.convert(Math.max(0, deadline - clock.now()), TimeUnit.NANOSECONDS);
    }

    /** Returns true once the call has been cancelled or has timed out. Its reply is then discarded. */
    public boolean isCancelled() {
        return isCancelled;
    }

    void cancel() {
        isCancelled = true;
    }
}
