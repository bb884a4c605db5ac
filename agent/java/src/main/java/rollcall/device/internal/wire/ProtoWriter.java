package rollcall.device.internal.wire;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;

/** Encodes protobuf fields into a reusable buffer. Fields with default values are omitted. */
public final class ProtoWriter {
    private static final int VARINT = 0;
    private static final int LENGTH_DELIMITED = 2;

    private byte[] buffer = new byte[256];
    private int size;

    public byte[] buffer() {
        return buffer;
    }

    public int size() {
        return size;
    }

    public void clear() {
        size = 0;
    }

    public void number(int field, long value) {
        if (value != 0) {
            varint(field << 3 | VARINT);
            varint(value);
        }
    }

    public void flag(int field, boolean value) {
        number(field, value ? 1 : 0);
    }

    public void string(int field, String value) {
        if (!value.isEmpty()) {
            bytes(field, value.getBytes(StandardCharsets.UTF_8));
        }
    }

    public void bytes(int field, byte[] value) {
        bytes(field, value, 0, value.length);
    }

    public void bytes(int field, byte[] value, int offset, int length) {
        if (length > 0) {
            varint(field << 3 | LENGTH_DELIMITED);
            varint(length);
            reserve(length);
            System.arraycopy(value, offset, buffer, size, length);
            size += length;
        }
    }

    public void map(int field, Map<String, String> entries) {
        for (Map.Entry<String, String> entry : entries.entrySet()) {
            int start = begin(field);
            string(1, entry.getKey());
            string(2, entry.getValue());
            end(start);
        }
    }

    public void duration(int field, long nanos) {
        int start = begin(field);
        number(1, nanos / ProtoReader.NANOS_PER_SECOND);
        number(2, nanos % ProtoReader.NANOS_PER_SECOND);
        end(start);
    }

    /** Starts a nested message, and returns the position to pass to {@link #end}. */
    public int begin(int field) {
        varint(field << 3 | LENGTH_DELIMITED);
        varint(0);
        return size;
    }

    /** Fills in the length of a nested message, and moves the message if that takes several bytes. */
    public void end(int start) {
        int length = size - start;
        int extra = 0;
        for (int rest = length >>> 7; rest != 0; rest >>>= 7) {
            extra++;
        }
        if (extra > 0) {
            reserve(extra);
            System.arraycopy(buffer, start, buffer, start + extra, length);
        }
        size = start - 1;
        varint(length);
        size += length;
    }

    private void varint(long value) {
        reserve(10);
        long rest = value;
        while ((rest & ~0x7fL) != 0) {
            buffer[size++] = (byte) (rest | 0x80);
            rest >>>= 7;
        }
        buffer[size++] = (byte) rest;
    }

    private void reserve(int bytes) {
        if (buffer.length - size < bytes) {
            buffer = Arrays.copyOf(buffer, Math.max(buffer.length * 2, size + bytes));
        }
    }
}
