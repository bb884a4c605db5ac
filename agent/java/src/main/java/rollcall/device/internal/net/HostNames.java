package rollcall.device.internal.net;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.regex.Pattern;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLPeerUnverifiedException;

/**
 * Checks a certificate against the host that was dialled, according to RFC 6125.
 *
 * <p>An {@code SSLSocket} does not do this by default, and Android 6 has no API to turn it on. The
 * default {@code HostnameVerifier} is no alternative: on the JVM it rejects everything, and an app
 * can replace it for the whole process. So every platform uses this check.
 */
final class HostNames {
    private static final int DNS_NAME = 2;
    private static final int IP_ADDRESS = 7;
    private static final Pattern ASCII_NAME = Pattern.compile("(\\*\\.)?[A-Za-z0-9_.-]+");

    private HostNames() {
    }

    static void verify(Address address, X509Certificate certificate) throws IOException {
        Collection<List<?>> entries;
        try {
            entries = certificate.getSubjectAlternativeNames();
        } catch (CertificateParsingException e) {
            throw new SSLException("the node's certificate has malformed subject alternative names", e);
        }
        List<String> names = new ArrayList<>();
        for (List<?> entry : entries == null ? Collections.<List<?>>emptyList() : entries) {
            if (entry.get(1) instanceof String) {
                if (matches(address, (Integer) entry.get(0), (String) entry.get(1))) {
                    return;
                }
                names.add((String) entry.get(1));
            }
        }
        throw new SSLPeerUnverifiedException(
                "the node's certificate is not valid for the host name " + address.host + ", only for " + names);
    }

    static boolean matches(Address address, int type, String name) throws UnknownHostException {
        if (address.isIpLiteral()) {
            // Both are literals, so this causes no DNS lookup. A name with a slash is a subnet.
            return type == IP_ADDRESS && !name.contains("/")
                    && InetAddress.getByName(name).equals(InetAddress.getByName(address.host));
        }
        // Case conversion maps some other characters to ASCII letters, so reject those first.
        if (type != DNS_NAME || !ASCII_NAME.matcher(name).matches()) {
            return false;
        }
        String pattern = name.toLowerCase(Locale.ROOT);
        String host = address.tlsName();
        if (!pattern.startsWith("*.")) {
            return pattern.equals(host);
        }
        // A wildcard stands for exactly one label, and needs at least two after it.
        int firstDot = host.indexOf('.');
        return firstDot > 0 && pattern.indexOf('.', 2) > 0 && host.substring(firstDot).equals(pattern.substring(1));
    }
}
