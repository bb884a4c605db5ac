import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * Calls a device through Rollcall's HTTP API and prints the reply. It shows TLS, tokens, timeouts,
 * outcomes and safe retries, and needs only Java 17. See docs/calling/java.md.
 *
 * <pre>
 * java [-Dca=FILE] [-DtokenFile=FILE] [-Dtimeout=SECONDS] [-Didempotent=true] \
 *     Calling.java URL[,URL...] GROUP ACTION PAYLOAD
 * </pre>
 */
public final class Calling {
    private static final int MAX_ATTEMPTS = 4;
    private static final long INITIAL_BACKOFF_MILLIS = 50;
    /** Includes the TLS handshake, which takes several seconds on a poor mobile network. */
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(10);
    /** Extra time to receive the node's DEADLINE error, which is more precise than a local timeout. */
    private static final long TIMEOUT_MARGIN_MILLIS = 1000;
    /** Extracts a JSON field without a dependency. In a real service, use a JSON library. */
    private static final Pattern REASON = Pattern.compile("\"reason\":\"(\\w+)\"");

    /** Whether the device's handler ran. */
    public enum Outcome { NOT_EXECUTED, UNKNOWN, EXECUTED }

    /** An idempotent call is safe to run more than once. The timeout covers all attempts. */
    public record Call(String group, String action, byte[] payload, Duration timeout, boolean idempotent) {}

    public record Reply(String deviceId, byte[] payload) {}

    /** A failed call. */
    public static final class CallException extends Exception {
        private static final long serialVersionUID = 1;

        public final Outcome outcome;
        /** Empty if the error did not come from a node. */
        public final String reason;
        /** The least time to wait before another attempt, or null if retrying would not help. */
        private final Duration retryAfter;

        private CallException(Outcome outcome, String reason, Duration retryAfter, String detail) {
            super("outcome=" + outcome + " reason=" + reason + ": " + detail);
            this.outcome = outcome;
            this.reason = reason;
            this.retryAfter = retryAfter;
        }
    }

    private final List<String> nodes;
    private final Path tokenFile;
    private final HttpClient http;
    private final AtomicInteger nextNode = new AtomicInteger();

    /** Creates a client that threads can share. {@code tokenFile} is null for {@code rollcall dev}. */
    public Calling(List<String> nodes, SSLContext tls, Path tokenFile) {
        this.nodes = List.copyOf(nodes);
        this.tokenFile = tokenFile;
        this.http = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .connectTimeout(CONNECT_TIMEOUT)
                .sslContext(tls)
                .build();
    }

    /**
     * Calls a device, and retries on the next node where that is safe.
     *
     * @throws IOException if the token file cannot be read; nothing was sent
     */
    public Reply invoke(Call call) throws CallException, IOException, InterruptedException {
        // Read for each call to pick up renewals.
        String token = tokenFile == null ? null : Files.readString(tokenFile).strip();
        // All attempts share the ID, so that a device recognizes a repeated idempotent call.
        String requestId = UUID.randomUUID().toString();
        long deadline = System.nanoTime() + call.timeout().toNanos();
        int firstNode = nextNode.getAndIncrement();
        CallException uncertain = null;
        for (int attempt = 0; ; attempt++) {
            String node = nodes.get(Math.floorMod(firstNode + attempt, nodes.size()));
            long millis = Math.max(1, millisUntil(deadline));
            try {
                return send(request(node, call, requestId, token, millis), millis);
            } catch (CallException failure) {
                if (failure.outcome == Outcome.UNKNOWN) {
                    uncertain = failure;
                }
                boolean isSafe = failure.outcome == Outcome.NOT_EXECUTED
                        || failure.outcome == Outcome.UNKNOWN && call.idempotent();
                if (isSafe && failure.retryAfter != null && attempt + 1 < MAX_ATTEMPTS) {
                    long backoff = INITIAL_BACKOFF_MILLIS << attempt;
                    long jittered = ThreadLocalRandom.current().nextLong(backoff, 2 * backoff);
                    long delay = failure.retryAfter.toMillis() + jittered;
                    if (delay < millisUntil(deadline)) {
                        System.err.println("retrying in " + delay + "ms after " + failure.getMessage());
                        Thread.sleep(delay);
                        continue;
                    }
                }
                // A refused retry does not prove that an earlier attempt never ran.
                throw failure.outcome == Outcome.NOT_EXECUTED && uncertain != null ? uncertain : failure;
            }
        }
    }

    private static HttpRequest request(String node, Call call, String requestId, String token, long millis) {
        String url = node + "/v1/groups/" + encode(call.group()) + "/actions/" + encode(call.action())
                + "?timeout=" + millis + "ms&idempotent=" + call.idempotent() + "&request_id=" + requestId;
        HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(url))
                .POST(HttpRequest.BodyPublishers.ofByteArray(call.payload()));
        if (token != null) {
            request.header("authorization", "Bearer " + token);
        }
        return request.build();
    }

    private Reply send(HttpRequest request, long millis) throws CallException, InterruptedException {
        // HttpRequest.timeout would not cover reading the body.
        Future<HttpResponse<byte[]>> pending = http.sendAsync(request, HttpResponse.BodyHandlers.ofByteArray());
        HttpResponse<byte[]> response;
        try {
            response = pending.get(millis + TIMEOUT_MARGIN_MILLIS, TimeUnit.MILLISECONDS);
        } catch (ExecutionException error) {
            Throwable cause = error.getCause();
            // After any other error, the node may have received the call.
            boolean isUnsent = cause instanceof ConnectException || cause instanceof HttpConnectTimeoutException;
            Outcome outcome = isUnsent ? Outcome.NOT_EXECUTED : Outcome.UNKNOWN;
            throw new CallException(outcome, "", Duration.ZERO, cause.toString());
        } catch (TimeoutException error) {
            throw new CallException(Outcome.UNKNOWN, "", null, "the node did not respond in time");
        } finally {
            pending.cancel(true);
        }
        if (response.statusCode() != 200) {
            throw failure(response);
        }
        return new Reply(response.headers().firstValue("rollcall-device-id").orElse(""), response.body());
    }

    private static CallException failure(HttpResponse<byte[]> response) {
        int status = response.statusCode();
        String body = new String(response.body(), UTF_8);
        Matcher matcher = REASON.matcher(body);
        String reason = matcher.find() ? matcher.group(1) : "";
        // A response without an outcome comes from a proxy, so the call may have run.
        Outcome outcome = switch (response.headers().firstValue("rollcall-outcome").orElse("")) {
            case "NOT_EXECUTED" -> Outcome.NOT_EXECUTED;
            case "EXECUTED" -> Outcome.EXECUTED;
            default -> Outcome.UNKNOWN;
        };
        boolean isTransient = status == 429 || status >= 502 || status == 424 && !reason.equals("DEADLINE");
        long seconds = response.headers().firstValue("retry-after")
                .filter(value -> value.matches("\\d{1,6}")).map(Long::parseLong).orElse(0L);
        Duration retryAfter = isTransient ? Duration.ofSeconds(seconds) : null;
        return new CallException(outcome, reason, retryAfter, "HTTP " + status + " " + body);
    }

    private static long millisUntil(long deadline) {
        return Duration.ofNanos(deadline - System.nanoTime()).toMillis();
    }

    private static String encode(String pathSegment) {
        return URLEncoder.encode(pathSegment, UTF_8).replace("+", "%20");
    }

    /** Returns a TLS context that trusts only the CAs in a PEM file. */
    public static SSLContext trusting(Path caFile) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (InputStream pem = Files.newInputStream(caFile)) {
            for (Certificate ca : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
                store.setCertificateEntry("ca-" + store.size(), ca);
            }
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    public static void main(String[] args) throws IOException, GeneralSecurityException, InterruptedException {
        if (args.length != 4) {
            System.err.println("usage: java Calling.java URL[,URL...] GROUP ACTION PAYLOAD");
            System.exit(2);
        }
        String ca = System.getProperty("ca");
        String tokenFile = System.getProperty("tokenFile");
        Calling client = new Calling(
                List.of(args[0].split(",")),
                ca == null ? SSLContext.getDefault() : trusting(Path.of(ca)),
                tokenFile == null ? null : Path.of(tokenFile));
        Duration timeout = Duration.ofSeconds(Long.getLong("timeout", 30));
        Call call = new Call(args[1], args[2], args[3].getBytes(UTF_8), timeout, Boolean.getBoolean("idempotent"));
        try {
            Reply reply = client.invoke(call);
            System.out.println(reply.deviceId() + ": " + new String(reply.payload(), UTF_8));
        } catch (CallException failure) {
            System.err.println(failure.getMessage());
            System.exit(1);
        }
    }
}
