package rollcall.device.internal.session;

import java.net.ProtocolException;
import java.util.Arrays;

/** Reassembles a payload from its chunks. */
public final class Assembly {
    private final int expected;
    private byte[] payload;
    private int size;

    public Assembly(byte[] first, int expected) {
        this.expected = expected;
        this.payload = first;
        this.size = first.length;
    }

    /** Appends a chunk. Returns the payload once it is complete, and null before that. */
    public byte[] push(byte[] chunk, boolean last) throws ProtocolException {
        int missing = expected - size - chunk.length;
        if (missing < 0 || (missing == 0) != last) {
            throw new ProtocolException("a payload's chunks do not add up to its announced length");
        }
        // Allocate with the first chunk, so that a payload that waits for credit takes no memory.
        if (payload.length < expected) {
            payload = Arrays.copyOf(payload, expected);
        }
        System.arraycopy(chunk, 0, payload, size, chunk.length);
        size += chunk.length;
        return last ? payload : null;
    }
}
