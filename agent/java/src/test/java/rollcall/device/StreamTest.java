package rollcall.device;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.util.Collections;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.Test;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.wire.RefusedReason;

/** Tests streamed and collected replies as handlers and nodes see them. */
public class StreamTest extends DeviceFixture {
    private static final String ID = "0123456789abcdef0123456789abcdef";
    private static final String KEY = "rollcall-stream";

    private final BlockingQueue<Thread> writers = new LinkedBlockingQueue<>();

    @Test
    public void outputBeyondTheWindowArrivesInOrderAcrossReconnect() throws Exception {
        builder.capacity(1).action("pattern", ClusterDevice::pattern);
        MockNode.Peer peer = attach();
        assertEquals(1, peer.hello.number(7));
        MockNode.Fields piece = open(peer, "5000000");
        assertEquals("application/octet-stream", piece.text(6));
        int length = checkPattern(0, piece);
        for (int part = 0; !status(piece).equals("last"); part++) {
            if (part == 3) {
                read(peer, part);
                peer.socket.close();
                peer = node.accept().welcome();
                peer.send(3, out -> out.number(2, 1));
                assertEquals(1, peer.expect(MockNode.STREAMS).number(1));
            }
            piece = read(peer, part);
            length = checkPattern(length, piece);
        }
        assertEquals(5_000_000, length);
        request(peer, "close " + ID);
        assertEquals(0, peer.expect(MockNode.STREAMS).number(1));
        assertEquals("done", status(peer.expect(MockNode.RESULT)));
        assertEchoes(peer);
    }

    @Test
    public void rejectionInOpenStreamIsOrdinaryErrorWithItsCode() throws Exception {
        builder.action("pattern", call -> {
            call.stream("").write('a');
            throw new RejectedException("no", "BAD");
        });
        MockNode.Peer peer = attach();
        open(peer, "");
        request(peer, "read " + ID + " 0 0 9");
        assertEquals("no/BAD/0", HandlerErrorTest.error(peer));
    }

    @Test
    public void flushBeginsTheStreamAndSingleBytesNeedNone() throws Exception {
        builder.action("pattern", call -> {
            OutputStream out = call.stream("");
            out.flush();
            gate.acquire();
            out.write('a');
            gate.acquire();
            return Reply.empty();
        });
        MockNode.Peer peer = attach();
        assertEquals("", open(peer, "").text(4));
        request(peer, "read " + ID + " 0 0 9");
        peer.sync();
        gate.release();
        assertEquals("a", peer.expect(MockNode.RESULT).text(4));
        gate.release();
        assertEquals("last", status(read(peer, 1)));
    }

    @Test
    public void fullWindowBlocksWritesUntilAcknowledgementOrClose() throws Exception {
        AtomicInteger written = new AtomicInteger();
        BlockingQueue<Boolean> stopped = new LinkedBlockingQueue<>();
        builder.capacity(1).action("pattern", call -> {
            OutputStream out = call.stream("");
            out.write(new byte[0]);
            writers.add(Thread.currentThread());
            assertThrows(IOException.class, () -> {
                while (true) {
                    out.write(0);
                    written.incrementAndGet();
                }
            });
            boolean wasInterrupted = Thread.interrupted();
            assertThrows(IOException.class, out::flush);
            stopped.add(wasInterrupted && call.isCancelled());
            return null;
        });
        MockNode.Peer peer = attach();
        open(peer, "");
        Thread writer = writers.take();
        until(() -> writer.getState() == Thread.State.WAITING);
        assertEquals(4 * Limits.MIB, written.get());
        read(peer, 0);
        read(peer, 1);
        until(() -> written.get() > 4 * Limits.MIB && writer.getState() == Thread.State.WAITING);
        assertEquals(4 * Limits.MIB + MockNode.MAX_PAYLOAD, written.get());

        // The only handler thread is blocked, but the device is healthy.
        peer.call(3, "rollcall.health");
        assertEquals(3, peer.expect(MockNode.RESULT).number(1));

        request(peer, "close " + ID);
        assertEquals("done", status(peer.expect(MockNode.RESULT)));
        assertEquals(0, peer.expect(MockNode.STREAMS).number(1));
        assertTrue(stopped.take());
    }

    @Test
    public void cancellationReleasesWriterOnAnotherThread() throws Exception {
        builder.action("pattern", call -> {
            PrintStream out = new PrintStream(call.stream(""));
            Thread writer = new Thread(() -> out.write(new byte[5 * Limits.MIB], 0, 5 * Limits.MIB));
            writers.add(writer);
            writer.start();
            gate.acquireUninterruptibly();
            return null;
        });
        MockNode.Peer peer = attach();
        open(peer, "");
        Thread writer = writers.take();
        until(() -> writer.getState() == Thread.State.WAITING);
        peer.send(8, out -> out.number(1, 1));
        writer.join();
    }

    @Test
    public void exceptionAfterClosingTheOutputFailsTheStream() throws Exception {
        builder.action("pattern", call -> {
            try (OutputStream out = call.stream("")) {
                out.flush();
                out.write('a');
            }
            gate.acquire();
            throw new IOException("disk");
        });
        MockNode.Peer peer = attach();
        open(peer, "");
        until(gate::hasQueuedThreads);
        assertEquals("data", status(read(peer, 0)));
        gate.release();
        assertContains("disk", read(peer, 1).message(8).text(1));
    }

    @Test
    public void swallowedInterruptFailsTheStream() throws Exception {
        builder.action("pattern", call -> {
            Thread.currentThread().interrupt();
            new PrintStream(call.stream("")).write(new byte[5 * Limits.MIB], 0, 5 * Limits.MIB);
            gate.acquireUninterruptibly();
            return null;
        });
        MockNode.Peer peer = attach();
        MockNode.Fields piece = open(peer, "");
        until(gate::hasQueuedThreads);
        gate.release();
        for (int part = 0; status(piece).matches("more.*|data"); part++) {
            piece = read(peer, part);
        }
        assertContains("InterruptedIOException", piece.message(8).text(1));
    }

    @Test
    public void swallowedWriteAfterCloseFailsTheCall() throws Exception {
        builder.action("pattern", call -> {
            OutputStream out = call.stream("");
            out.write(1);
            out.close();
            new PrintStream(out).write(2);
            return null;
        });
        MockNode.Peer peer = attach();
        call(peer, "", "");
        assertContains("is closed", peer.expect(MockNode.RESULT).message(8).text(1));
    }

    @Test
    public void deadlineEndsWithTheFirstOutput() throws Exception {
        BlockingQueue<Call> calls = new LinkedBlockingQueue<>();
        ConnectionTest.FakePlatform platform = new ConnectionTest.FakePlatform();
        builder.platform(platform).action("pattern", call -> {
            call.stream("").flush();
            calls.add(call);
            gate.acquire();
            return null;
        });
        MockNode.Peer peer = attach();
        open(peer, "");
        Call call = calls.take();
        platform.slept.addAndGet(TimeUnit.SECONDS.toNanos(31));
        // The timer that ends this call has also passed the deadline of the opening call.
        device.addAction("hang", hanging -> {
            gate.acquire();
            return null;
        });
        peer.expect(MockNode.UPDATE);
        peer.call(3, "hang", out -> out.duration(6, 1_000_000));
        assertEquals(3, peer.expect(MockNode.CANCELLED).number(1));
        assertFalse(call.isCancelled());
        assertEquals(Long.MAX_VALUE, call.remaining(TimeUnit.SECONDS));
    }

    @Test
    public void returnedReplyCountsOnlyWithoutOutput() throws Exception {
        builder.action("pattern", call -> {
            try (OutputStream out = call.stream("a/b")) {
                if (call.text().equals("flush")) {
                    out.flush();
                }
            }
            return call.text().equals("null") ? null : Reply.text(call.metadata().toString());
        });
        MockNode.Peer peer = attach();
        call(peer, "", "open " + ID);
        assertEquals("{}", peer.expect(MockNode.RESULT).text(4));
        call(peer, "null", "open " + ID);
        assertEquals("a/b", peer.expect(MockNode.RESULT).text(6));
        call(peer, "flush", "open");
        assertContains("must return null", peer.expect(MockNode.RESULT).message(8).text(1));
        open(peer, "flush");
        assertContains("must return null", read(peer, 0).message(8).text(1));
    }

    @Test
    public void outputIsCollectedUpToThePayloadLimit() throws Exception {
        builder.action("pattern", ClusterDevice::pattern).action("endless", call -> {
            PrintStream out = new PrintStream(call.stream(""));
            while (!out.checkError()) {
                out.write(0);
            }
            return null;
        });
        MockNode.Peer peer = attach();
        call(peer, "" + MockNode.MAX_PAYLOAD, "open");
        MockNode.Fields result = peer.expect(MockNode.RESULT);
        assertEquals(MockNode.MAX_PAYLOAD, checkPattern(0, result));
        assertEquals("application/octet-stream", result.text(6));
        assertEquals("", status(result));
        peer.call(1, "pattern", out -> out.string(7, "1000000000000"));
        assertEquals(70_000, peer.expect(MockNode.RESULT).number(5));
        peer.call(1, "endless");
        result = peer.expect(MockNode.RESULT);
        assertEquals(MockNode.MAX_PAYLOAD + 1, result.number(5));
        assertContains("ask for a stream", result.message(8).text(1));
    }

    @Test
    public void outputIsUnusableAfterCloseOrReturn() throws Exception {
        BlockingQueue<OutputStream> outputs = new LinkedBlockingQueue<>();
        builder.action("pattern", call -> {
            outputs.add(call.stream(""));
            assertThrows(IllegalStateException.class, () -> call.stream(""));
            return Reply.text("done");
        });
        MockNode.Peer peer = attach();
        call(peer, "", "open " + ID);
        assertEquals("done", peer.expect(MockNode.RESULT).text(4));
        OutputStream out = outputs.take();
        assertContains("has ended", assertThrows(IOException.class, () -> out.write(0)));
        out.close();
        assertContains("is closed", assertThrows(IOException.class, () -> out.write(0)));
        assertEchoes(peer);
    }

    @Test
    public void requestsAndTunnelsNeverReachTheExecutor() throws Exception {
        AtomicInteger submitted = new AtomicInteger();
        builder.action("*", ClusterDevice::pattern).executor(task -> {
            submitted.incrementAndGet();
            task.run();
        });
        MockNode.Peer peer = attach();
        call(peer, "1", "tunnel " + ID);
        assertEquals(RefusedReason.ACTION_UNKNOWN.ordinal(), peer.expect(MockNode.REFUSED).number(2));
        open(peer, "1");
        assertEquals("last", status(read(peer, 0)));
        assertEquals(1, submitted.get());
    }

    @Test
    public void shutdownWaitsForCleanupButNotIndefinitely() throws Exception {
        builder.action("pattern", call -> {
            try {
                call.stream("").write(new byte[5 * Limits.MIB]);
                return null;
            } finally {
                gate.acquireUninterruptibly();
            }
        });
        MockNode.Peer peer = attach();
        open(peer, "");
        long start = System.nanoTime();
        device.stop();
        peer.socket.close();
        device.awaitStopped();
        // This is a lower bound, so a slow machine cannot fail it.
        assertTrue(System.nanoTime() - start >= Handlers.CLEANUP_TIMEOUT);
        until(gate::hasQueuedThreads);
    }

    /** Opens a stream of the action {@code pattern} with a timeout of 30 s, and returns the opening reply. */
    static MockNode.Fields open(MockNode.Peer peer, String payload) throws IOException {
        call(peer, payload, "open " + ID);
        assertEquals(1, peer.expect(MockNode.STREAMS).number(1));
        MockNode.Fields opening = peer.expect(MockNode.RESULT);
        assertEquals("more " + ID, status(opening));
        return opening;
    }

    /** Reads a part of the stream, and acknowledges the earlier ones. */
    static MockNode.Fields read(MockNode.Peer peer, int part) throws IOException {
        MockNode.Fields result;
        do {
            request(peer, "read " + ID + " " + part + " " + part + " 1000000");
            result = peer.expect(MockNode.RESULT);
        } while (status(result).equals("wait"));
        return result;
    }

    static String status(MockNode.Fields result) throws IOException {
        return result.message(7).text(2);
    }

    private static void call(MockNode.Peer peer, String payload, String control) throws IOException {
        peer.call(1, "pattern", out -> {
            out.duration(6, TimeUnit.SECONDS.toNanos(30));
            out.string(7, payload);
            out.map(10, Collections.singletonMap(KEY, control));
        });
    }

    private static void request(MockNode.Peer peer, String control) throws IOException {
        peer.call(2, "rollcall.stream", out -> {
            out.map(10, Collections.singletonMap(KEY, control));
            out.map(10, Collections.singletonMap(KEY + "-action", "pattern"));
        });
    }

    /** Checks a result's payload, and returns the offset after it. */
    private static int checkPattern(int offset, MockNode.Fields result) throws IOException {
        byte[] payload = result.bytes(4);
        for (int i = 0; i < payload.length; i++) {
            assertEquals((byte) ((offset + i) % 251), payload[i]);
        }
        return offset + payload.length;
    }
}
