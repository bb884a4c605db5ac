package rollcall.device.internal.wire;

import java.net.ProtocolException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;

/** Iterates over the fields of a protobuf message. */
public final class ProtoReader {
    static final long NANOS_PER_SECOND = 1_000_000_000L;
    /** Durations are clamped to a year, so that time arithmetic cannot overflow. */
    private static final long MAX_SECONDS = 365 * 24 * 3_600L;

    private final byte[] buffer;
    private final int limit;
    private int position;
    private int field;
    private boolean isVarint;
    private boolean isLengthDelimited;
    /** The value of a varint field, or the length of any other field. */
    private long value;

    public ProtoReader(byte[] buffer, int offset, int length) {
        this.buffer = buffer;
        this.position = offset;
        this.limit = offset + length;
    }

    /** Advances to the next field. Returns false at the end of the message. */
    public boolean next() throws ProtocolException {
        if (position == limit) {
            return false;
        }
        long key = varint();
        int type = (int) key & 7;
        if (key >>> 3 == 0 || key >>> 32 != 0) {
            throw malformed("an invalid field number");
        }
        field = (int) (key >>> 3);
        isVarint = type == 0;
        isLengthDelimited = type == 2;
        if (isVarint || isLengthDelimited) {
            value = varint();
        } else if (type == 1 || type == 5) {
            value = type == 1 ? 8 : 4;
        } else {
            throw malformed("the unknown wire type " + type);
        }
        if (!isVarint) {
            if (value < 0 || value > limit - position) {
                throw malformed("a truncated field");
            }
            position += (int) value;
        }
        return true;
    }

    public int field() {
        return field;
    }

    public long number() throws ProtocolException {
        require(isVarint);
        return value;
    }

    /** Reads a number of bytes, and clamps it to the largest possible array. */
    public int size() throws ProtocolException {
        long size = number();
        return size < 0 || size > Integer.MAX_VALUE ? Integer.MAX_VALUE : (int) size;
    }

    public boolean flag() throws ProtocolException {
        return number() != 0;
    }

    public byte[] bytes() throws ProtocolException {
        require(isLengthDelimited);
        return Arrays.copyOfRange(buffer, position - (int) value, position);
    }

    public String string() throws ProtocolException {
        require(isLengthDelimited);
        return new String(buffer, position - (int) value, (int) value, StandardCharsets.UTF_8);
    }

    public ProtoReader message() throws ProtocolException {
        require(isLengthDelimited);
        return new ProtoReader(buffer, position - (int) value, (int) value);
    }

    /** Reads a duration in nanoseconds, clamped between zero and a year. */
    public long duration() throws ProtocolException {
        long seconds = 0;
        long nanos = 0;
        for (ProtoReader in = message(); in.next();) {
            if (in.field == 1) {
                seconds = Math.max(-MAX_SECONDS, Math.min(in.number(), MAX_SECONDS));
            } else if (in.field == 2) {
                nanos = (int) in.number();
            }
        }
        return Math.max(0, seconds * NANOS_PER_SECOND + nanos);
    }

    /** Reads one entry of a map field into {@code map}. */
    public void entry(Map<String, String> map) throws ProtocolException {
        String key = "";
        String text = "";
        for (ProtoReader in = message(); in.next();) {
            if (in.field == 1) {
                key = in.string();
            } else if (in.field == 2) {
                text = in.string();
            }
        }
        map.put(key, text);
    }

    private long varint() throws ProtocolException {
        long result = 0;
        for (int shift = 0; shift < 64 && position < limit; shift += 7) {
            byte next = buffer[position++];
            result |= (long) (next & 0x7f) << shift;
            if (next >= 0) {
                return result;
            }
        }
        throw malformed("a truncated or overlong number");
    }

    private void require(boolean hasExpectedType) throws ProtocolException {
        if (!hasExpectedType) {
            throw malformed("the wrong wire type in field " + field);
        }
    }

    private static ProtocolException malformed(String problem) {
        return new ProtocolException("received a frame with " + problem);
    }
}
