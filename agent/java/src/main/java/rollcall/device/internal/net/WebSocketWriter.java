package rollcall.device.internal.net;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.util.Arrays;

/** Collects masked WebSocket frames, so that a batch of them takes one write. */
public final class WebSocketWriter {
    private static final int MAX_HEADER_BYTES = 14;
    private static final byte[] NORMAL_CLOSURE = {1000 >> 8, (byte) 1000};

    private final OutputStream out;
    /** Masking keys, which are generated in bulk because a {@code SecureRandom} is slow to call. */
    private final byte[] keys = new byte[1024];
    private int usedKeyBytes = keys.length;
    private byte[] buffer = new byte[4096];
    private int size;

    public WebSocketWriter(OutputStream out) {
        this.out = out;
    }

    public void add(int opcode, byte[] payload, int length) {
        if (buffer.length - size < MAX_HEADER_BYTES + length) {
            buffer = Arrays.copyOf(buffer, Math.max(buffer.length * 2, size + MAX_HEADER_BYTES + length));
        }
        if (usedKeyBytes == keys.length) {
            WebSocket.RANDOM.nextBytes(keys);
            usedKeyBytes = 0;
        }
        int key = usedKeyBytes;
        usedKeyBytes += 4;

        int lengthBytes = length > 0xffff ? 8 : length > 125 ? 2 : 0;
        buffer[size++] = (byte) (0x80 | opcode);
        buffer[size++] = (byte) (0x80 | (lengthBytes == 8 ? 127 : lengthBytes == 2 ? 126 : length));
        for (int i = lengthBytes - 1; i >= 0; i--) {
            buffer[size++] = (byte) ((long) length >> 8 * i);
        }
        System.arraycopy(keys, key, buffer, size, 4);
        size += 4;

        ByteBuffer from = ByteBuffer.wrap(payload);
        ByteBuffer to = ByteBuffer.wrap(buffer);
        long wideKey = (to.getInt(size - 4) & 0xffffffffL) * 0x100000001L;
        int done = 0;
        while (done + 8 <= length) {
            to.putLong(size + done, from.getLong(done) ^ wideKey);
            done += 8;
        }
        for (int i = done; i < length; i++) {
            buffer[size + i] = (byte) (payload[i] ^ keys[key + i % 4]);
        }
        size += length;
    }

    /** Adds the close frame that ends the device's session. */
    public void addClose() {
        add(WebSocket.CLOSE, NORMAL_CLOSURE, NORMAL_CLOSURE.length);
    }

    public void flush() throws IOException {
        out.write(buffer, 0, size);
        out.flush();
        size = 0;
    }
}
