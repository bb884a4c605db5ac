package rollcall.device.internal.util;

import java.util.Collections;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/** The little JSON that enrolment needs: writing strings, and reading the string members of an object. */
public final class Json {
    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    /** Returns an object with the given names and string values, which alternate. */
    public static String object(String... members) {
        StringBuilder json = new StringBuilder("{");
        for (int i = 0; i < members.length; i += 2) {
            json.append(i == 0 ? "" : ",").append(quote(members[i])).append(':').append(quote(members[i + 1]));
        }
        return json.append('}').toString();
    }

    /** Returns the top-level members whose values are strings, or no members if {@code text} is malformed. */
    public static Map<String, String> strings(String text) {
        try {
            return new Json(text.trim()).readObject();
        } catch (IndexOutOfBoundsException | NumberFormatException e) {
            return Collections.emptyMap();
        }
    }

    private static String quote(String value) {
        StringBuilder quoted = new StringBuilder("\"");
        for (char c : value.toCharArray()) {
            if (c < ' ' || c == '"' || c == '\\') {
                quoted.append(String.format(Locale.ROOT, "\\u%04x", (int) c));
            } else {
                quoted.append(c);
            }
        }
        return quoted.append('"').toString();
    }

    private Map<String, String> readObject() {
        Map<String, String> members = new HashMap<>();
        int depth = text.charAt(position++) == '{' ? 1 : 0;
        String name = null;
        while (depth > 0) {
            char c = text.charAt(position++);
            if (c == '"') {
                String string = readString();
                if (depth == 1 && name == null) {
                    name = string;
                } else if (depth == 1) {
                    members.put(name, string);
                }
            } else if (c == '{' || c == '[') {
                depth++;
            } else if (c == '}' || c == ']') {
                depth--;
            } else if (c == ',' && depth == 1) {
                name = null;
            }
        }
        return members;
    }

    private String readString() {
        StringBuilder string = new StringBuilder();
        for (char c = text.charAt(position++); c != '"'; c = text.charAt(position++)) {
            string.append(c == '\\' ? readEscape() : c);
        }
        return string.toString();
    }

    private char readEscape() {
        char kind = text.charAt(position++);
        if (kind == 'u') {
            position += 4;
            return (char) Integer.parseInt(text.substring(position - 4, position), 16);
        }
        int control = "bfnrt".indexOf(kind);
        return control < 0 ? kind : "\b\f\n\r\t".charAt(control);
    }
}
