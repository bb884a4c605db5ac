package rollcall.device.internal.session;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Queue;
import org.junit.Test;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.ToNode;

/** Tests the pacer on the simulated link of {@code proto/session/scripts/pacer.txt}. */
public class PacerTest {
    private static final long MILLISECOND = 1_000_000;
    private static final long CLOCK_OFFSET = 86_400_000;
    private static final int UNTIL_FINISHED = Integer.MAX_VALUE;
    /** The profile of the Rust and Python libraries, for which {@code pacer.txt} is written. */
    private static final Pacer.Profile DEVICE = new Pacer.Profile() {
        @Override
        public long allowedDelay(long roundTrip, boolean isBehindCall) {
            return 500 * MILLISECOND + Math.min(3 * roundTrip, 3_000 * MILLISECOND);
        }

        @Override
        public long restartDelay(long roundTrip) {
            return 20_000 * MILLISECOND;
        }
    };

    private Link link = new Link(Pacer.SHORT_QUEUE);

    @Test
    public void followsSharedScript() throws IOException {
        play("pacer.txt", DEVICE);
    }

    @Test
    public void followsScriptOfItsProfile() throws IOException {
        play("pacer_short_queue.txt", Pacer.SHORT_QUEUE);
    }

    @Test
    public void smallResultsDoNotWait() {
        link.reply(1, 1_000_000);
        assertTrue(link.send() < 50_000);
        link.reply(2, 10);
        assertEquals(10, link.send());
    }

    @Test
    public void distinguishesProbesFromOtherRequests() {
        link.queue.requestAck();
        link.send();
        link.reply(1, 70_000);
        link.send();
        assertFalse(link.receive(new FromNode.Ack()));
        assertTrue(link.receive(new FromNode.Ack()));
    }

    private void play(String script, Pacer.Profile profile) throws IOException {
        SessionScriptTest.check(script, words -> {
            int argument = words.length > 1 ? Integer.parseInt(words[1]) : 0;
            switch (words[0]) {
                case "connect": link = new Link(profile); break;
                case "link":
                    link.rate = argument;
                    link.roundTrip = Integer.parseInt(words[2]);
                    break;
                case "call": link.ackDelay = argument; break;
                case "reply": link.reply(1, argument); break;
                case "pause": link.now += argument; break;
                case "run": return link.run(argument);
                case "finish": return link.run(UNTIL_FINISHED);
                default: throw new AssertionError(words[0]);
            }
            return "";
        });
    }

    /** Times are in milliseconds. */
    private static final class Link {
        final SendQueue queue = new SendQueue(64 * 1024);
        long now;
        int rate = 1;
        int roundTrip;
        int ackDelay;
        private final Pacer pacer;
        /** For each pending probe: when it reaches the node, and when its {@code Ack} returns. */
        private final Queue<long[]> acks = new ArrayDeque<>();
        /** When the link's buffer will be empty, in microseconds. */
        private long emptyAt;
        private int probes;

        Link(Pacer.Profile profile) {
            pacer = new Pacer(profile);
            queue.setWindow(Integer.MAX_VALUE);
        }

        void reply(long tag, int bytes) {
            Outcome outcome = Outcome.reply(new byte[bytes], "", Collections.emptyMap());
            queue.pushResult(1, tag, new ToNode.Result(tag, new byte[0], 1, outcome));
        }

        String run(int time) {
            long start = now;
            long bytes = 0;
            long longestQueue = 0;
            probes = 0;
            while (true) {
                bytes += send();
                longestQueue = Math.max(longestQueue, emptyAtMillis() - now);
                if (acks.isEmpty() || acks.element()[1] > start + time) {
                    break;
                }
                long[] times = acks.remove();
                now = Math.max(now, times[1]);
                if (ackDelay > 0) {
                    assertFalse(receive(new FromNode.Chunk()));
                }
                FromNode.Ack ack = new FromNode.Ack();
                ack.clockMillis = times[0] + CLOCK_OFFSET;
                assertTrue(receive(ack));
            }
            now = time == UNTIL_FINISHED ? now : start + time;
            return (now - start) + " ms: " + bytes + " bytes, " + probes + " probes, longest queue "
                    + longestQueue + " ms";
        }

        /** Sends all that the pacer allows, and returns the number of payload bytes. */
        int send() {
            int total = 0;
            long nanos = now * MILLISECOND;
            emptyAt = Math.max(emptyAt, now * 1000);
            for (SendQueue.Outgoing next = pacer.pop(queue, nanos); next != null; next = pacer.pop(queue, nanos)) {
                total += next.frame.payloadLength();
                emptyAt += next.frame.payloadLength() * 1000L / rate;
                if (next.frame instanceof ToNode.AckRequest) {
                    long arrival = emptyAtMillis() + roundTrip / 2;
                    acks.add(new long[] {arrival, arrival + roundTrip / 2 + ackDelay});
                    probes++;
                }
            }
            return total;
        }

        boolean receive(FromNode frame) {
            return pacer.receive(frame, now * MILLISECOND);
        }

        private long emptyAtMillis() {
            return (emptyAt + 999) / 1000;
        }
    }
}
