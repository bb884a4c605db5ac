package rollcall.device.internal.session;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * Divides a stream's output into numbered parts, and keeps each until the caller acknowledges it.
 *
 * <p>A part is cut only when a read asks for it. Parts are therefore small while the caller keeps up
 * with the handler, and as large as allowed while it does not. Times are in nanoseconds.
 *
 * @param <R> identifies a read, so that its reply can be sent
 */
public final class StreamBuffer<R> {
    private static final long MAX_WAIT = 5_000_000_000L;
    private static final byte[] EMPTY = {};

    /** The kinds of replies to a read. */
    public enum Status {
        DATA,
        /** The part completes the output, and may be empty. */
        LAST,
        /** The handler failed with {@link #failure}, after producing all earlier parts. */
        FAILED,
        /** The part does not exist yet. */
        WAIT,
        /** The part was already acknowledged, or the read acknowledges a part that does not exist. */
        OUT_OF_ORDER
    }

    private final OutputQueue output;
    /** The unacknowledged parts, which are numbered from {@link #received} up to {@link #nextPart}. */
    private final Map<Long, byte[]> parts = new HashMap<>();
    /** The waiting reads, at most one for each part. */
    private final TreeMap<Long, Read<R>> reads = new TreeMap<>();
    private long received;
    private long nextPart;
    private boolean hasEnded;
    private String failure;

    public StreamBuffer(OutputQueue output) {
        this.output = output;
    }

    /** Removes the payload of the opening reply, which needs no acknowledgement. */
    public byte[] takeOpening(int maxBytes) {
        byte[] payload = output.take(maxBytes);
        output.release(payload.length);
        return payload;
    }

    /** Ends the output, whose queue must be closed. {@code error} is null if the handler succeeded. */
    public void end(String error) {
        hasEnded = true;
        failure = error;
    }

    public String failure() {
        return failure;
    }

    /**
     * Registers a read whose caller waits for {@code remaining}. Returns null, or a reply that must be
     * sent immediately: to this read if it is out of order, or to an earlier read of the same part.
     */
    public Reply<R> read(R request, long part, long acknowledged, int maxBytes, long remaining, long now) {
        if (part < received || acknowledged > nextPart) {
            return new Reply<>(request, Status.OUT_OF_ORDER, EMPTY);
        }
        while (received < acknowledged) {
            output.release(parts.remove(received++).length);
        }
        Read<R> earlier = reads.put(part, new Read<>(request, maxBytes, now + Math.min(MAX_WAIT, remaining / 2)));
        return earlier == null ? null : new Reply<>(earlier.request, Status.WAIT, EMPTY);
    }

    /** Returns the next reply to send. After any change, and at {@link #wakeAt}, call this until it returns null. */
    public Reply<R> nextReply(long now) {
        if (reads.isEmpty()) {
            return null;
        }
        long part = reads.firstKey();
        // Also cut the parts whose reads were overtaken by this one.
        while (nextPart <= part) {
            byte[] cut = output.take(reads.get(part).maxBytes);
            if (cut.length == 0) {
                break;
            }
            parts.put(nextPart++, cut);
        }
        if (part < received) {
            return reply(part, Status.OUT_OF_ORDER, EMPTY);
        }
        if (part < nextPart) {
            boolean isLast = hasEnded && failure == null && part + 1 == nextPart && output.isEmpty();
            return reply(part, isLast ? Status.LAST : Status.DATA, parts.get(part));
        }
        if (hasEnded) {
            return reply(part, failure == null ? Status.LAST : Status.FAILED, EMPTY);
        }
        for (Map.Entry<Long, Read<R>> entry : reads.entrySet()) {
            if (entry.getValue().until <= now) {
                return reply(entry.getKey(), Status.WAIT, EMPTY);
            }
        }
        return null;
    }

    /** Returns the time at which the next read stops waiting, or {@code Long.MAX_VALUE}. */
    public long wakeAt() {
        long earliest = Long.MAX_VALUE;
        for (Read<R> read : reads.values()) {
            earliest = Math.min(earliest, read.until);
        }
        return earliest;
    }

    /** Removes a read without a reply. Returns false if it was not waiting. */
    public boolean cancel(R request) {
        for (Read<R> read : reads.values()) {
            if (read.request.equals(request)) {
                return reads.values().remove(read);
            }
        }
        return false;
    }

    /** Discards the parts, and returns the reads that were waiting. */
    public List<R> close() {
        List<R> waiting = new ArrayList<>();
        for (Read<R> read : reads.values()) {
            waiting.add(read.request);
        }
        reads.clear();
        parts.clear();
        return waiting;
    }

    private Reply<R> reply(long part, Status status, byte[] payload) {
        return new Reply<>(reads.remove(part).request, status, payload);
    }

    /** The reply to a read. */
    public static final class Reply<R> {
        public final R request;
        public final Status status;
        public final byte[] payload;

        Reply(R request, Status status, byte[] payload) {
            this.request = request;
            this.status = status;
            this.payload = payload;
        }
    }

    private static final class Read<R> {
        final R request;
        final int maxBytes;
        final long until;

        Read(R request, int maxBytes, long until) {
            this.request = request;
            this.maxBytes = maxBytes;
            this.until = until;
        }
    }
}
