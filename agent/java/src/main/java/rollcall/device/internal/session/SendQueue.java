package rollcall.device.internal.session;

import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Iterator;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import rollcall.device.internal.wire.ToNode;

/** The frames that are queued for one connection. Splits large results and applies flow control. */
public final class SendQueue {
    /** The call ID of a frame that does not release any call's capacity. */
    public static final long NO_CALL = 0;
    /** The first part of a large result. It is small, so that the rest can be paced. */
    private static final int FIRST_PART_BYTES = 1024;

    private final FrameScheduler<Key, Outgoing> frames;
    /** The call of each chunked result. */
    private final Map<Key, Long> calls = new HashMap<>();
    /** Large replayed results. They all use tag 0, so only one can be in transit at a time. */
    private final Queue<Outgoing> replays = new ArrayDeque<>();
    /** The replayed result that is in transit, or null. */
    private Outgoing replaying;
    /** The chunked results that a pending {@code AckRequest} waits for, other than {@link #replays}, or null. */
    private Set<Key> beforeAckRequest;

    public SendQueue(int chunkBytes) {
        frames = new FrameScheduler<>(chunkBytes);
    }

    public int size() {
        return frames.size() + replays.size();
    }

    /** Returns true if a part of a large result is ready to send. */
    boolean hasParts() {
        return frames.hasParts();
    }

    public void setChunkBytes(int bytes) {
        frames.setChunkBytes(bytes);
    }

    public void setWindow(int bytes) {
        frames.setWindow(bytes);
    }

    public void push(int slot, ToNode frame) {
        frames.pushSmall(new Outgoing(slot, frame, NO_CALL));
    }

    /** Queues a frame ahead of all results and events. */
    public void pushFirst(int slot, ToNode frame) {
        frames.pushControl(new Outgoing(slot, frame, NO_CALL));
    }

    /** Queues a result. Its last frame carries {@code call}. */
    public void pushResult(int slot, long call, ToNode.Result result) {
        Outgoing whole = new Outgoing(slot, result, call);
        if (result.outcome.payload.length <= frames.chunkBytes()) {
            frames.pushSmall(whole);
        } else if (result.tag == 0) {
            replays.add(whole);
            startReplay();
        } else {
            pushLarge(whole);
        }
    }

    /** Queues an {@code AckRequest} behind all results that are queued now. */
    public void requestAck() {
        beforeAckRequest = new HashSet<>(frames.largeKeys());
        releaseAckRequest();
    }

    public void addCredit(int slot, long tag, int bytes) {
        frames.addCredit(new Key(slot, tag), bytes);
    }

    /** Replaces the unsent part of a large result, if there is one, with {@code Cancelled}. */
    public void cancel(int slot, long tag) {
        Key key = new Key(slot, tag);
        if (frames.drop(key) > 0) {
            frames.pushSmall(new Outgoing(slot, new ToNode.Cancelled(tag, true, new byte[0]), calls.get(key)));
            transferEnded(key);
            releaseAckRequest();
        }
    }

    /** Discards the large results of an ended session, because the next one reuses its tags. */
    public void discard(int slot) {
        for (Key key : frames.largeKeys()) {
            if (key.slot == slot) {
                frames.drop(key);
                transferEnded(key);
            }
        }
        for (Iterator<Outgoing> each = replays.iterator(); each.hasNext();) {
            if (each.next().slot == slot) {
                each.remove();
            }
        }
        if (replaying != null && replaying.slot == slot) {
            replaying = null;
        }
        startReplay();
        releaseAckRequest();
    }

    /** Removes and returns the next frame, or null if nothing can be sent. */
    public Outgoing pop() {
        return pop(Integer.MAX_VALUE);
    }

    /** Like {@link #pop()}, with an additional limit for a chunk's size. A limit of 0 holds back large results. */
    Outgoing pop(int chunkLimit) {
        Outgoing next = frames.pop(chunkLimit);
        if (next != null && next.frame instanceof ToNode.Chunk) {
            ToNode.Chunk chunk = (ToNode.Chunk) next.frame;
            if (chunk.last && chunk.tag == 0) {
                replaying = null;
                startReplay();
            }
            if (chunk.last) {
                transferEnded(new Key(next.slot, chunk.tag));
                releaseAckRequest();
            }
        }
        return next;
    }

    private void transferEnded(Key key) {
        calls.remove(key);
        if (beforeAckRequest != null) {
            beforeAckRequest.remove(key);
        }
    }

    private void releaseAckRequest() {
        if (beforeAckRequest != null && beforeAckRequest.isEmpty() && replaying == null) {
            beforeAckRequest = null;
            push(0, new ToNode.AckRequest());
        }
    }

    private void startReplay() {
        if (replaying == null && !replays.isEmpty()) {
            replaying = replays.remove();
            pushLarge(replaying);
        }
    }

    private void pushLarge(final Outgoing whole) {
        final ToNode.Result result = (ToNode.Result) whole.frame;
        final byte[] payload = result.outcome.payload;
        int firstBytes = Math.min(frames.chunkBytes(), FIRST_PART_BYTES);
        ToNode first = new ToNode.Result(result.tag, result.token, result.epoch, result.outcome, firstBytes);
        Outgoing opening = new Outgoing(whole.slot, first, NO_CALL);
        Key key = new Key(whole.slot, result.tag);
        calls.put(key, whole.call);
        frames.pushLarge(new FrameScheduler.Transfer<Key, Outgoing>(key, opening, payload.length - firstBytes) {
            @Override
            Outgoing chunk(int fromEnd, int length) {
                ToNode.Chunk chunk = new ToNode.Chunk(result.tag, payload, payload.length - fromEnd, length);
                return new Outgoing(whole.slot, chunk, chunk.last ? whole.call : NO_CALL);
            }
        }, result.tag != 0);
    }

    /** A frame, and the call whose result it completes. */
    public static final class Outgoing {
        public final int slot;
        public final ToNode frame;
        public final long call;

        Outgoing(int slot, ToNode frame, long call) {
            this.slot = slot;
            this.frame = frame;
            this.call = call;
        }
    }

    private static final class Key {
        final int slot;
        final long tag;

        Key(int slot, long tag) {
            this.slot = slot;
            this.tag = tag;
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Key && ((Key) other).slot == slot && ((Key) other).tag == tag;
        }

        @Override
        public int hashCode() {
            return 31 * (int) tag + slot;
        }
    }
}
