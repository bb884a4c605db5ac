package rollcall.device.internal.session;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.ArrayDeque;
import java.util.Deque;

/**
 * Passes a handler's output to the state machine, and pauses the handler while the window is full.
 *
 * <p>This is the only object that both share. It has a lock of its own, so that a handler with many
 * small writes does not contend for the worker's lock. Only {@link #write} blocks.
 */
public final class OutputQueue {
    private static final int BLOCK_BYTES = 16 * 1024;

    private final long window;
    private final Deque<byte[]> blocks = new ArrayDeque<>();
    /** The position of the next byte to take from the first block. */
    private int head;
    /** The position of the next byte to write to the last block. */
    private int tail = BLOCK_BYTES;
    private int size;
    /** The bytes in the queue, and those that were taken but not released. */
    private long unreleased;
    /** True if the state machine waits for the next write. The first one opens the stream. */
    private boolean isAwaited = true;
    /** Why writes fail, or null. */
    private String closeReason;

    public OutputQueue(long window) {
        this.window = window;
    }

    /**
     * Waits for room unless {@code length} is 0, and then appends all of the bytes. Returns true if
     * the state machine must be notified.
     */
    public synchronized boolean write(byte[] bytes, int offset, int length) throws IOException {
        try {
            while (closeReason == null && length > 0 && !hasRoom()) {
                wait();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("interrupted while waiting for the caller to read the stream");
        }
        if (closeReason != null) {
            throw new IOException(closeReason);
        }
        for (int copied = 0; copied < length;) {
            if (tail == BLOCK_BYTES) {
                blocks.add(new byte[BLOCK_BYTES]);
                tail = 0;
            }
            int count = Math.min(length - copied, BLOCK_BYTES - tail);
            System.arraycopy(bytes, offset + copied, blocks.getLast(), tail, count);
            copied += count;
            tail += count;
            size += count;
            unreleased += count;
        }
        boolean wasAwaited = isAwaited;
        isAwaited = false;
        return wasAwaited;
    }

    /** Makes current and later writes fail with {@code reason}. The queued bytes can still be taken. */
    public synchronized void close(String reason) {
        if (closeReason == null) {
            closeReason = reason;
            notifyAll();
        }
    }

    /**
     * Removes up to {@code maxBytes}, which count against the window until they are released. If
     * there are none, the next write asks for a notification.
     */
    public synchronized byte[] take(int maxBytes) {
        isAwaited |= size == 0;
        byte[] taken = new byte[Math.min(maxBytes, size)];
        for (int copied = 0; copied < taken.length;) {
            int count = Math.min(taken.length - copied, BLOCK_BYTES - head);
            System.arraycopy(blocks.getFirst(), head, taken, copied, count);
            copied += count;
            head += count;
            if (head == BLOCK_BYTES) {
                blocks.removeFirst();
                head = 0;
            }
        }
        size -= taken.length;
        return taken;
    }

    synchronized void release(int bytes) {
        unreleased -= bytes;
        notifyAll();
    }

    synchronized boolean isEmpty() {
        return size == 0;
    }

    synchronized boolean hasRoom() {
        return unreleased < window;
    }
}
