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
 * chunks. Each {@code Ack} shows how much has arrived, and when. The node's clock separates the
 * time that a probe has spent in queues from the wait of its {@code Ack}, which a large call can cause.
 * Times are in nanoseconds.
 *
 * <p>A late {@code Ack} can also mean that the round trip has grown. To find out, the pacer lets the link
 * drain, and sends a probe that has nothing ahead of it.
 *
 * <p>Like TCP, the pacer starts again after a pause, because the link may have changed unobserved.
 */
public final class Pacer {
    /** How long data may wait in buffers, in addition to one round trip. */
    private static final long QUEUE_DELAY = TimeUnit.MILLISECONDS.toNanos(250);
    /** The same behind a large call, which inflates the round trip and makes {@code Ack} frames arrive in bunches. */
    private static final long DUPLEX_QUEUE_DELAY = TimeUnit.MILLISECONDS.toNanos(1_200);
    private static final long MEASUREMENT_INTERVAL = TimeUnit.SECONDS.toNanos(1);
    /** The resolution of the node's clock. */
    private static final long MIN_DELAY = TimeUnit.MILLISECONDS.toNanos(1);
    private static final int MIN_LIMIT = 16 * 1024;
    /** About what TCP sends in its first two round trips. It takes 8 s at 32 kbit/s. */
    private static final int INITIAL_LIMIT = 32 * 1024;
    private static final int MAX_LIMIT = 32 * 1024 * 1024;
    /** The data between two probes is sent together, so fewer probes would mostly measure its own queue. */
    private static final int PROBES_PER_LIMIT = 16;
    private static final int MIN_PROBE_SPACING = 4 * 1024;
    private static final int MAX_PROBE_SPACING = 1024 * 1024;
    /** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
    private static final int ROUND_TRIPS_PER_DRAIN = 30;
    /** How long the limit outlives the latest {@code Ack}, in addition to a round trip. It is Linux's minimum RTO. */
    private static final long RESTART_DELAY = TimeUnit.MILLISECONDS.toNanos(200);
    /** Jitter hides a transmission time that is shorter than the delay divided by this. */
    private static final int RESOLUTION = 16;

    /** Oldest first. */
    private final Queue<Request> pending = new ArrayDeque<>();
    private boolean isDraining;
    /** 0 until the first {@code Ack}. */
    private long roundTrip;
    /** The shortest time to the node since the latest measurement, plus the offset between the clocks. */
    private long oneWay;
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
    /** The number of chunks that have arrived. */
    private long received;

    /** Returns a probe or the next frame of {@code queue}, or null if nothing can be sent. */
    public SendQueue.Outgoing pop(SendQueue queue, long now) {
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
            measuredAt = now - MEASUREMENT_INTERVAL;
        }
        received += frame instanceof FromNode.Chunk ? 1 : 0;
        return frame instanceof FromNode.Ack && acknowledge(((FromNode.Ack) frame).clockMillis, now);
    }

    private boolean acknowledge(long clockMillis, long now) {
        Request request = pending.poll();
        if (request == null || !request.isProbe) {
            return false;
        }
        acknowledgedAt = now;
        delivered = request.sentBefore;
        long delay = Math.max(now - request.at, MIN_DELAY);
        long sample = TimeUnit.MILLISECONDS.toNanos(clockMillis) - request.at;
        if (request.inTransit == 0 || sample - oneWay < 0) {
            oneWay = sample;
        }
        long queued = Math.min(sample - oneWay, delay);
        boolean isMeasurement = request.inTransit == 0 && received == request.receivedBefore;
        roundTrip = isMeasurement || roundTrip == 0 ? delay : Math.min(roundTrip, Math.max(delay - queued, MIN_DELAY));
        if (request.inTransit > 0) {
            isInBurst = false;
            adjustLimit(request, delay, queued, now);
        }
        isDraining &= sent > delivered;
        return true;
    }

    /** Handles an {@code Ack} that took {@code delay}, of which the probe has spent {@code queued} in queues. */
    private void adjustLimit(Request probe, long delay, long queued, long now) {
        long unqueued = delay - queued;
        boolean isBehindCall = received > probe.receivedBefore;
        long allowed = isBehindCall ? DUPLEX_QUEUE_DELAY : QUEUE_DELAY + roundTrip;
        long transmission = delay;
        if (probe.isBurst) {
            // A burst leaves the link idle until its Ack frames arrive, which is not transmission time.
            transmission = Math.min(Math.max(probe.at - probe.burstStart + queued, delay / RESOLUTION), delay);
        }
        double estimate = (double) probe.inTransit * (unqueued + allowed) / transmission;
        if (queued < allowed / 4) {
            // The estimate grows slowly if an Ack takes long, so the limit doubles while there is no queue.
            estimate = Math.max(estimate, 2.0 * probe.inTransit);
        }
        // A timely Ack never lowers the limit, because the device may have had little to send.
        limit = (int) Math.min(Math.max(estimate, queued > allowed ? MIN_LIMIT : limit), MAX_LIMIT);
        // A slight delay is usual on a full link, and a lower limit removes it.
        boolean isUnexplained = queued > allowed && (queued > 1.5 * allowed || estimate < MIN_LIMIT);
        long idleTime = isBehindCall ? unqueued : roundTrip;
        isDraining |= isUnexplained && now - measuredAt >= ROUND_TRIPS_PER_DRAIN * idleTime;
    }

    private SendQueue.Outgoing probe(long now) {
        probed = sent;
        pending.add(new Request(true, now));
        return new SendQueue.Outgoing(0, new ToNode.AckRequest(), SendQueue.NO_CALL);
    }

    private int chunkLimit() {
        return sent - delivered < limit && !isDraining ? probeSpacing() : 0;
    }

    private int probeSpacing() {
        return Math.min(Math.max(limit / PROBES_PER_LIMIT, MIN_PROBE_SPACING), MAX_PROBE_SPACING);
    }

    private static boolean isPartOfLargeResult(ToNode frame) {
        if (frame instanceof ToNode.Result) {
            return frame.payloadLength() < ((ToNode.Result) frame).outcome.payload.length;
        }
        return frame instanceof ToNode.Chunk;
    }

    /** A pending {@code AckRequest}, with the counts at which it was sent. */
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
