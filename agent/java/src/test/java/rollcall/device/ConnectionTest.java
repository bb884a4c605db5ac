package rollcall.device;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.util.Arrays;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.After;
import org.junit.Test;
import rollcall.device.internal.net.WebSocket;
import rollcall.device.internal.wire.CloseCode;

/** Tests tokens, reconnects, proxies, platforms and shutdown. */
public class ConnectionTest extends DeviceFixture {
    private final FakePlatform platform = new FakePlatform();
    private final ProxySelector systemProxies = ProxySelector.getDefault();

    @After
    public void restoreProxies() {
        ProxySelector.setDefault(systemProxies);
    }

    @Test
    public void tokenSupplierMayFailAndIsAskedAgainForRenewal() throws Exception {
        Iterator<String> tokens = Arrays.asList(null, "first\n", "bad\r\nX: y", "second").iterator();
        builder.token(tokens::next).heartbeat(3, TimeUnit.MINUTES);
        MockNode.Peer peer = attach();
        assertContains("the token must not be null", awaitState(DeviceState.Kind.WAITING));
        assertEquals("first", peer.token());
        assertEquals(180, peer.hello.message(6).number(1));
        peer.send(11, out -> out.duration(1, 1));
        assertEquals("second", peer.expect(MockNode.CREDENTIALS).text(1));
    }

    @Test
    public void blockedRenewalDelaysNeitherCallsNorShutdown() throws Exception {
        gate.release();
        builder.token(() -> {
            gate.acquireUninterruptibly();
            return "token";
        });
        MockNode.Peer peer = attach();
        peer.send(11, out -> out.duration(1, 1));
        until(gate::hasQueuedThreads);
        assertEchoes(peer);
        device.stop();
        peer.socket.close();
        assertEquals(DeviceState.Kind.STOPPED, device.awaitStopped().kind());
    }

    @Test
    public void tokenFileMayBeUtf16OrHaveByteOrderMark() throws Exception {
        File file = folder.newFile();
        Files.write(file.toPath(), "\ufeffone\r\n".getBytes(StandardCharsets.UTF_8));
        builder.tokenFile(file);
        MockNode.Peer peer = attach();
        assertEquals("one", peer.token());
        Files.write(file.toPath(), "\ufefftwo\r\n".getBytes(StandardCharsets.UTF_16LE));
        peer.socket.close();
        assertEquals("two", node.accept().welcome().token());
    }

    @Test
    public void closeAbortsTlsHandshakeThatSendsServerName() throws Exception {
        device = builder.connect("wss://localhost:" + node.port());
        MockNode.Peer peer = node.accept();
        peer.in.readFully(new byte[3]);
        byte[] clientHello = new byte[peer.in.readUnsignedShort()];
        peer.in.readFully(clientHello);
        assertContains("localhost", new String(clientHello, StandardCharsets.ISO_8859_1));
        device.close();
        peer.awaitClosed();
        assertFalse(device.awaitAttached(1, TimeUnit.HOURS));
    }

    @Test
    public void nodeThatDoesNotReadBoundsEventsAndCannotBlockClose() throws Exception {
        MockNode.Peer peer = attach();
        for (int sent = 0; device.emit("t", new byte[65_536], ""); sent++) {
            assertTrue("the queue is unbounded", sent < 10_000);
        }
        device.close();
        peer.awaitClosed();
    }

    @Test
    public void eventsAreHeldWhileTheDeviceMoves() throws Exception {
        MockNode.Peer old = attach();
        old.goAway(CloseCode.GOING_AWAY);
        MockNode.Peer next = node.accept().welcome();
        old.send(10, out -> out.flag(2, true));
        old.acknowledge();
        old.readFrame(WebSocket.CLOSE);
        assertTrue(device.emitText("door", "open"));
        next.send(3, out -> out.number(2, 2));
        assertEquals("open", next.expect(MockNode.EVENT).text(2));
    }

    @Test
    public void unacknowledgedEventsAreResentOrReportedAsAGap() throws Exception {
        MockNode.Peer first = attach();
        assertTrue(device.emitText("door", "arrives"));
        assertTrue(device.emitText("door", "is lost"));
        first.socket.close();
        MockNode.Peer resumed = node.accept().welcome();
        resumed.send(3, out -> out.number(6, 2));
        assertEquals("is lost", resumed.expect(MockNode.EVENT).text(2));
        resumed.socket.close();
        MockNode.Peer next = node.accept().welcome();
        next.send(3, out -> out.number(2, 2));
        assertEquals(1, next.expect(MockNode.EVENT).number(5));
    }

    @Test
    public void wrongResponsesAreExplainedAndRetried() throws Exception {
        device = builder.connect(node.url());
        node.accept().readRequest().respond(302, "Location: /login\r\n", "");
        assertContains("HTTP 302", awaitState(DeviceState.Kind.WAITING));
        node.accept().readRequest().respond(101, "", "");
        assertContains("Sec-WebSocket-Accept", awaitState(DeviceState.Kind.WAITING));
        node.accept().upgrade("").goAway(CloseCode.VERSION);
        assertEquals("VERSION", device.awaitStopped().code());
    }

    @Test
    public void answersWebSocketPingsAndSurvivesMalformedFrames() throws Exception {
        MockNode.Peer peer = attach();
        peer.socket.getOutputStream().write(new byte[] {(byte) 0x89, 1, 42});
        assertArrayEquals(new byte[] {42}, peer.readFrame(WebSocket.PONG));
        peer.socket.getOutputStream().write(new byte[] {(byte) 0x82, 1, 0x4b});
        assertContains("wire type", awaitState(DeviceState.Kind.WAITING));
        assertEchoes(node.accept().welcome().confirm());
    }

    @Test
    public void dialThroughProxyHasExtraTime() throws Exception {
        useMockNodeAsProxy();
        device = builder.platform(platform).connect("ws://node.invalid:7401");
        MockNode.Peer slow = node.accept().readRequest();
        platform.slept.addAndGet(TimeUnit.SECONDS.toNanos(10));
        device.addAction("wakes the timer", call -> null);
        slow.write("HTTP/1.0 200 Connection established\r\n\r\n");
        assertEchoes(slow.welcome().confirm());
    }

    @Test
    public void clockThatJumpsDuringSleepEndsStaleDialsAndConnections() throws Exception {
        useMockNodeAsProxy();
        device = builder.platform(platform).connect("ws://node.invalid:7401");
        MockNode.Peer stalled = node.accept().readRequest();
        platform.slept.addAndGet(TimeUnit.HOURS.toNanos(1));
        device.addAction("wakes the timer", call -> null);
        stalled.awaitClosed();
        assertContains("during the proxy's handshake", awaitState(DeviceState.Kind.WAITING));

        MockNode.Peer peer = acceptTunnel().welcome().confirm();
        platform.slept.addAndGet(TimeUnit.HOURS.toNanos(1));
        device.addAction("wakes it again", call -> null);
        peer.awaitClosed();
        assertContains("heartbeat timeout", awaitState(DeviceState.Kind.WAITING));
    }

    @Test
    public void eachStepOfDialHasItsOwnTimeout() throws Exception {
        useMockNodeAsProxy();
        device = builder.platform(platform).connect("ws://node.invalid:7401");
        MockNode.Peer slow = node.accept().readRequest();
        platform.slept.addAndGet(TimeUnit.SECONDS.toNanos(15));
        slow.write("HTTP/1.0 200 Connection established\r\n\r\n");
        slow.readRequest();
        platform.slept.addAndGet(TimeUnit.SECONDS.toNanos(10));
        device.addAction("wakes the timer", call -> null);
        assertContains("during the WebSocket handshake", awaitState(DeviceState.Kind.WAITING));
    }

    @Test
    public void firstAttemptsToReconnectHoldWakeLock() throws Exception {
        builder.platform(platform);
        MockNode.Peer peer = attach();
        until(() -> platform.wakeLocks.get() == 0);
        peer.socket.close();
        peer = node.accept().welcome();
        assertEquals(1, platform.wakeLocks.get());
        peer.confirm();
        until(() -> platform.wakeLocks.get() == 0);

        peer.socket.close();
        node.accept();
        platform.slept.addAndGet(TimeUnit.SECONDS.toNanos(30));
        device.addAction("wakes the timer", call -> null);
        until(() -> platform.wakeLocks.get() == 0);
    }

    @Test
    public void forbiddenCleartextIsNotDialled() throws Exception {
        platform.permitsCleartext = false;
        device = builder.platform(platform).connect(node.url());
        assertContains("forbids cleartext traffic to 127.0.0.1", awaitState(DeviceState.Kind.WAITING));
        platform.permitsCleartext = true;
        assertEchoes(node.accept().welcome().confirm());
    }

    @Test
    public void cancelledHandlerHoldsNoWakeLock() throws Exception {
        builder.platform(platform).action("hang", call -> {
            gate.acquireUninterruptibly();
            return Reply.empty();
        });
        MockNode.Peer peer = attach();
        peer.call(1, "hang");
        until(gate::hasQueuedThreads);
        peer.send(8, out -> out.number(1, 1));
        until(() -> platform.wakeLocks.get() == 0);
        gate.release();
        peer.expect(MockNode.CANCELLED);
        peer.call(2, "hang");
        peer.sync();
        assertEquals(1, platform.wakeLocks.get());
    }

    @Test
    public void streamHoldsWakeLockUntilItExpires() throws Exception {
        builder.platform(platform).action("pattern", ClusterDevice::pattern);
        MockNode.Peer peer = attach();
        StreamTest.open(peer, "1");
        assertEquals("last", StreamTest.status(StreamTest.read(peer, 0)));
        peer.sync();
        assertEquals(1, platform.wakeLocks.get());
        platform.slept.addAndGet(TimeUnit.SECONDS.toNanos(60));
        device.addAction("wakes the timer", call -> null);
        until(() -> platform.wakeLocks.get() == 0);
    }

    @Test
    public void callSurvivesNetworkChangeUnderWakeLock() throws Exception {
        useMockNodeAsProxy();
        device = builder.platform(platform).action("wait", call -> {
            gate.acquire();
            return Reply.text("wake locks: " + platform.wakeLocks);
        }).connect("ws://node.invalid:7401");
        MockNode.Peer old = acceptTunnel().welcome().confirm();
        until(() -> platform.wakeLocks.get() == 0);
        old.call(1, "wait");
        until(gate::hasQueuedThreads);

        platform.listener.onNetworkChanged(false);
        old.awaitClosed();
        assertContains("there is no network", awaitState(DeviceState.Kind.WAITING));
        platform.listener.onNetworkChanged(true);
        MockNode.Peer next = acceptTunnel().welcome().confirm();
        assertEquals("t1", next.attach.text(9));
        gate.release();
        assertEquals("wake locks: 1", next.expect(MockNode.RESULT).text(4));
        until(() -> platform.wakeLocks.get() == 0);

        next.call(2, "wait");
        until(gate::hasQueuedThreads);
        device.stop();
        next.socket.close();
        device.awaitStopped();
        assertEquals(0, platform.wakeLocks.get());
        assertNull(platform.listener);
    }

    @Test
    public void internalErrorRestartsTheDeviceAsNewInstance() throws Exception {
        builder.platform(platform).action("wait", call -> {
            gate.acquireUninterruptibly();
            return Reply.text("abandoned");
        });
        MockNode.Peer old = attach();
        old.call(1, "wait");
        until(gate::hasQueuedThreads);
        platform.isOutOfMemory.set(true);
        old.call(2, "echo");
        old.awaitClosed();
        assertContains("OutOfMemoryError", awaitState(DeviceState.Kind.WAITING));
        MockNode.Peer next = node.accept().welcome().confirm();
        assertNotEquals(old.attach.number(3), next.attach.number(3));
        until(() -> platform.wakeLocks.get() == 0);
        gate.release();
        assertEchoes(next);
    }

    @Test
    public void loopbackServersNeedNoNetwork() throws Exception {
        builder.platform(platform);
        attach();
        assertNull(platform.listener);
    }

    private MockNode.Peer acceptTunnel() throws IOException {
        MockNode.Peer peer = node.accept().readRequest();
        assertEquals("CONNECT node.invalid:7401 HTTP/1.1", peer.requestLine);
        peer.write("HTTP/1.0 200 Connection established\r\n\r\n");
        return peer;
    }

    private void useMockNodeAsProxy() {
        Proxy proxy = new Proxy(Proxy.Type.HTTP, InetSocketAddress.createUnresolved("127.0.0.1", node.port()));
        ProxySelector.setDefault(new ProxySelector() {
            @Override
            public List<Proxy> select(URI uri) {
                return Collections.singletonList(proxy);
            }

            @Override
            public void connectFailed(URI uri, SocketAddress address, IOException cause) {
            }
        });
    }

    static final class FakePlatform implements Platform, CleartextPolicy {
        volatile boolean permitsCleartext = true;
        final AtomicLong slept = new AtomicLong(Long.MIN_VALUE);
        final AtomicInteger wakeLocks = new AtomicInteger();
        final AtomicBoolean isOutOfMemory = new AtomicBoolean();
        volatile NetworkListener listener;

        @Override
        public long nanoTime() {
            if (isOutOfMemory.getAndSet(false)) {
                throw new OutOfMemoryError();
            }
            return System.nanoTime() + slept.get();
        }

        @Override
        public boolean permitsCleartext(String host) {
            return permitsCleartext;
        }

        @Override
        public void acquireWakeLock() {
            wakeLocks.incrementAndGet();
        }

        @Override
        public void releaseWakeLock() {
            wakeLocks.decrementAndGet();
        }

        @Override
        public Closeable watchNetwork(NetworkListener networkListener) {
            listener = networkListener;
            return () -> listener = null;
        }
    }
}
