package rollcall.device;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNotNull;

import java.io.BufferedInputStream;
import java.io.Closeable;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import rollcall.device.internal.net.WebSocket;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.ProtoReader;
import rollcall.device.internal.wire.ProtoWriter;

/** A loopback server whose connections a test drives frame by frame. */
final class MockNode implements Closeable {
    // The field numbers of the frames in AttachRequest.
    static final int HELLO = 2;
    static final int ATTACH = 3;
    static final int UPDATE = 4;
    static final int DETACH = 5;
    static final int RESULT = 6;
    static final int CANCELLED = 9;
    static final int REFUSED = 10;
    static final int PONG = 11;
    static final int EVENT = 12;
    static final int CREDENTIALS = 13;
    static final int STREAMS = 15;
    static final int ACK_REQUEST = 16;
    static final int STOPPING = 17;

    static final int MAX_PAYLOAD = 60_000;
    private static final int TIMEOUT_MILLIS = 30_000;

    private final ServerSocket server = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
    private final List<Socket> accepted = new ArrayList<>();

    MockNode() throws IOException {
        server.setSoTimeout(TIMEOUT_MILLIS);
    }

    int port() {
        return server.getLocalPort();
    }

    String url() {
        return "ws://127.0.0.1:" + port();
    }

    Peer accept() throws IOException {
        Socket socket = server.accept();
        accepted.add(socket);
        socket.setSoTimeout(TIMEOUT_MILLIS);
        socket.setTcpNoDelay(true);
        return new Peer(socket);
    }

    @Override
    public void close() throws IOException {
        server.close();
        for (Socket socket : accepted) {
            socket.close();
        }
    }

    /** The fields of a protobuf message. */
    static final class Fields {
        private final byte[] encoded;

        Fields(byte[] encoded) {
            this.encoded = encoded;
        }

        long number(int field) throws IOException {
            ProtoReader reader = find(field);
            return reader == null ? 0 : reader.number();
        }

        byte[] bytes(int field) throws IOException {
            ProtoReader reader = find(field);
            return reader == null ? new byte[0] : reader.bytes();
        }

        String text(int field) throws IOException {
            return new String(bytes(field), StandardCharsets.UTF_8);
        }

        Fields message(int field) throws IOException {
            return new Fields(bytes(field));
        }

        private ProtoReader find(int field) throws IOException {
            for (ProtoReader reader = new ProtoReader(encoded, 0, encoded.length); reader.next();) {
                if (reader.field() == field) {
                    return reader;
                }
            }
            return null;
        }
    }

    /** The node's end of one connection. */
    static final class Peer {
        final Socket socket;
        final DataInputStream in;
        String requestLine;
        String body;
        Fields hello;
        Fields attach;
        private final Map<String, String> headers = new HashMap<>();

        Peer(Socket socket) throws IOException {
            this.socket = socket;
            this.in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        }

        Peer readRequest() throws IOException {
            requestLine = readLine();
            for (String line = readLine(); !line.isEmpty(); line = readLine()) {
                headers.put(line.split(":")[0], line.split(":", 2)[1].trim());
            }
            byte[] content = new byte[Integer.parseInt(headers.getOrDefault("Content-Length", "0"))];
            in.readFully(content);
            body = new String(content, StandardCharsets.UTF_8);
            return this;
        }

        String token() {
            return headers.get("Authorization").substring("Bearer ".length());
        }

        void respond(int status, String moreHeaders, String content) throws IOException {
            write("HTTP/1.1 " + status + " X\r\n" + moreHeaders + "\r\n" + content);
            socket.close();
        }

        void write(String text) throws IOException {
            socket.getOutputStream().write(text.getBytes(StandardCharsets.UTF_8));
        }

        Peer upgrade(String moreHeaders) throws Exception {
            readRequest();
            assertEquals("GET /v1/attach HTTP/1.1", requestLine);
            String key = headers.get("Sec-WebSocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
            byte[] accept = MessageDigest.getInstance("SHA-1").digest(key.getBytes(StandardCharsets.UTF_8));
            write("HTTP/1.1 101 X\r\nSec-WebSocket-Accept: " + Base64.getEncoder().encodeToString(accept) + "\r\n"
                    + moreHeaders + "\r\n");
            return this;
        }

        /** Performs the handshakes up to the device's {@code Attach}. */
        Peer welcome() throws Exception {
            upgrade("");
            hello = expect(HELLO);
            send(2, out -> {
                out.string(2, "n1");
                out.duration(4, TimeUnit.MINUTES.toNanos(1));
                out.number(5, MAX_PAYLOAD);
            });
            send(15, out -> out.number(1, Integer.MAX_VALUE)); // Window
            attach = expect(ATTACH);
            return this;
        }

        Peer confirm() throws IOException {
            send(3, out -> {
                out.string(1, "k");
                out.number(2, 1);
                out.string(3, "resume");
                out.flag(5, true);
            });
            return sync();
        }

        /** Returns once the device has processed all earlier frames. */
        Peer sync() throws IOException {
            send(9, out -> out.number(1, 7));
            assertEquals(7, expect(PONG).number(1));
            return this;
        }

        void goAway(CloseCode code) throws IOException {
            send(12, out -> {
                out.number(1, code.ordinal());
                out.duration(2, 1);
            });
        }

        void call(int tag, String action) throws IOException {
            call(tag, action, out -> out.string(7, "ping"));
        }

        void call(int tag, String action, Consumer<ProtoWriter> more) throws IOException {
            send(5, out -> {
                out.number(1, tag);
                out.string(2, "t" + tag);
                out.number(3, 1);
                out.string(4, action);
                more.accept(out);
            });
        }

        void send(int field, Consumer<ProtoWriter> content) throws IOException {
            ProtoWriter out = new ProtoWriter();
            out.number(1, 1);
            int start = out.begin(field);
            content.accept(out);
            out.end(start);
            ByteBuffer frame = ByteBuffer.allocate(4 + out.size()).put((byte) 0x82).put((byte) 126);
            socket.getOutputStream().write(frame.putShort((short) out.size()).put(out.buffer(), 0, out.size()).array());
        }

        /** Expects an {@code AckRequest}, and responds to it. */
        void acknowledge() throws IOException {
            expect(ACK_REQUEST);
            send(16, out -> out.number(1, 0));
        }

        /**
         * Returns the next frame, after responding to any unexpected {@code AckRequest}. Skips {@code Stopping},
         * which another thread sends, so that it can precede or follow a handler's frames.
         */
        Fields expect(int field) throws IOException {
            Fields frame = new Fields(readFrame(WebSocket.BINARY));
            if (field != ACK_REQUEST && frame.find(ACK_REQUEST) != null) {
                send(16, out -> out.number(1, 0));
                return expect(field);
            }
            if (frame.find(STOPPING) != null) {
                return expect(field);
            }
            assertNotNull("expected frame " + field + ", got " + Arrays.toString(frame.encoded), frame.find(field));
            return frame.message(field);
        }

        byte[] readFrame(int opcode) throws IOException {
            assertEquals(0x80 | opcode, in.readUnsignedByte());
            int length = in.readUnsignedByte() - 0x80;
            byte[] payload = new byte[length == 127 ? (int) in.readLong() : length == 126 ? in.readChar() : length];
            byte[] mask = new byte[4];
            in.readFully(mask);
            in.readFully(payload);
            for (int i = 0; i < payload.length; i++) {
                payload[i] ^= mask[i % 4];
            }
            return payload;
        }

        /** Returns once the device has closed its socket. */
        void awaitClosed() throws IOException {
            try {
                while (in.read() >= 0) {
                    in.skip(in.available());
                }
            } catch (SocketException ignored) {
                // A reset also proves that the socket was closed.
            }
        }

        private String readLine() throws IOException {
            StringBuilder line = new StringBuilder();
            for (int next = in.readUnsignedByte(); next != '\n'; next = in.readUnsignedByte()) {
                line.append((char) next);
            }
            return line.toString().trim();
        }
    }
}
