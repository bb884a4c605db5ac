package rollcall.device.internal.wire;

import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.Map;

/** A handler's reply or error: the part of a {@code Result} that duplicates of a call share. */
public final class Outcome {
    /** Nodes drop the start of a message that overflows their gRPC trailers. This much always fits. */
    private static final int ERROR_BYTES = 1024;
    /** An upper bound for the protobuf framing of one metadata entry. */
    private static final int ENTRY_OVERHEAD_BYTES = 12;
    private static final long MAX_HEADER_BYTES = 1024 * 1024;
    /** Bytes by which a result may exceed the payload limit. Nodes drop the connection at 64 KiB. */
    private static final long RESULT_OVERHEAD_BYTES = 60 * 1024;

    public final byte[] payload;
    public final String contentType;
    public final Map<String, String> metadata;
    /** Null for a reply. */
    public final String error;
    /** The application's name for the error, or an empty string. */
    public final String errorCode;
    /** True if the request is invalid and has had no effect. */
    final boolean isRejected;
    /** The length of the payload, or of the oversized reply that this error replaces. */
    final int payloadBytes;
    private final long headerBytes;

    Outcome(byte[] payload, int payloadBytes, String contentType, Map<String, String> metadata, String error) {
        this(payload, payloadBytes, contentType, metadata, error, "", false);
    }

    private Outcome(byte[] payload, int payloadBytes, String contentType, Map<String, String> metadata, String error,
            String errorCode, boolean isRejected) {
        this.payload = payload;
        this.payloadBytes = payloadBytes;
        this.contentType = contentType;
        this.metadata = metadata;
        this.error = error;
        this.errorCode = errorCode;
        this.isRejected = isRejected;
        long bytes = contentType.length();
        for (Map.Entry<String, String> entry : metadata.entrySet()) {
            bytes += utf8(entry.getKey()).length + utf8(entry.getValue()).length + ENTRY_OVERHEAD_BYTES;
        }
        this.headerBytes = bytes;
    }

    /** Creates a reply. {@code contentType} must be ASCII. */
    public static Outcome reply(byte[] payload, String contentType, Map<String, String> metadata) {
        return new Outcome(payload, payload.length, contentType, metadata, null);
    }

    /** Creates an error. The start of a long message is kept, because it names the exception. */
    public static Outcome error(String message) {
        byte[] bytes = utf8(message.substring(0, Math.min(message.length(), ERROR_BYTES + 1)));
        int end = Math.min(bytes.length, ERROR_BYTES);
        while (end < bytes.length && (bytes[end] & 0xc0) == 0x80) {
            end--;
        }
        return error(new String(bytes, 0, end, StandardCharsets.UTF_8), 0);
    }

    /** Creates an error that the node reports as {@code PAYLOAD_TOO_LARGE}, given a size above its limit. */
    public static Outcome tooLarge(String message, int payloadBytes) {
        return error(message, payloadBytes);
    }

    private static Outcome error(String message, int payloadBytes) {
        return new Outcome(new byte[0], payloadBytes, "", Collections.<String, String>emptyMap(), message);
    }

    /** Returns a copy of this error with a code, which may be empty, and possibly as a rejection. */
    public Outcome withCode(String code, boolean rejects) {
        return new Outcome(payload, payloadBytes, contentType, metadata, error, code, rejects);
    }

    /** Returns this outcome, or an error if a node with the given payload limit would reject it. */
    public Outcome limitedTo(int maxPayload) {
        if (payload.length > maxPayload) {
            // The node checks `payload_bytes`, and reports PAYLOAD_TOO_LARGE to the caller.
            return error("the reply has " + payload.length + " bytes; the node's limit is " + maxPayload, payloadBytes);
        }
        long limit = Math.min(MAX_HEADER_BYTES, RESULT_OVERHEAD_BYTES + maxPayload - payload.length);
        if (headerBytes > limit) {
            return error("the reply's metadata and media type have " + headerBytes + " bytes; the limit is " + limit);
        }
        return this;
    }

    /** Returns the number of bytes to charge against the limits on buffered results. */
    public long size() {
        return payload.length + headerBytes + (error == null ? 0 : error.length() + errorCode.length());
    }

    private static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
