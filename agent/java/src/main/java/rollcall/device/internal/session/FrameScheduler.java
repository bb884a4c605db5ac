package rollcall.device.internal.session;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;

/**
 * Orders the outgoing frames of one connection.
 *
 * <p>Control frames go first. Small frames are interleaved with the chunks of large payloads, so
 * that neither kind starves the other. Large payloads are served round-robin, and one that runs out
 * of credit does not block the others.
 *
 * <p>A payload starts with a share of the window as its credit, which saves the round trip for a
 * grant. It returns the share once it is sent, discarded or granted credit.
 *
 * @param <K> identifies a large payload
 * @param <F> a frame
 */
final class FrameScheduler<K, F> {
    private static final int SMALL_FRAMES_PER_CHUNK = 16;

    private final Queue<F> control = new ArrayDeque<>();
    private final Queue<F> small = new ArrayDeque<>();
    private final Map<K, Transfer<K, F>> transfers = new HashMap<>();
    /** The transfers that can send, in the order of their turns. */
    private final Queue<Transfer<K, F>> ready = new ArrayDeque<>();
    private int chunkBytes;
    private long window;
    private long windowInUse;
    private int smallSinceChunk;

    FrameScheduler(int chunkBytes) {
        this.chunkBytes = chunkBytes;
    }

    void setChunkBytes(int bytes) {
        chunkBytes = bytes;
    }

    int chunkBytes() {
        return chunkBytes;
    }

    void setWindow(long bytes) {
        window = bytes;
    }

    /** Returns the number of queued frames and payloads, including those that wait for credit. */
    int size() {
        return control.size() + small.size() + transfers.size();
    }

    void pushControl(F frame) {
        control.add(frame);
    }

    void pushSmall(F frame) {
        small.add(frame);
    }

    /** Queues a large payload. Its opening frame is as large as a chunk, and is scheduled like one. */
    void pushLarge(Transfer<K, F> transfer, boolean useWindow) {
        transfer.share = useWindow ? Math.min(transfer.remaining, Math.max(window - windowInUse, 0)) : 0;
        transfer.credit = transfer.share;
        windowInUse += transfer.share;
        transfers.put(transfer.key, transfer);
        if (transfer.canSend()) {
            ready.add(transfer);
        }
    }

    /** Adds credit for a payload. Late credit for an unknown payload is ignored. */
    void addCredit(K key, int bytes) {
        Transfer<K, F> transfer = transfers.get(key);
        if (transfer == null || bytes == 0) {
            return;
        }
        if (!transfer.canSend()) {
            ready.add(transfer);
        }
        transfer.credit = Math.min(transfer.credit + bytes, Integer.MAX_VALUE);
        returnShare(transfer);
    }

    /** Discards a payload, and returns the number of its unsent bytes. */
    int drop(K key) {
        Transfer<K, F> transfer = transfers.remove(key);
        if (transfer == null) {
            return 0;
        }
        ready.remove(transfer);
        returnShare(transfer);
        return transfer.remaining;
    }

    boolean hasParts() {
        return !ready.isEmpty();
    }

    List<K> largeKeys() {
        return new ArrayList<>(transfers.keySet());
    }

    /** Removes and returns the next frame, or null if nothing can be sent. See {@link SendQueue#pop(int)}. */
    F pop(int chunkLimit) {
        if (!control.isEmpty()) {
            return control.remove();
        }
        if (chunkLimit > 0 && !ready.isEmpty() && (small.isEmpty() || smallSinceChunk >= SMALL_FRAMES_PER_CHUNK)) {
            smallSinceChunk = 0;
            return popPart(ready.remove(), Math.min(chunkBytes, chunkLimit));
        }
        if (small.isEmpty()) {
            return null;
        }
        smallSinceChunk = Math.min(smallSinceChunk + 1, SMALL_FRAMES_PER_CHUNK);
        return small.remove();
    }

    private F popPart(Transfer<K, F> transfer, int maxBytes) {
        F frame = transfer.opening;
        transfer.opening = null;
        if (frame == null) {
            int length = (int) Math.min(Math.min(maxBytes, transfer.remaining), transfer.credit);
            frame = transfer.chunk(transfer.remaining, length);
            transfer.remaining -= length;
            transfer.credit -= length;
        }
        if (transfer.remaining == 0) {
            transfers.remove(transfer.key);
            returnShare(transfer);
        } else if (transfer.canSend()) {
            ready.add(transfer);
        }
        return frame;
    }

    private void returnShare(Transfer<K, F> transfer) {
        windowInUse -= transfer.share;
        transfer.share = 0;
    }

    /** A large payload that is being sent. */
    abstract static class Transfer<K, F> {
        private final K key;
        /** The frame that carries the first part, or null once it has been sent. */
        private F opening;
        /** The unsent bytes, not counting those in {@link #opening}. */
        private int remaining;
        private long credit;
        private long share;

        Transfer(K key, F opening, int remaining) {
            this.key = key;
            this.opening = opening;
            this.remaining = remaining;
        }

        /** Returns a frame with {@code length} bytes, starting {@code fromEnd} bytes before the end. */
        abstract F chunk(int fromEnd, int length);

        private boolean canSend() {
            return opening != null || credit > 0;
        }
    }
}
