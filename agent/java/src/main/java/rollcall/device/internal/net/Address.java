package rollcall.device.internal.net;

import java.net.IDN;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The parsed URL of a node's device port. {@code java.net.URI} rejects host names with underscores. */
public final class Address {
    static final String ATTACH_PATH = "/v1/attach";

    private static final Pattern URL = Pattern.compile(
            "(wss?|https?)://(?:\\[([0-9a-f.]*:[0-9a-f:.]*)\\]|([^\\s/?#@:,\\[\\]]+))(?::([0-9]{1,5}))?"
                    + "(/[a-z0-9/._~%+=-]*)?",
            Pattern.CASE_INSENSITIVE);
    private static final Pattern HOST = Pattern.compile("[a-z0-9_:.-]+");
    private static final Pattern IPV4 = Pattern.compile("[0-9]{1,3}(\\.[0-9]{1,3}){3}");

    public final boolean usesTls;
    /** In lower-case ASCII, and without brackets. */
    public final String host;
    final int port;
    /** The path under which a reverse proxy serves the node, or an empty string. */
    final String prefix;

    private Address(boolean usesTls, String host, int port, String prefix) {
        this.usesTls = usesTls;
        this.host = host;
        this.port = port;
        this.prefix = prefix;
    }

    /** Returns null if {@code url} is invalid. */
    public static Address parse(String url) {
        Matcher parts = URL.matcher(url);
        if (!parts.matches()) {
            return null;
        }
        boolean usesTls = parts.group(1).equalsIgnoreCase("wss") || parts.group(1).equalsIgnoreCase("https");
        String host;
        try {
            host = (parts.group(2) != null ? parts.group(2) : IDN.toASCII(parts.group(3))).toLowerCase(Locale.ROOT);
        } catch (IllegalArgumentException e) {
            return null;
        }
        int defaultPort = usesTls ? 443 : 80;
        int port = parts.group(4) == null ? defaultPort : Integer.parseInt(parts.group(4));
        String prefix = parts.group(5) == null ? "" : parts.group(5).replaceFirst("(" + ATTACH_PATH + ")?/*$", "");
        boolean isValid = HOST.matcher(host).matches() && port >= 1 && port <= 65_535;
        return isValid ? new Address(usesTls, host, port, prefix) : null;
    }

    /** Converts a node's {@code HOST:PORT} to a URL with the scheme of {@code like}. Returns null if it is invalid. */
    public static String advertised(String address, String like) {
        String authority = address.trim().replaceFirst("^[a-zA-Z]+://", "").replaceFirst("/$", "");
        String url = like.substring(0, like.indexOf("://")) + "://" + authority;
        return authority.matches("[^/]*:[0-9]+") && parse(url) != null ? url : null;
    }

    public boolean isLoopback() {
        return host.equals("localhost") || host.equals("::1") || isIpLiteral() && host.startsWith("127.");
    }

    boolean isIpLiteral() {
        return host.contains(":") || IPV4.matcher(host).matches();
    }

    /** Returns the host without the final dot of an absolute name, as certificates and SNI have it. */
    String tlsName() {
        return host.endsWith(".") ? host.substring(0, host.length() - 1) : host;
    }

    String authority() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
