package rollcall.device.internal.net;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.Socket;
import java.net.SocketAddress;
import java.net.URI;
import java.util.List;
import java.util.concurrent.Callable;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;

/** Opens sockets to one node, one at a time, in a way that another thread can abort. */
public final class Connector {
    private static final int CONNECT_TIMEOUT_MILLIS = 5_000;
    /** Includes the time that the proxy takes to reach the node. */
    private static final int SOCKS_TIMEOUT_MILLIS = CONNECT_TIMEOUT_MILLIS + 10_000;
    /** Leaves time for further addresses if the first one is unreachable, as IPv6 often is. */
    private static final int FALLBACK_TIMEOUT_MILLIS = 2_000;
    /** Limits each read of a proxy's response or a TLS handshake. A proxy may wait for a DNS timeout. */
    private static final int HANDSHAKE_TIMEOUT_MILLIS = 20_000;

    /** Receives the start of each step of {@link #open}. */
    public interface Steps {
        void begin(Step step);
    }

    /** A step of opening a connection. */
    public enum Step {
        /** By default, the resolver tries up to three servers twice, for 5 s each. */
        DNS("the DNS lookup", 30),
        /** Applies to each address. */
        TCP("the TCP connection", 10),
        /** A proxy may wait for a DNS timeout before it responds. */
        PROXY("the proxy's handshake", 20),
        TLS("the TLS handshake", 10),
        WEBSOCKET("the WebSocket handshake", 10);

        public final String description;
        public final int timeoutSeconds;

        Step(String description, int timeoutSeconds) {
            this.description = description;
            this.timeoutSeconds = timeoutSeconds;
        }
    }

    private static final Steps UNOBSERVED = new Steps() {
        @Override
        public void begin(Step step) {
        }
    };

    public final Address address;
    private final Callable<SSLSocketFactory> tls;
    private final int attempt;
    private final int handshakeTimeoutMillis;
    private Socket tcp;
    private boolean isAborted;

    /** {@code attempt} rotates the addresses of the host, so that unreachable ones cannot hide the others. */
    public Connector(Address address, Callable<SSLSocketFactory> tls, int attempt) {
        this(address, tls, attempt, HANDSHAKE_TIMEOUT_MILLIS);
    }

    Connector(Address address, Callable<SSLSocketFactory> tls, int attempt, int handshakeTimeoutMillis) {
        this.address = address;
        this.tls = tls;
        this.attempt = attempt;
        this.handshakeTimeoutMillis = handshakeTimeoutMillis;
    }

    /** Connects, through the system's proxy if there is one, and performs the TLS handshake. */
    public Socket open() throws IOException {
        return open(UNOBSERVED);
    }

    /** Like {@link #open()}. The caller can enforce the timeout of each step with {@link #abort}. */
    public Socket open(Steps steps) throws IOException {
        SSLSocketFactory factory;
        try {
            factory = address.usesTls ? tls.call() : null;
        } catch (Exception e) {
            throw new IOException("cannot load the TLS settings: " + e.getMessage(), e);
        }
        Socket socket = connect(steps);
        boolean isReady = false;
        try {
            socket.setTcpNoDelay(true);
            if (factory != null) {
                steps.begin(Step.TLS);
                socket = factory.createSocket(socket, address.tlsName(), address.port, true);
                Tls.handshake((SSLSocket) socket, address);
            }
            socket.setSoTimeout(0);
            isReady = true;
            return socket;
        } finally {
            if (!isReady) {
                release(socket);
            }
        }
    }

    /** Closes a socket that {@link #open} returned, without waiting for the peer. */
    public void release(Socket socket) {
        closeTcp();
        close(socket);
    }

    /**
     * Makes all current and later I/O fail. This closes the TCP socket, because closing a TLS socket
     * writes to the network, and blocks while another thread is stuck in a write.
     */
    public synchronized void abort() {
        isAborted = true;
        closeTcp();
    }

    private Socket connect(Steps steps) throws IOException {
        Proxy proxy = selectProxy();
        if (proxy.type() == Proxy.Type.DIRECT) {
            return connectDirectly(address.host, address.port, steps);
        }
        if (proxy.type() == Proxy.Type.SOCKS) {
            steps.begin(Step.PROXY);
            return connectTo(new Socket(proxy), InetSocketAddress.createUnresolved(address.host, address.port),
                    SOCKS_TIMEOUT_MILLIS);
        }
        InetSocketAddress proxyAddress = (InetSocketAddress) proxy.address();
        try {
            Socket socket = connectDirectly(proxyAddress.getHostString(), proxyAddress.getPort(), steps);
            steps.begin(Step.PROXY);
            Http.tunnel(socket, address);
            return socket;
        } catch (IOException e) {
            closeTcp();
            throw new IOException("the proxy " + proxyAddress.getHostString() + " failed: " + e.getMessage(), e);
        }
    }

    private Proxy selectProxy() {
        ProxySelector selector = ProxySelector.getDefault();
        URI uri = URI.create((address.usesTls ? "https://" : "http://") + address.authority());
        if (selector == null || uri.getHost() == null) {
            return Proxy.NO_PROXY;
        }
        List<Proxy> proxies = selector.select(uri);
        return proxies.isEmpty() ? Proxy.NO_PROXY : proxies.get(0);
    }

    private Socket connectDirectly(String host, int port, Steps steps) throws IOException {
        steps.begin(Step.DNS);
        InetAddress[] candidates = InetAddress.getAllByName(host);
        int timeout = candidates.length == 1 ? CONNECT_TIMEOUT_MILLIS : FALLBACK_TIMEOUT_MILLIS;
        IOException failure = null;
        for (int i = 0; i < candidates.length; i++) {
            InetAddress candidate = candidates[(attempt % candidates.length + i) % candidates.length];
            steps.begin(Step.TCP);
            try {
                return connectTo(new Socket(Proxy.NO_PROXY), new InetSocketAddress(candidate, port), timeout);
            } catch (IOException e) {
                failure = e;
            }
        }
        throw failure;
    }

    private Socket connectTo(Socket socket, SocketAddress target, int timeoutMillis) throws IOException {
        synchronized (this) {
            tcp = socket;
            if (isAborted) {
                closeTcp();
            }
        }
        try {
            socket.connect(target, timeoutMillis);
            socket.setSoTimeout(handshakeTimeoutMillis);
            return socket;
        } catch (IOException e) {
            close(socket);
            throw e;
        }
    }

    private synchronized void closeTcp() {
        if (tcp != null) {
            close(tcp);
        }
    }

    private static void close(Socket socket) {
        try {
            socket.close();
        } catch (IOException | RuntimeException ignored) {
            // The socket is unusable either way.
        }
    }
}
