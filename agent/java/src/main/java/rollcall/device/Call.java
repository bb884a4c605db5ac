package rollcall.device;

import java.io.OutputStream;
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
    private final Clock clock;
    private final StreamSource streams;
    private volatile long deadline;
    private volatile boolean isCancelled;

    Call(FromNode.Call request, long deadline, Clock clock, StreamSource streams) {
        this.request = request;
        this.deadline = deadline;
        this.clock = clock;
        this.streams = streams;
    }

    /** Returns the action that was called, which a handler for {@code *} needs. */
    public String action() {
        return request.action;
    }

    /** Returns the group that the caller named. */
    public String group() {
        return request.group;
    }

    /**
     * Returns the caller's identity as verified by the cluster, such as {@code token:shop} or
     * {@code device:default/kiosk-1}. It is {@code anyone} without credentials, and empty if it is unknown.
     */
    public String caller() {
        return request.caller;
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
        return decode(request.payload, request.contentType);
    }

    static String decode(byte[] payload, String contentType) {
        Matcher charset = CHARSET.matcher(contentType);
        return new String(payload, charset.find() ? Charset.forName(charset.group(1)) : StandardCharsets.UTF_8);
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

    /**
     * Returns an output whose bytes reach the caller as they are written. If the caller has not asked
     * for a stream, they are collected into one reply instead.
     *
     * <p>The first write or flush begins the stream. The handler must then return null or
     * {@link Reply#empty}, which completes the stream; closing the output does not. A write blocks
     * while the caller is 4 MiB behind. It throws {@code IOException} if the call was cancelled, the
     * output is closed, the handler has ended, or the collected reply would be too large.
     *
     * @param contentType the media type of the output in printable ASCII, or an empty string
     * @throws IllegalStateException if this method was called before, or the handler has ended
     */
    public OutputStream stream(String contentType) {
        return streams.createStream(Arguments.mediaType(contentType));
    }

    /**
     * Returns the time until the caller's deadline: 0 after it, and {@code Long.MAX_VALUE} without
     * one. A stream has no deadline once it has begun.
     */
    public long remaining(TimeUnit unit) {
        if (deadline == Limits.NEVER) {
            return Long.MAX_VALUE;
        }
        return unit.convert(Math.max(0, deadline - clock.now()), TimeUnit.NANOSECONDS);
    }

    /** Returns true once the call was cancelled or timed out, or its stream was closed. Its reply is discarded. */
    public boolean isCancelled() {
        return isCancelled;
    }

    void cancel() {
        isCancelled = true;
    }

    void clearDeadline() {
        deadline = Limits.NEVER;
    }

    /** Creates the output on demand, so that a plain call does not pay for it. */
    interface StreamSource {
        OutputStream createStream(String contentType);
    }
}
