package rollcall.device.internal.net;

import java.io.IOException;
import java.net.ProtocolException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import rollcall.device.internal.util.Base64Codec;

/** The opening handshake and the opcodes of RFC 6455. */
public final class WebSocket {
    public static final int CONTINUATION = 0;
    public static final int BINARY = 2;
    public static final int CLOSE = 8;
    public static final int PING = 9;
    public static final int PONG = 10;
    public static final int SWITCHING_PROTOCOLS = 101;

    static final SecureRandom RANDOM = new SecureRandom();

    private static final String ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

    private WebSocket() {
    }

    /** Requests the upgrade, which has succeeded if the status is 101. {@code token} may be null. */
    public static Http.Response handshake(Socket socket, Address address, String agent, String token)
            throws IOException, NoSuchAlgorithmException {
        byte[] nonce = new byte[16];
        RANDOM.nextBytes(nonce);
        String key = Base64Codec.encode(nonce);
        String headers = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                + "Sec-WebSocket-Key: " + key + "\r\nSec-WebSocket-Protocol: rollcall.device.v1\r\n"
                + "User-Agent: " + agent + "\r\n"
                + (token == null ? "" : "Authorization: Bearer " + token + "\r\n");
        Http.Response response =
                Http.exchange(socket, "GET " + address.prefix + Address.ATTACH_PATH, address, headers, "");
        byte[] accept =
                MessageDigest.getInstance("SHA-1").digest((key + ACCEPT_SUFFIX).getBytes(StandardCharsets.UTF_8));
        if (response.status == SWITCHING_PROTOCOLS
                && !response.header("sec-websocket-accept").equals(Base64Codec.encode(accept))) {
            throw new ProtocolException("the WebSocket handshake has a wrong Sec-WebSocket-Accept header");
        }
        return response;
    }
}
