package rollcall.device.internal.util;

import java.io.ByteArrayOutputStream;
import java.io.IOException;

/** Base64. {@code java.util.Base64} requires Android 8. */
public final class Base64Codec {
    private static final String ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

    private Base64Codec() {
    }

    public static String encode(byte[] bytes) {
        StringBuilder text = new StringBuilder();
        for (int start = 0; start < bytes.length; start += 3) {
            int count = Math.min(3, bytes.length - start);
            int group = 0;
            for (int i = 0; i < count; i++) {
                group |= (bytes[start + i] & 0xff) << (16 - 8 * i);
            }
            for (int i = 0; i < 4; i++) {
                text.append(i <= count ? ALPHABET.charAt(group >> (18 - 6 * i) & 0x3f) : '=');
            }
        }
        return text.toString();
    }

    /** Uses the URL-safe alphabet and no padding, as JWTs do. */
    public static String encodeUrl(byte[] bytes) {
        return encode(bytes).replace('+', '-').replace('/', '_').replace("=", "");
    }

    /** Decodes the standard alphabet, and ignores whitespace and padding. */
    static byte[] decode(String text) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        int buffer = 0;
        int bits = 0;
        for (char c : text.replaceAll("[\\s=]", "").toCharArray()) {
            int value = ALPHABET.indexOf(c);
            if (value < 0) {
                throw new IOException("invalid base64");
            }
            buffer = buffer << 6 | value;
            bits += 6;
            if (bits >= 8) {
                bits -= 8;
                bytes.write(buffer >> bits);
            }
        }
        return bytes.toByteArray();
    }
}
