package rollcall.device;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import rollcall.device.internal.core.Core;

/** Validates the arguments of the public API, so that a mistake throws at the call site. */
final class Arguments {
    private static final int NAME_BYTES = 128;
    private static final int MAX_LABELS = 32;
    private static final int MAX_ACTIONS = 256;
    private static final int DESCRIPTION_BYTES = 256;
    private static final int DESCRIPTIONS_BYTES = 16 * 1024;
    private static final Pattern ERROR_CODE = Pattern.compile("[A-Za-z0-9_.-]{0,64}");
    private static final long MAX_NANOS = TimeUnit.DAYS.toNanos(365);
    /** Control and bidirectional formatting characters, which nodes reject in names. */
    private static final Pattern CONTROL =
            Pattern.compile("[\\x00-\\x1f\\x7f-\\x9f\\u061c\\u200e\\u200f\\u2028-\\u202e\\u2066-\\u2069]");

    private Arguments() {
    }

    static <T> T notNull(String argument, T value) {
        if (value == null) {
            throw new NullPointerException(argument + " must not be null");
        }
        return value;
    }

    static void require(boolean condition, String message) {
        if (!condition) {
            throw new IllegalArgumentException(message);
        }
    }

    static byte[] utf8(String argument, String value) {
        return notNull(argument, value).getBytes(StandardCharsets.UTF_8);
    }

    /** Checks an ID, group, action, topic or label key. */
    static String name(String argument, String value) {
        require(!notNull(argument, value).isEmpty(), argument + " must not be empty");
        return nameOrEmpty(argument, value);
    }

    static String nameOrEmpty(String argument, String value) {
        return line(argument, value, NAME_BYTES);
    }

    private static String line(String argument, String value, int maxBytes) {
        byte[] bytes = utf8(argument, value);
        if (bytes.length > maxBytes) {
            throw new IllegalArgumentException(
                    argument + " must be at most " + maxBytes + " bytes in UTF-8, but has " + bytes.length);
        }
        if (CONTROL.matcher(value).find() || !new String(bytes, StandardCharsets.UTF_8).equals(value)) {
            throw new IllegalArgumentException(argument + " must not contain control characters or lone surrogates");
        }
        return value;
    }

    /** Checks a label and sets it in {@code labels}. */
    static void putLabel(Map<String, String> labels, String key, String value) {
        require(labels.containsKey(name("a label's key", key)) || labels.size() < MAX_LABELS,
                "a device can have at most " + MAX_LABELS + " labels");
        labels.put(key, nameOrEmpty("the value of the label " + key, value));
    }

    /** Checks an action and adds it to {@code actions}, and to {@code descriptions} if it has one. */
    static void addAction(Map<String, Handler> actions, Map<String, String> descriptions, String name,
            String description, Handler handler) {
        name("the name of an action", name);
        notNull("handler", handler);
        require(!name.equals(Core.HEALTH_ACTION) && !name.equals(Core.STREAM_ACTION),
                "the action " + name + " is answered by the library");
        require(!actions.containsKey(name), "the action \"" + name + "\" is already registered");
        require(actions.size() < MAX_ACTIONS,
                "a device can have at most " + MAX_ACTIONS + " actions; use the wildcard action \"*\" for more");
        int total = utf8("description", line("description", description, DESCRIPTION_BYTES)).length;
        for (String other : descriptions.values()) {
            total += utf8("description", other).length;
        }
        require(total <= DESCRIPTIONS_BYTES,
                "a device's descriptions must be at most " + DESCRIPTIONS_BYTES + " bytes in total, but have " + total);
        actions.put(name, handler);
        if (!description.isEmpty()) {
            descriptions.put(name, description);
        }
    }

    static String errorCode(String value) {
        require(ERROR_CODE.matcher(notNull("code", value)).matches(),
                "code must be at most 64 ASCII letters, digits, '_', '-' and '.', but is \"" + value + "\"");
        return value;
    }

    static String mediaType(String value) {
        for (int i = 0; i < notNull("contentType", value).length(); i++) {
            char c = value.charAt(i);
            require(c >= ' ' && c <= '~' || c == '\t', "contentType must be printable ASCII");
        }
        return value;
    }

    /** Removes surrounding whitespace. The messages never contain the token. */
    static String token(String value) {
        String token = notNull("the token", value).trim();
        require(!token.isEmpty(), "the token is empty");
        for (char c : token.toCharArray()) {
            require(c > ' ' && c <= '~', "the token must be one word of printable ASCII, without \"Bearer\"");
        }
        return token;
    }

    /** Converts a duration to nanoseconds, clamped to a year so that deadlines cannot overflow. */
    static long nanos(String argument, long amount, TimeUnit unit) {
        require(amount >= 0, argument + " must not be negative, but is " + amount);
        return Math.min(notNull("unit", unit).toNanos(amount), MAX_NANOS);
    }

    /** Replaces the characters with which a remote party could forge log lines. */
    static String printable(String text) {
        return CONTROL.matcher(text).replaceAll(" ");
    }
}
