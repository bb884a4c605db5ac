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
 *
 * <p>{@code proto/session/scripts/pacer.txt} specifies the behaviour.
 */
public final class Pacer {
    /**
     * For a socket without {@code TCP_NOTSENT_LOWAT}. A large call inflates the round trip and makes {@code Ack}
     * frames arrive in bunches, so the allowance beside it is fixed. 200 ms is Linux's minimum RTO.
     */
    static final Profile SHORT_QUEUE = new Profile() {
        @Override
        public long allowedDelay(long roundTrip, boolean isBehindCall) {
            return isBehindCall ? TimeUnit.MILLISECONDS.toNanos(1_200) : TimeUnit.MILLISECONDS.toNanos(250) + roundTrip;
        }

        @Override
        public long restartDelay(long roundTrip) {
            return TimeUnit.MILLISECONDS.toNanos(200) + roundTrip;
        }
    };

    private static final long UNKNOWN = -1;
    private static final long MEASUREMENT_INTERVAL = TimeUnit.SECONDS.toNanos(1);
    /** The resolution of the node's clock. */
    private static final long MIN_DELAY = TimeUnit.MILLISECONDS.toNanos(1);
    private static final int MIN_LIMIT = 16 * 1024;
    /** About what TCP sends in its first two round trips. It takes 8 s at 32 kbit/s. */
    private static final int INITIAL_LIMIT = 32 * 1024;
    private static final int MAX_LIMIT = 64 * 1024 * 1024;
    /** The data between two probes is sent together, so fewer probes would mostly measure its own queue. */
    private static final int PROBES_PER_LIMIT = 16;
    private static final int MIN_PROBE_SPACING = 4 * 1024;
    private static final int MAX_PROBE_SPACING = 1024 * 1024;
    private static final long MAX_PROBE_INTERVAL = TimeUnit.MILLISECONDS.toNanos(250);
    private static final int MAX_PROBES = 256;
    /** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
    private static final int ROUND_TRIPS_PER_DRAIN = 30;
    /** Jitter hides a transmission time that is shorter than the delay divided by this. */
    private static final int RESOLUTION = 16;

    private final Profile profile;
    /** For each pending {@code AckRequest}, oldest first: true if it is a probe. */
    private final Queue<Boolean> requests = new ArrayDeque<>();
    private final Queue<Probe> probes = new ArrayDeque<>();
    private boolean isDraining;
    private long roundTrip = UNKNOWN;
    /** The shortest time to the node since the latest measurement, plus the offset between the clocks. */
    private long oneWay;
    /** When the latest measurement of the round trip began. */
    private long measuredAt;
    private long probedAt;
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

    public Pacer() {
        this(SHORT_QUEUE);
    }

    Pacer(Profile profile) {
        this.profile = profile;
    }

    /** Returns a probe or the next frame of {@code queue}, or null if nothing can be sent. */
    public SendQueue.Outgoing pop(SendQueue queue, long now) {
        int chunkLimit = queue.hasParts() ? chunkLimit(now) : 0;
        if (isProbeDue(queue.hasParts(), chunkLimit, now)) {
            return probe(now);
        }
        SendQueue.Outgoing next = queue.pop(chunkLimit);
        if (next == null) {
            return null;
        }
        if (isPartOfLargeResult(next.frame)) {
            if (sent == delivered) {
                burstAt = now;
                isInBurst = true;
            }
            sent += next.frame.payloadLength();
        } else if (next.frame instanceof ToNode.AckRequest) {
            requests.add(false);
        }
        return next;
    }

    /** Observes a frame from the node. Returns true if it responds to a probe, and needs no other handling. */
    public boolean receive(FromNode frame, long now) {
        received += frame instanceof FromNode.Chunk ? 1 : 0;
        return frame instanceof FromNode.Ack && acknowledge(((FromNode.Ack) frame).clockMillis, now);
    }

    private boolean acknowledge(long clockMillis, long now) {
        if (requests.isEmpty() || !requests.remove()) {
            return false;
        }
        Probe probe = probes.remove();
        acknowledgedAt = now;
        delivered = probe.sentBefore;
        long delay = Math.max(now - probe.at, MIN_DELAY);
        long sample = TimeUnit.MILLISECONDS.toNanos(clockMillis) - probe.at;
        if (probe.inTransit == 0 || sample - oneWay < 0) {
            oneWay = sample;
        }
        long queued = Math.min(sample - oneWay, delay);
        boolean isMeasurement = probe.inTransit == 0 && !isBehindCall(probe);
        roundTrip = isMeasurement || roundTrip == UNKNOWN ? delay : Math.min(roundTrip, delay - queued);
        if (probe.inTransit > 0) {
            isInBurst = false;
            adjustLimit(probe, delay, queued, now);
        }
        isDraining &= sent > delivered;
        return true;
    }

    /** Handles an {@code Ack} that took {@code delay}, of which the probe has spent {@code queued} in queues. */
    private void adjustLimit(Probe probe, long delay, long queued, long now) {
        long unqueued = delay - queued;
        boolean isBehindCall = isBehindCall(probe);
        long allowed = profile.allowedDelay(roundTrip, isBehindCall);
        long transmission = delay;
        if (probe.isBurst) {
            // A burst leaves the link idle until its Ack frames arrive, which is not transmission time.
            transmission = Math.min(Math.max(probe.at - probe.burstStart + queued, delay / RESOLUTION), delay);
        }
        double estimate = probe.inTransit * ((double) (unqueued + allowed) / transmission);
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

    private boolean isProbeDue(boolean hasParts, int chunkLimit, long now) {
        long unprobed = sent - probed;
        if (unprobed == 0) {
            return hasParts && probes.isEmpty() && (roundTrip == UNKNOWN || now - measuredAt >= MEASUREMENT_INTERVAL);
        }
        return (unprobed >= chunkLimit || now - probedAt >= MAX_PROBE_INTERVAL) && probes.size() < MAX_PROBES;
    }

    private SendQueue.Outgoing probe(long now) {
        if (sent == delivered) {
            measuredAt = now;
        }
        if (probes.isEmpty() && now - acknowledgedAt >= profile.restartDelay(roundTrip)) {
            limit = Math.min(limit, INITIAL_LIMIT);
        }
        probed = sent;
        probedAt = now;
        requests.add(true);
        probes.add(new Probe(now));
        return new SendQueue.Outgoing(0, new ToNode.AckRequest(), SendQueue.NO_CALL);
    }

    /** Returns the maximum size of the next chunk, or 0 if large results have to wait. */
    private int chunkLimit(long now) {
        Probe oldest = probes.peek();
        // If an Ack is overdue, the link may have become much slower.
        boolean isOverdue = oldest != null && roundTrip != UNKNOWN && !isBehindCall(oldest)
                && now - oldest.at > roundTrip + profile.allowedDelay(roundTrip, false);
        boolean isFull = sent - delivered >= (isOverdue ? MIN_LIMIT : limit);
        return isFull || isDraining ? 0 : probeSpacing();
    }

    private boolean isBehindCall(Probe probe) {
        return received > probe.receivedBefore;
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

    /** How much the pacer may queue on its path. */
    interface Profile {
        /** Returns how long a probe may wait in queues. */
        long allowedDelay(long roundTrip, boolean isBehindCall);

        /** Returns the pause after which the limit starts again. */
        long restartDelay(long roundTrip);
    }

    /** A pending probe, with the counts at which it was sent. */
    private final class Probe {
        final long at;
        final boolean isBurst = isInBurst;
        final long burstStart = burstAt;
        final long sentBefore = sent;
        final long inTransit = sent - delivered;
        final long receivedBefore = received;

        Probe(long at) {
            this.at = at;
        }
    }
}
