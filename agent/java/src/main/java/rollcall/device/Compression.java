package rollcall.device;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.zip.Deflater;
import java.util.zip.GZIPOutputStream;
import rollcall.device.internal.wire.Outcome;

/** Compresses replies, as {@code docs/devices/protocol.md} specifies it. */
final class Compression {
    private static final String ENCODING = "rollcall-content-encoding";
    private static final int MIN_BYTES = 1024;
    /** A reply with this many metadata entries has no room for {@link #ENCODING}. */
    private static final int MAX_METADATA_ENTRIES = 64;

    private Compression() {
    }

    /** Returns the reply compressed, or unchanged if it is not text or if that saves less than a tenth. */
    static Outcome compress(Outcome reply) throws IOException {
        if (reply.payload.length < MIN_BYTES || reply.metadata.size() >= MAX_METADATA_ENTRIES
                || reply.metadata.containsKey(ENCODING) || !isText(reply)) {
            return reply;
        }
        ByteArrayOutputStream compressed = new ByteArrayOutputStream();
        try (OutputStream gzip = new FastGzip(compressed)) {
            gzip.write(reply.payload);
        }
        if (compressed.size() * 10L > reply.payload.length * 9L) {
            return reply;
        }
        Map<String, String> metadata = new LinkedHashMap<>(reply.metadata);
        metadata.put(ENCODING, "gzip");
        return Outcome.reply(compressed.toByteArray(), reply.contentType, metadata);
    }

    private static boolean isText(Outcome reply) {
        String type = reply.contentType.split(";", 2)[0].trim().toLowerCase(Locale.ROOT);
        if (type.isEmpty()) {
            return reply.payload[0] == '{' || reply.payload[0] == '[';
        }
        return type.startsWith("text/") || type.contains("json") || type.contains("xml") || type.contains("javascript");
    }

    private static final class FastGzip extends GZIPOutputStream {
        FastGzip(OutputStream out) throws IOException {
            super(out, 8192);
            def.setLevel(Deflater.BEST_SPEED);
        }
    }
}
