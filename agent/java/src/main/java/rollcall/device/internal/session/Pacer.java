package rollcall.device.internal.session;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.TimeUnit;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.ToNode;

/**
 * Limits the large results in transit on one connection to little more than its link holds.
 *
 * <p>A small result cannot overtake data in a socket's send buffer, and Java cannot limit the unsent
 * part of that buffer. The device therefore sends probes, which are {@code AckRequest} frames, between
 * chunks. Each {@code Ack} shows how much has arrived, and how long that took. Times are in nanoseconds.
 *
 * <p>A late {@code Ack} can also mean that the round trip has grown. To find out, the pacer lets the link
 * drain, and sends a probe that has nothing ahead of it.
 *
 * <p>Like TCP, the pacer starts again after a pause, because the link may have changed unobserved.
 */
public final class Pacer {
    /** How long data may wait in buffers, in addition to two round trips. */
    private static final long QUEUE_DELAY = TimeUnit.MILLISECONDS.toNanos(250);
    private static final long MEASUREMENT_INTERVAL = TimeUnit.SECONDS.toNanos(1);
    private static final int MIN_LIMIT = 64 * 1024;
    /** Exceeds a result's first part, so that the link stays busy until the first {@code Ack} arrives. */
    private static final int INITIAL_LIMIT = 96 * 1024;
    private static final int MAX_LIMIT = 32 * 1024 * 1024;
    private static final int MAX_PROBE_SPACING = 1024 * 1024;
    /** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
    private static final int ROUND_TRIPS_PER_DRAIN = 30;
    /** How long the limit outlives the latest {@code Ack}, in addition to a round trip. It is Linux's minimum RTO. */
    private static final long RESTART_DELAY = TimeUnit.MILLISECONDS.toNanos(200);

    /** Oldest first. */
    private final Queue<Request> pending = new ArrayDeque<>();
    /** False if the node is too old to send acknowledgements, or has not sent {@code Welcome} yet. */
    private boolean isEnabled;
    private boolean isDraining;
    private long roundTrip;
    /** When the latest measurement of the round trip began. */
    private long measuredAt;
    private long acknowledgedAt;
    /** When data was last sent on an empty link. */
    private long burstAt;
    /** True from {@link #burstAt} until the first of that data is acknowledged. */
    private boolean isInBurst;
    private int limit = INITIAL_LIMIT;
    private long sent;
    private long probed;
    private long delivered;
    private long received;

    /** Returns a probe or the next frame of {@code queue}, or null if nothing can be sent. */
    public SendQueue.Outgoing pop(SendQueue queue, long now) {
        if (!isEnabled) {
            return queue.pop();
        }
        if (sent == delivered && queue.hasLargeResults()) {
            burstAt = now;
            isInBurst = true;
            if (now - acknowledgedAt > RESTART_DELAY + roundTrip) {
                limit = Math.min(limit, INITIAL_LIMIT);
            }
            if ((pending.isEmpty() || !pending.element().isProbe) && now - measuredAt >= MEASUREMENT_INTERVAL) {
                measuredAt = now;
                return probe(now);
            }
        }
        SendQueue.Outgoing next = sent - probed < probeSpacing() ? queue.pop(chunkLimit()) : null;
        if (next == null) {
            return sent > probed ? probe(now) : null;
        }
        if (isPartOfLargeResult(next.frame)) {
            sent += next.frame.payloadLength();
        } else if (next.frame instanceof ToNode.AckRequest) {
            pending.add(new Request(false, now));
        }
        return next;
    }

    /** Observes a frame from the node. Returns true if it responds to a probe, and needs no other handling. */
    public boolean receive(FromNode frame, long now) {
        if (frame instanceof FromNode.Welcome) {
            isEnabled = ((FromNode.Welcome) frame).acks;
            measuredAt = now - MEASUREMENT_INTERVAL;
        }
        received += partBytes(frame);
        return frame instanceof FromNode.Ack && acknowledge(now);
    }

    /** Returns the size of the part of a large call that {@code frame} carries, or 0. */
    public static int partBytes(FromNode frame) {
        if (frame instanceof FromNode.Call) {
            FromNode.Call call = (FromNode.Call) frame;
            return call.payload.length < call.payloadBytes ? call.payload.length : 0;
        }
        return frame instanceof FromNode.Chunk ? ((FromNode.Chunk) frame).data.length : 0;
    }

    private boolean acknowledge(long now) {
        Request request = pending.poll();
        if (request == null || !request.isProbe) {
            return false;
        }
        acknowledgedAt = now;
        isInBurst &= request.inTransit == 0;
        delivered = request.sentBefore;
        long delay = Math.max(now - request.at, 1);
        roundTrip = request.inTransit > 0 ? Math.min(roundTrip, delay) : delay;
        long target = QUEUE_DELAY + 2 * roundTrip;
        boolean isLate = delay > target;
        // An Ack that has waited behind a large call says little about the other direction.
        boolean isBehindCall = received > request.receivedBefore;
        long transmission = delay;
        if (request.isBurst && !isBehindCall) {
            // A burst leaves the link idle for a round trip, which does not count as transmission time.
            transmission = Math.min(delay, Math.max(now - request.burstStart - roundTrip, delay / 4 + 1));
        }
        double estimate = (double) request.inTransit * target / transmission;
        // A timely Ack never lowers the limit, because the device may have had little to send.
        limit = (int) Math.min(Math.max(estimate, isLate ? MIN_LIMIT : limit), MAX_LIMIT);
        // A slight delay is usual on a full link, and a lower limit removes it.
        boolean isUnexplained = isLate && !isBehindCall && (delay > 1.5 * target || estimate < MIN_LIMIT);
        boolean needsDrain = isUnexplained && now - measuredAt >= ROUND_TRIPS_PER_DRAIN * roundTrip;
        isDraining = (isDraining || needsDrain) && sent > delivered;
        return true;
    }

    private SendQueue.Outgoing probe(long now) {
        probed = sent;
        pending.add(new Request(true, now));
        return new SendQueue.Outgoing(0, new ToNode.AckRequest(), SendQueue.NO_CALL);
    }

    private int chunkLimit() {
        // An Ack can wait behind a large call. Meanwhile, send as much as arrives.
        long extra = pending.isEmpty() ? 0 : received - pending.element().receivedBefore;
        return sent - delivered < limit + extra && !isDraining ? probeSpacing() : 0;
    }

    private int probeSpacing() {
        return Math.min(limit / 4, MAX_PROBE_SPACING);
    }

    private static boolean isPartOfLargeResult(ToNode frame) {
        if (frame instanceof ToNode.Result) {
            return frame.payloadLength() < ((ToNode.Result) frame).outcome.payload.length;
        }
        return frame instanceof ToNode.Chunk;
    }

    /** A pending {@code AckRequest}, with the byte counts at which it was sent. */
    private final class Request {
        final boolean isProbe;
        final long at;
        final boolean isBurst = isInBurst;
        final long burstStart = burstAt;
        final long sentBefore = sent;
        final long inTransit = sent - delivered;
        final long receivedBefore = received;

        Request(boolean isProbe, long at) {
            this.isProbe = isProbe;
            this.at = at;
        }
    }
}
