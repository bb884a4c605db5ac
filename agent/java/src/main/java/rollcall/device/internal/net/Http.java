package rollcall.device.internal.net;

import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.text.ParseException;
import java.text.SimpleDateFormat;
import java.util.Date;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.TimeZone;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A minimal HTTP/1.1 client for the WebSocket handshake, proxies, enrolment and calls. It reads a
 * handshake without a buffer, so that the bytes after the response stay in the socket.
 */
public final class Http {
    private static final int MAX_HEAD_BYTES = 32 * 1024;
    private static final int MAX_BODY_BYTES = 64 * 1024;
    private static final int MAX_REPLY_BYTES = 64 * 1024 * 1024;
    /** A node waits up to 10 s for a commit. */
    private static final int RESPONSE_TIMEOUT_MILLIS = 15_000;
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.[01] ([0-9]{3})( .*)?");

    private Http() {
    }

    /** Sends JSON on a new connection, and returns the response with its body. */
    public static Response post(Connector connector, String path, String json) throws IOException {
        Socket socket = connector.open();
        try {
            socket.setSoTimeout(RESPONSE_TIMEOUT_MILLIS);
            String headers = "Content-Type: application/json\r\nConnection: close\r\nContent-Length: "
                    + json.getBytes(StandardCharsets.UTF_8).length + "\r\n";
            Address address = connector.address;
            Response response = exchange(socket, "POST " + address.prefix + path, address, headers, json);
            response.body =
                    new String(readBody(socket.getInputStream(), response, MAX_BODY_BYTES), StandardCharsets.UTF_8);
            return response;
        } finally {
            connector.release(socket);
        }
    }

    /** Sends a call on an open socket, and returns the response with its {@code payload}. */
    public static Response call(Socket socket, Address address, String target, String headers, byte[] payload)
            throws IOException {
        String head = "POST " + address.prefix + target + " HTTP/1.1\r\nHost: " + address.authority()
                + "\r\nConnection: close\r\nContent-Length: " + payload.length + "\r\n" + headers + "\r\n";
        IOException unsent = null;
        try {
            socket.getOutputStream().write(head.getBytes(StandardCharsets.UTF_8));
            socket.getOutputStream().write(payload);
            socket.getOutputStream().flush();
        } catch (IOException e) {
            // A node that refuses a large call responds without reading all of it.
            unsent = e;
        }
        try {
            InputStream in = new BufferedInputStream(socket.getInputStream());
            Response response = readHead(in);
            response.payload = readBody(in, response, MAX_REPLY_BYTES);
            return response;
        } catch (IOException e) {
            throw unsent != null ? unsent : e;
        }
    }

    /** Asks a proxy to connect the socket to {@code address}. */
    static void tunnel(Socket socket, Address address) throws IOException {
        int status = exchange(socket, "CONNECT " + address.authority(), address, "", "").status;
        if (status / 100 != 2) {
            throw new IOException("it responded to CONNECT with HTTP " + status);
        }
    }

    /** Sends a request, and reads the response up to its body. */
    static Response exchange(Socket socket, String request, Address address, String headers, String body)
            throws IOException {
        String text = request + " HTTP/1.1\r\nHost: " + address.authority() + "\r\n" + headers + "\r\n" + body;
        socket.getOutputStream().write(text.getBytes(StandardCharsets.UTF_8));
        socket.getOutputStream().flush();
        return readHead(socket.getInputStream());
    }

    private static Response readHead(InputStream in) throws IOException {
        String notHttp = "the response is not HTTP/1.1; check the port, and whether it needs wss:// or ws://";
        if (in.read() != 'H') {
            throw new ProtocolException("the connection was closed, or " + notHttp);
        }
        Matcher statusLine = STATUS_LINE.matcher("H" + readLine(in, MAX_HEAD_BYTES));
        if (!statusLine.matches()) {
            throw new ProtocolException(notHttp);
        }
        Response response = new Response(Integer.parseInt(statusLine.group(1)));
        int budget = MAX_HEAD_BYTES;
        for (String line = readLine(in, budget); !line.isEmpty(); line = readLine(in, budget)) {
            budget -= line.length();
            String[] parts = line.split(":", 2);
            response.headers.put(parts[0].toLowerCase(Locale.ROOT), parts.length == 2 ? parts[1].trim() : "");
        }
        return response;
    }

    private static byte[] readBody(InputStream in, Response response, int limit) throws IOException {
        ByteArrayOutputStream body = new ByteArrayOutputStream();
        try {
            if (response.header("transfer-encoding").equalsIgnoreCase("chunked")) {
                for (int size = readChunkSize(in); size > 0; size = readChunkSize(in)) {
                    copy(in, body, size, limit);
                    readLine(in, 2);
                }
            } else {
                String length = response.header("content-length");
                copy(in, body, length.isEmpty() ? Integer.MAX_VALUE : Integer.parseInt(length), limit);
            }
        } catch (NumberFormatException e) {
            throw new ProtocolException("the HTTP response has an invalid length");
        }
        return body.toByteArray();
    }

    private static int readChunkSize(InputStream in) throws IOException {
        return Integer.parseInt(readLine(in, MAX_HEAD_BYTES).split(";", 2)[0].trim(), 16);
    }

    /** Copies {@code count} bytes, or the rest of the stream if that is {@code Integer.MAX_VALUE}. */
    private static void copy(InputStream in, ByteArrayOutputStream body, int count, int limit) throws IOException {
        byte[] buffer = new byte[8 * 1024];
        for (int left = count; left > 0;) {
            int read = in.read(buffer, 0, Math.min(left, buffer.length));
            if (read < 0 && count == Integer.MAX_VALUE) {
                return;
            }
            if (read < 0) {
                throw new EOFException("the connection was closed during the HTTP response");
            }
            if (body.size() + read > limit) {
                throw new ProtocolException("the HTTP response exceeds " + limit + " bytes");
            }
            body.write(buffer, 0, read);
            left -= read;
        }
    }

    private static String readLine(InputStream in, int limit) throws IOException {
        StringBuilder line = new StringBuilder();
        for (int next = in.read(); next != '\n'; next = in.read()) {
            if (next < 0) {
                throw new EOFException("the connection was closed during the HTTP response");
            }
            if (line.length() >= limit) {
                throw new ProtocolException("the HTTP response's headers exceed " + MAX_HEAD_BYTES + " bytes");
            }
            line.append((char) next);
        }
        int length = line.length();
        return length > 0 && line.charAt(length - 1) == '\r' ? line.substring(0, length - 1) : line.toString();
    }

    /** An HTTP response. */
    public static final class Response {
        public final int status;
        public String body = "";
        public byte[] payload = {};
        private final Map<String, String> headers = new HashMap<>();

        Response(int status) {
            this.status = status;
        }

        /** Returns the header with the lower-case {@code name}, or an empty string. */
        public String header(String name) {
            return headers.containsKey(name) ? headers.get(name) : "";
        }

        /** Returns the {@code Date} header, or null if it is missing or malformed. */
        public Date date() {
            SimpleDateFormat format = new SimpleDateFormat("EEE, dd MMM yyyy HH:mm:ss 'GMT'", Locale.US);
            format.setTimeZone(TimeZone.getTimeZone("GMT"));
            try {
                return format.parse(header("date"));
            } catch (ParseException e) {
                return null;
            }
        }
    }
}
