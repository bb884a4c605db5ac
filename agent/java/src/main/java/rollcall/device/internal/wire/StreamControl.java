package rollcall.device.internal.wire;

import java.util.Collections;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A control value in a call's metadata, as "Streams" in {@code docs/devices/protocol.md} specifies it. */
public final class StreamControl {
    /** The metadata key of control values, in calls and in replies. */
    public static final String KEY = "rollcall-stream";
    /** The metadata key of the action against which the node has checked a request. */
    public static final String ACTION_KEY = "rollcall-stream-action";
    /** The metadata key that marks an operator's request, which must not keep the stream alive. */
    public static final String INSPECT_KEY = "rollcall-stream-inspect";

    /** How many parts beyond the acknowledged ones a caller may read. */
    private static final int PARTS_AHEAD = 16;
    private static final Pattern SYNTAX = Pattern.compile("([a-z]+) ([0-9a-f]{32})((?: [0-9]{1,15}){0,3})");

    /** The first word of a control value. */
    public enum Verb {
        OPEN("open", 0),
        READ("read", 3),
        WRITE("write", 1),
        KEEP("keep", 0),
        CLOSE("close", 0);

        private final String word;
        private final int numbers;

        Verb(String word, int numbers) {
            this.word = word;
            this.numbers = numbers;
        }
    }

    public final Verb verb;
    public final String id;
    // The parameters of a read, or 0.
    public final long part;
    public final long received;
    public final long maxBytes;

    private StreamControl(Verb verb, String id, String[] numbers) {
        this.verb = verb;
        this.id = id;
        this.part = verb == Verb.READ ? Long.parseLong(numbers[0]) : 0;
        this.received = verb == Verb.READ ? Long.parseLong(numbers[1]) : 0;
        this.maxBytes = verb == Verb.READ ? Long.parseLong(numbers[2]) : 0;
    }

    /** Returns null if {@code text} is null or malformed. */
    public static StreamControl parse(String text) {
        Matcher words = text == null ? null : SYNTAX.matcher(text);
        if (words == null || !words.matches()) {
            return null;
        }
        String[] numbers = words.group(3).isEmpty() ? new String[0] : words.group(3).trim().split(" ");
        for (Verb verb : Verb.values()) {
            if (verb.word.equals(words.group(1)) && verb.numbers == numbers.length) {
                StreamControl control = new StreamControl(verb, words.group(2), numbers);
                return verb != Verb.READ || control.isInRange() ? control : null;
            }
        }
        return null;
    }

    /** Returns true if {@code text} asks for a tunnel. */
    public static boolean isTunnel(String text) {
        return text != null && text.startsWith("tunnel ");
    }

    /** Returns a reply with the control value {@code status}. */
    public static Outcome reply(String status, byte[] payload, String contentType) {
        return Outcome.reply(payload, contentType, Collections.singletonMap(KEY, status));
    }

    private boolean isInRange() {
        return part >= received && part < received + PARTS_AHEAD && maxBytes > 0;
    }
}
