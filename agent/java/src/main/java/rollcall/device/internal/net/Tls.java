package rollcall.device.internal.net;

import java.io.IOException;
import java.net.Socket;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;

/** The client side of a TLS handshake, with SNI and host name verification. */
final class Tls {
    private static final List<String> PROTOCOLS = Arrays.asList("TLSv1.3", "TLSv1.2");

    private Tls() {
    }

    static void handshake(SSLSocket socket, Address address) throws IOException {
        List<String> protocols = new ArrayList<>(PROTOCOLS);
        protocols.retainAll(Arrays.asList(socket.getEnabledProtocols()));
        socket.setEnabledProtocols(protocols.toArray(new String[0]));
        if (!address.isIpLiteral() && !setServerName(socket, address.tlsName())) {
            setServerNameOnAndroid6(socket, address.tlsName());
        }
        // Unlike getSession, this reports why a handshake failed.
        socket.startHandshake();
        HostNames.verify(address, (X509Certificate) socket.getSession().getPeerCertificates()[0]);
    }

    /** Uses the API of Java 8 and Android 7. Returns false if that is missing or rejects the name. */
    private static boolean setServerName(SSLSocket socket, String host) {
        try {
            Object name = Class.forName("javax.net.ssl.SNIHostName").getConstructor(String.class).newInstance(host);
            SSLParameters parameters = socket.getSSLParameters();
            SSLParameters.class.getMethod("setServerNames", List.class)
                    .invoke(parameters, Collections.singletonList(name));
            socket.setSSLParameters(parameters);
            return true;
        } catch (ReflectiveOperationException e) {
            return false;
        }
    }

    /** Returns false unless the socket is one of Android's, which have a method for this. */
    static boolean setServerNameOnAndroid6(Socket socket, String host) {
        try {
            socket.getClass().getMethod("setHostname", String.class).invoke(socket, host);
            return true;
        } catch (ReflectiveOperationException e) {
            return false;
        }
    }
}
