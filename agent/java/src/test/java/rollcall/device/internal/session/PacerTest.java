package rollcall.device.internal.session;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Queue;
import org.junit.Test;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.ToNode;

/** Tests the pacer on a simulated link with an unlimited buffer. */
public class PacerTest {
    private static final int KIB = 1024;
    private static final long MILLISECOND = 1_000_000;
    /** Nanoseconds per byte at 256 kbit/s. */
    private static final long SLOW = 31_250;
    private static final long FAST = 200;
    private static final long CLOCK_OFFSET = 86_400_000;

    private final Pacer pacer = new Pacer();
    private final SendQueue queue = new SendQueue(64 * KIB);
    /** When the pending probes reach the node. */
    private final Queue<Long> arrivals = new ArrayDeque<>();
    private long now = 1_000_000 * MILLISECOND;
    private long roundTrip;
    /** How long an {@code Ack} waits behind a large call. */
    private long ackQueue;
    private long idleAt;
    private long longestDelay;

    @Test
    public void keepsSlowLinkBusyAndItsBufferShort() {
        connect(400);
        assertTrue(upload(2_000_000, 8 * SLOW) < 2_000_000 * 8 * SLOW / 30);
        assertTrue(longestDelay < 9_000 * MILLISECOND);
        assertTrue(upload(2_000_000, SLOW) < 2_000_000 * SLOW / 30);
        assertTrue(longestDelay < 2_000 * MILLISECOND);
    }

    @Test
    public void stopsLimitingFastDistantLink() {
        connect(2_000);
        // Doubling the limit in each round trip, like TCP, would take seven of them.
        assertTrue(upload(16_000_000, FAST) < 7 * roundTrip);
        upload(70_000, FAST);
        assertEquals(0, upload(8_000_000, FAST));
    }

    @Test
    public void followsLinkThatBecomesSlow() {
        connect(100);
        upload(16_000_000, FAST);
        upload(400_000, SLOW);
        upload(2_000_000, SLOW);
        assertTrue(longestDelay < 4_000 * MILLISECOND);
    }

    @Test
    public void startsAgainAfterPause() {
        connect(100);
        upload(16_000_000, FAST);
        now += 1_000 * MILLISECOND;
        upload(2_000_000, SLOW);
        assertTrue(longestDelay < 4_000 * MILLISECOND);
    }

    @Test
    public void hasFewRoundTripsInTransitIfLinkSlowsDownWithoutPause() {
        connect(100);
        upload(16_000_000, 5 * FAST);
        reply(1, 2_000_000);
        assertTrue(send(SLOW) < 6 * roundTrip / (5 * FAST));
    }

    @Test
    public void waitsOneRoundTripBeforeItFillsDistantLink() {
        connect(600);
        assertTrue(upload(1_000_000, FAST) <= roundTrip);
    }

    @Test
    public void acksBehindLargeCallNeitherFloodSlowLinkNorSlowFastOne() {
        connect(100);
        upload(70_000, 2 * SLOW);
        ackQueue = 4_000 * MILLISECOND;
        assertTrue(upload(1_000_000, 2 * SLOW) < 5 * ackQueue);
        assertTrue(longestDelay < 9_000 * MILLISECOND);
        assertTrue(upload(16_000_000, SLOW / 8) < 5 * ackQueue);
    }

    @Test
    public void keepsItsThroughputWhenRoundTripGrowsDuringTransfer() {
        connect(20);
        reply(2, 70_000);
        send(5 * FAST);
        roundTrip = 1_500 * MILLISECOND;
        assertTrue(upload(16_000_000, 5 * FAST) < 7 * roundTrip);
    }

    @Test
    public void smallResultsDoNotWait() {
        connect(100);
        reply(1, 1_000_000);
        assertTrue(send(SLOW) < 48 * KIB);
        reply(2, 10);
        assertEquals(10, send(SLOW));
    }

    @Test
    public void distinguishesProbesFromOtherRequests() {
        connect(100);
        queue.requestAck();
        send(SLOW);
        reply(1, 70_000);
        send(SLOW);
        assertFalse(pacer.receive(new FromNode.Ack(), now));
        assertTrue(pacer.receive(new FromNode.Ack(), now));
    }

    private void connect(int roundTripMillis) {
        roundTrip = roundTripMillis * MILLISECOND;
        queue.setWindow(Integer.MAX_VALUE);
        assertFalse(pacer.receive(new FromNode.Welcome(), now));
    }

    private void reply(long tag, int bytes) {
        Outcome outcome = Outcome.reply(new byte[bytes], "", Collections.emptyMap());
        queue.pushResult(1, tag, new ToNode.Result(tag, new byte[0], 1, outcome));
    }

    /** Sends all that the pacer allows, and returns the number of payload bytes. */
    private int send(long timePerByte) {
        int total = 0;
        for (SendQueue.Outgoing next = pacer.pop(queue, now); next != null; next = pacer.pop(queue, now)) {
            total += next.frame.payloadLength();
            idleAt = Math.max(idleAt, now) + next.frame.payloadLength() * timePerByte;
            if (next.frame instanceof ToNode.AckRequest) {
                arrivals.add(idleAt + roundTrip / 2);
            }
        }
        longestDelay = Math.max(longestDelay, idleAt - now);
        return total;
    }

    /** Delivers a result, and returns how long the link was idle. */
    private long upload(int bytes, long timePerByte) {
        now = Math.max(now, idleAt);
        long start = now;
        longestDelay = 0;
        reply(1, bytes);
        for (send(timePerByte); !arrivals.isEmpty(); send(timePerByte)) {
            long arrival = arrivals.remove();
            now = arrival + roundTrip / 2 + ackQueue;
            if (ackQueue > 0) {
                assertFalse(pacer.receive(new FromNode.Chunk(), now));
            }
            FromNode.Ack ack = new FromNode.Ack();
            ack.clockMillis = arrival / MILLISECOND + CLOCK_OFFSET;
            assertTrue(pacer.receive(ack, now));
        }
        assertEquals(0, queue.size());
        return idleAt - start - bytes * timePerByte;
    }
}
