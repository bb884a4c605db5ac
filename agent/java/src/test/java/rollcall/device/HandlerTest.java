package rollcall.device;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.zip.GZIPInputStream;
import org.junit.Test;
import rollcall.device.internal.net.WebSocket;
import rollcall.device.internal.util.TextFiles;
import rollcall.device.internal.wire.RefusedReason;

/** Tests that handlers and listeners can only fail their own work. */
public class HandlerTest extends DeviceFixture {
    @Test
    public void failuresAffectOnlyTheirCall() throws Exception {
        Map<String, Handler> failing = new LinkedHashMap<>();
        failing.put("java.io.IOException: disk", call -> {
            throw new IOException("disk");
        });
        failing.put("StackOverflowError", HandlerTest::recurse);
        failing.put("OutOfMemoryError", call -> Reply.bytes(new byte[Integer.MAX_VALUE]));
        failing.put("InterruptedException", call -> {
            throw new InterruptedException();
        });
        failing.put("BrokenException", call -> {
            throw new BrokenException();
        });
        failing.put("returned null", call -> null);
        failing.put("the reply has 60001 bytes", call -> Reply.bytes(new byte[MockNode.MAX_PAYLOAD + 1]));
        failing.put("metadata", call -> Reply.empty().withMetadata("a", new String(new char[200_000])));
        failing.put("printable ASCII", call -> Reply.bytes(new byte[0], "text/plain\r\n"));
        failing.forEach(builder.capacity(1)::action);
        MockNode.Peer peer = attach();
        for (String expected : failing.keySet()) {
            peer.call(1, expected);
            assertContains(expected, peer.expect(MockNode.RESULT).message(8).text(1));
            assertEchoes(peer);
        }
    }

    @Test
    public void interruptFlagDoesNotOutliveTheCall() throws Exception {
        BlockingQueue<Boolean> flags = new LinkedBlockingQueue<>();
        builder.executor(task -> {
            task.run();
            flags.add(Thread.currentThread().isInterrupted());
        }).action("interrupt", call -> {
            Thread.currentThread().interrupt();
            return Reply.text("done");
        });
        MockNode.Peer peer = attach();
        peer.call(1, "interrupt");
        assertEquals("done", peer.expect(MockNode.RESULT).text(4));
        assertFalse(flags.take());
    }

    @Test
    public void cancellationAndDeadlineInterruptTheHandler() throws Exception {
        BlockingQueue<Call> started = new LinkedBlockingQueue<>();
        builder.action("wait", call -> {
            started.add(call);
            gate.acquire();
            return Reply.empty();
        });
        MockNode.Peer peer = attach();
        peer.call(1, "wait");
        Call call = started.take();
        assertEquals(Long.MAX_VALUE, call.remaining(TimeUnit.SECONDS));
        peer.send(8, out -> out.number(1, 1));
        assertEquals(1, peer.expect(MockNode.CANCELLED).number(1));
        assertTrue(call.isCancelled());
        peer.call(2, "wait", out -> out.duration(6, 1_000_000));
        assertEquals(2, peer.expect(MockNode.CANCELLED).number(1));
    }

    @Test
    public void hungHandlersHoldCapacityAndHealthButNotPings() throws Exception {
        CountDownLatch started = new CountDownLatch(3);
        builder.capacity(3).action("hang", call -> {
            started.countDown();
            gate.acquireUninterruptibly();
            return Reply.empty();
        });
        MockNode.Peer peer = attach();
        for (int tag = 1; tag <= 3; tag++) {
            peer.call(tag, "hang");
        }
        started.await();
        peer.call(4, "rollcall.health");
        peer.call(5, "echo");
        assertEquals(RefusedReason.BUSY.ordinal(), peer.expect(MockNode.REFUSED).number(2));
        peer.sync();
        assertEquals(3, threadsNamed("rollcall-handler").size());
        gate.release();
        assertNotEquals(4, peer.expect(MockNode.RESULT).number(1));
        assertEquals(4, peer.expect(MockNode.RESULT).number(1));
    }

    @Test
    public void executorMayRejectOrRunInline() throws Exception {
        AtomicInteger submitted = new AtomicInteger();
        builder.executor(task -> {
            if (submitted.incrementAndGet() == 1) {
                throw new RejectedExecutionException("full");
            }
            task.run();
        }).action("hang", call -> {
            gate.acquire();
            return Reply.empty();
        });
        MockNode.Peer peer = attach();
        peer.call(1, "echo");
        assertContains("full", peer.expect(MockNode.RESULT).message(8).text(1));
        assertEchoes(peer);
        peer.call(2, "hang");
        until(gate::hasQueuedThreads);
        peer.sync();
    }

    @Test
    public void callThatExecutorDropsEndsWhenAborted() throws Exception {
        BlockingQueue<Runnable> dropped = new LinkedBlockingQueue<>();
        builder.capacity(1).executor(dropped::add);
        MockNode.Peer peer = attach();
        peer.call(1, "echo");
        Runnable late = dropped.take();
        peer.send(8, out -> out.number(1, 1));
        assertEquals(1, peer.expect(MockNode.CANCELLED).number(1));
        late.run();
        peer.call(2, "echo", out -> out.duration(6, 1_000_000));
        assertEquals(2, peer.expect(MockNode.CANCELLED).number(1));
    }

    @Test
    public void listenerMayThrowOrBlock() throws Exception {
        builder.listener(state -> {
            if (state.kind() == DeviceState.Kind.CONNECTING) {
                throw new AssertionError("broken listener");
            }
            gate.acquireUninterruptibly();
        });
        MockNode.Peer peer = attach();
        until(gate::hasQueuedThreads);
        assertEchoes(peer);
        device.stop();
        peer.socket.close();
        assertEquals(DeviceState.Kind.STOPPED, device.awaitStopped().kind());
    }

    @Test
    public void handlerMayEmitAndCloseItsDevice() throws Exception {
        builder.grace(1, TimeUnit.HOURS).action("quit", call -> {
            device.emitJson("bye", "{}");
            device.close();
            return Reply.text("done");
        });
        MockNode.Peer peer = attach();
        peer.call(1, "quit");
        assertEquals("bye", peer.expect(MockNode.EVENT).text(1));
        assertEquals("done", peer.expect(MockNode.RESULT).text(4));
        peer.expect(MockNode.DETACH);
        assertArrayEquals(new byte[] {3, (byte) 0xe8}, peer.readFrame(WebSocket.CLOSE));
        peer.socket.close();
        assertNull(device.awaitStopped().code());
        assertFalse(device.emitText("late", ""));
    }

    @Test
    public void wildcardReceivesTheDetailsOfTheCall() throws Exception {
        builder.action("*", call -> Reply.text(call.action() + " " + call.text() + " " + call.metadata("Trace-Id")));
        MockNode.Peer peer = attach();
        peer.call(1, "other", out -> {
            out.bytes(7, new byte[] {(byte) 0xe9});
            out.string(9, "text/plain; charset=ISO-8859-1");
            out.map(10, Collections.singletonMap("trace-id", "7"));
        });
        assertEquals("other \u00e9 7", peer.expect(MockNode.RESULT).text(4));
    }

    @Test
    public void compressesTextOnlyIfAccepted() throws Exception {
        String text = new String(new char[5_000]).replace('\0', 'a');
        MockNode.Peer peer = attach();
        device.addAction("text", call -> Reply.text(text));
        peer.expect(MockNode.UPDATE);
        peer.call(1, "text");
        assertEquals(text, peer.expect(MockNode.RESULT).text(4));
        peer.call(2, "text", out -> out.flag(14, true));
        MockNode.Fields result = peer.expect(MockNode.RESULT);
        assertEquals("gzip", result.message(7).text(2));
        assertEquals(text, TextFiles.read(new GZIPInputStream(new ByteArrayInputStream(result.bytes(4)))));
        peer.call(3, "echo", out -> {
            out.string(7, text);
            out.flag(14, true);
        });
        assertEquals(text, peer.expect(MockNode.RESULT).text(4));
    }

    private static Reply recurse(Call call) {
        return recurse(call).withMetadata("a", "b");
    }

    private static final class BrokenException extends Exception {
        private static final long serialVersionUID = 1L;

        @Override
        public String getMessage() {
            throw new IllegalStateException();
        }
    }
}
