package rollcall.device.internal.net;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketAddress;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.util.Collections;
import java.util.List;
import javax.net.ssl.SSLSocketFactory;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.Timeout;

/** Tests the timeouts for a server that accepts connections but never responds. */
public class ConnectorTest {
    private static final int TIMEOUT_MILLIS = 50;

    @Rule
    public final Timeout timeout = Timeout.seconds(30);

    private final ProxySelector systemProxies = ProxySelector.getDefault();
    private ServerSocket silent;

    @Before
    public void listen() throws IOException {
        silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
    }

    @After
    public void restore() throws IOException {
        ProxySelector.setDefault(systemProxies);
        silent.close();
    }

    @Test
    public void postTimesOutIfProxyDoesNotRespondToConnect() {
        Proxy proxy = new Proxy(Proxy.Type.HTTP, new InetSocketAddress("127.0.0.1", silent.getLocalPort()));
        ProxySelector.setDefault(new ProxySelector() {
            @Override
            public List<Proxy> select(URI uri) {
                return Collections.singletonList(proxy);
            }

            @Override
            public void connectFailed(URI uri, SocketAddress address, IOException cause) {
            }
        });
        IOException failure = assertThrows(IOException.class, () -> Http.post(connector("ws"), "/v1/enrol", "{}"));
        assertTrue(failure.toString(), failure.getMessage().startsWith("the proxy 127.0.0.1 failed"));
        assertEquals(SocketTimeoutException.class, failure.getCause().getClass());
    }

    @Test
    public void postTimesOutIfTlsHandshakeStalls() {
        IOException failure = assertThrows(IOException.class, () -> Http.post(connector("wss"), "/v1/enrol", "{}"));
        assertTrue(failure.toString(), failure.getMessage().contains("timed out"));
    }

    @Test
    public void openSocketHasNoReadTimeout() throws IOException {
        try (Socket socket = connector("ws").open()) {
            assertEquals(0, socket.getSoTimeout());
        }
    }

    private Connector connector(String scheme) {
        Address address = Address.parse(scheme + "://127.0.0.1:" + silent.getLocalPort());
        return new Connector(address, () -> (SSLSocketFactory) SSLSocketFactory.getDefault(), 0, TIMEOUT_MILLIS);
    }
}
