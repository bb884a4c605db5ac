package rollcall.device.internal.net;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.ByteArrayInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.junit.Test;

/** Tests addresses, host name verification and WebSocket framing. */
public class NetTest {
    @Test
    public void parsesAddresses() {
        assertEquals("[::1]:7401", Address.parse("WS://[::1]:7401/").authority());
        assertEquals("rollcall_node:443", Address.parse("wss://Rollcall_Node").authority());
        assertEquals("xn--bcher-kva.example:80", Address.parse("http://b\u00fccher.example").authority());
        assertEquals("/edge", Address.parse("wss://a/edge/v1/attach").prefix);
        assertFalse(Address.parse("ws://127.example.com").isLoopback());
        for (String url : "a:1 ws:// ws://a:0 ws://a:65536 ws://u:p@a ws://a,b ws://a/?t=1 ws://a..b".split(" ")) {
            assertNull(url, Address.parse(url));
        }
    }

    @Test
    public void advertisedAddressCannotTurnTlsOff() {
        assertEquals("wss://b:2", Address.advertised("ws://b:2", "wss://a:1"));
        assertNull(Address.advertised("b:2/path", "wss://a:1"));
        assertNull(Address.advertised("b\r\nX: y:2", "wss://a:1"));
    }

    @Test
    public void matchesHostNames() throws IOException {
        assertTrue(matches("node.example.com.", 2, "Node.Example.com"));
        assertTrue(matches("node.example.com", 2, "*.example.com"));
        assertTrue(matches("127.0.0.1", 7, "127.0.0.1"));
        assertTrue(matches("[::1]", 7, "0:0:0:0:0:0:0:1"));
        assertFalse(matches("a.node.example.com", 2, "*.example.com"));
        assertFalse(matches("example.com", 2, "*.example.com"));
        assertFalse(matches("example.com", 2, "*.com"));
        assertFalse(matches("node.example.com", 2, "n*.example.com"));
        assertFalse(matches("node.example.com", 6, "node.example.com"));
        assertFalse(matches("k.example.com", 2, "\u212a.example.com"));
        assertFalse(matches("127.0.0.1", 2, "127.0.0.1"));
        assertFalse(matches("127.0.0.1", 7, "127.0.0.2"));
    }

    @Test
    public void setsServerNameOnAndroid6Sockets() throws IOException {
        try (Android6Socket socket = new Android6Socket()) {
            assertTrue(Tls.setServerNameOnAndroid6(socket, "node.example.com"));
            assertEquals("node.example.com", socket.hostname);
        }
    }

    @Test
    public void reassemblesFragmentsAroundControlFrames() throws IOException {
        byte[] stream = {0x02, 1, 'a', (byte) 0x89, 1, 'p', (byte) 0x80, 126, 0, 2, 'b', 'c'};
        WebSocketReader reader = new WebSocketReader(new ByteArrayInputStream(stream) {
            @Override
            public int read(byte[] buffer, int offset, int length) {
                return super.read(buffer, offset, 1);
            }
        });
        List<String> messages = new ArrayList<>();
        for (int i = 0; i < stream.length; i++) {
            reader.fill();
            WebSocketReader.Message next = reader.poll();
            if (next != null) {
                messages.add(next.opcode + new String(next.buffer, next.offset, next.length, StandardCharsets.UTF_8));
            }
        }
        assertEquals(Arrays.asList("9p", "2abc"), messages);
        assertThrows(EOFException.class, reader::fill);
    }

    @Test
    public void rejectsInvalidWebSocketFramesBeforeBufferingThem() throws IOException {
        byte[][] frames = {{(byte) 0x81, 0}, {(byte) 0x80, 0}, {(byte) 0xc2, 0}, {(byte) 0x82, (byte) 0x80}, {0x09, 0},
            {(byte) 0x82, 127, 0, 0, 0, 1, 0, 0, 0, 0}, {(byte) 0x82, 127, -1, 0, 0, 0, 0, 0, 0, 0}};
        for (byte[] frame : frames) {
            WebSocketReader reader = new WebSocketReader(new ByteArrayInputStream(frame));
            reader.fill();
            assertThrows(Arrays.toString(frame), ProtocolException.class, reader::poll);
        }
    }

    private static boolean matches(String host, int type, String name) throws IOException {
        return HostNames.matches(Address.parse("wss://" + host), type, name);
    }

    /** Has the method that the TLS sockets of Android 6 use for SNI. */
    public static final class Android6Socket extends Socket {
        private String hostname;

        public void setHostname(String name) {
            hostname = name;
        }
    }
}
