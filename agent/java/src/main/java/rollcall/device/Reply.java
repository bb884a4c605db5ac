package rollcall.device;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import rollcall.device.internal.wire.Outcome;

/** A handler's reply: a payload, its media type and metadata. Immutable. */
public final class Reply {
    static final String TEXT = "text/plain; charset=utf-8";
    static final String JSON = "application/json";

    final byte[] payload;
    final String contentType;
    final Map<String, String> metadata;

    private Reply(byte[] payload, String contentType, Map<String, String> metadata) {
        this.payload = payload;
        this.contentType = contentType;
        this.metadata = metadata;
    }

    /** Returns a reply without a payload. */
    public static Reply empty() {
        return of(new byte[0], "");
    }

    /** Returns a reply of the type {@code text/plain}, in UTF-8. */
    public static Reply text(String text) {
        return of(Arguments.utf8("text", text), TEXT);
    }

    /** Returns a reply of the type {@code application/json}. The string is not checked. */
    public static Reply json(String json) {
        return of(Arguments.utf8("json", json), JSON);
    }

    /** Returns a reply with a copy of {@code payload}, and without a media type. */
    public static Reply bytes(byte[] payload) {
        return bytes(payload, "");
    }

    /** Returns a reply with a copy of {@code payload}. {@code contentType} must be printable ASCII. */
    public static Reply bytes(byte[] payload, String contentType) {
        return of(Arguments.notNull("payload", payload).clone(), Arguments.mediaType(contentType));
    }

    /** Returns a copy of this reply that has the given metadata entry. */
    public Reply withMetadata(String name, String value) {
        if (Arguments.notNull("name", name).isEmpty()) {
            throw new IllegalArgumentException("the name of a metadata entry must not be empty");
        }
        Map<String, String> extended = new LinkedHashMap<>(metadata);
        extended.put(name, Arguments.notNull("value", value));
        return new Reply(payload, contentType, extended);
    }

    boolean isEmpty() {
        return payload.length == 0 && contentType.isEmpty() && metadata.isEmpty();
    }

    Outcome outcome() {
        return Outcome.reply(payload, contentType, metadata);
    }

    private static Reply of(byte[] payload, String contentType) {
        return new Reply(payload, contentType, Collections.<String, String>emptyMap());
    }
}
