package rollcall.device;

import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import rollcall.device.internal.net.Http;
import rollcall.device.internal.util.Percent;

/** The reply to a {@link ServiceCall}. */
public final class Answer {
    private final Http.Response response;

    Answer(Http.Response response) {
        this.response = response;
    }

    /** Returns the payload. The array is not copied. */
    public byte[] payload() {
        return response.payload;
    }

    /** Decodes the payload like {@link Call#text}. */
    public String text() {
        return Call.decode(response.payload, contentType());
    }

    /** Returns the media type of the payload, or an empty string if the handler did not set one. */
    public String contentType() {
        return response.header("content-type");
    }

    /** Returns the handler's metadata, which cannot be modified. */
    public Map<String, String> metadata() {
        Map<String, String> metadata = new HashMap<>();
        for (String entry : response.header("rollcall-metadata").split(",")) {
            String[] parts = entry.split("=", 2);
            if (parts.length == 2) {
                metadata.put(Percent.decode(parts[0].trim()), Percent.decode(parts[1].trim()));
            }
        }
        return Collections.unmodifiableMap(metadata);
    }

    /** Returns the ID of the group's member that replied. */
    public String deviceId() {
        return Percent.decode(response.header("rollcall-device-id"));
    }
}
