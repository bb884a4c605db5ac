package rollcall.device;

import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLSocketFactory;
import rollcall.device.internal.net.Address;
import rollcall.device.internal.net.TlsFiles;
import rollcall.device.internal.util.TextFiles;
import rollcall.device.internal.wire.Profile;
import rollcall.device.internal.wire.ToNode;

/**
 * A device that serves actions to the callers of a Rollcall cluster.
 *
 * <pre>{@code
 * Device device = Device.builder("phone-1").group("phones")
 *     .action("greet", call -> Reply.text("Hello, " + call.text()))
 *     .connect("wss://rollcall.example.com:7401");
 * }</pre>
 *
 * <p>A device connects in the background, reconnects until it is stopped, and keeps the JVM alive
 * for that time. All methods are thread-safe, and none uses the network on the calling thread. Only
 * {@link #close}, {@link ServiceCall#send} and the {@code await} methods block.
 *
 * <p>Throughout this package, a null argument throws {@code NullPointerException}, and any other
 * invalid one throws {@code IllegalArgumentException}.
 */
public final class Device implements Closeable {
    static final String AGENT = "rollcall-java/0.4.0";

    /** The key with which selectors match {@link #AGENT}. */
    private static final String AGENT_LABEL = "rollcall.agent";
    private static final int EVENT_BYTES = 64 * 1024;
    private static final int EVENT_TYPE_BYTES = 512;

    private final Worker worker;

    private Device(Worker worker) {
        this.worker = worker;
    }

    /** Starts to describe a device. Its ID has 1 to 128 bytes, and is unique in its namespace. */
    public static Builder builder(String deviceId) {
        return new Builder(deviceId);
    }

    /** Returns the current state of the connection. */
    public DeviceState state() {
        return worker.state();
    }

    /** Waits for a session. Returns false if the time runs out or the device has stopped. */
    public boolean awaitAttached(long timeout, TimeUnit unit) throws InterruptedException {
        return worker.awaitAttached(Arguments.nanos("timeout", timeout, unit));
    }

    /** Adds an action. Callers get {@code ACTION_UNKNOWN} until the cluster has stored the change. */
    public void addAction(String name, Handler handler) {
        addAction(name, "", handler);
    }

    /** Adds an action with a {@linkplain Builder#action(String, String, Handler) description}. */
    public void addAction(String name, String description, Handler handler) {
        worker.addAction(name, description, handler);
    }

    /**
     * Adds or changes one of up to 32 labels. The cluster receives it in the background, or when the
     * device next attaches. A stopping device no longer sends changes.
     *
     * @param key 1 to 128 bytes; {@code rollcall.agent} is reserved
     * @param value at most 128 bytes
     */
    public void setLabel(String key, String value) {
        Arguments.require(!AGENT_LABEL.equals(key),
                "the label \"" + AGENT_LABEL + "\" is reserved for the agent's version; use another key");
        worker.setLabel(key, value);
    }

    /** Removes a label if the device has it. The change is sent as for {@link #setLabel}. */
    public void removeLabel(String key) {
        worker.removeLabel(Arguments.name("a label's key", key));
    }

    /**
     * Publishes an event, which each subscriber receives once, or is told that it may have missed.
     *
     * @param topic 1 to 128 bytes, not beginning with {@code rollcall.}
     * @param payload at most 64 KiB, which are copied
     * @param contentType the media type, or an empty string
     * @return false if the event was dropped, because the device is not attached or its queue is full
     */
    public boolean emit(String topic, byte[] payload, String contentType) {
        Arguments.require(!Arguments.name("topic", topic).startsWith("rollcall."),
                "topics that begin with \"rollcall.\" are reserved");
        Arguments.require(Arguments.notNull("payload", payload).length <= EVENT_BYTES,
                "an event's payload must be at most " + EVENT_BYTES + " bytes, but has " + payload.length);
        Arguments.require(Arguments.mediaType(contentType).length() <= EVENT_TYPE_BYTES,
                "an event's contentType must be at most " + EVENT_TYPE_BYTES + " bytes");
        return worker.emit(new ToNode.Event(topic, payload.clone(), contentType));
    }

    /** Like {@link #emit}, with the media type {@code text/plain} in UTF-8. */
    public boolean emitText(String topic, String text) {
        return emit(topic, Arguments.utf8("text", text), Reply.TEXT);
    }

    /** Like {@link #emit}, with the media type {@code application/json}. The string is not checked. */
    public boolean emitJson(String topic, String json) {
        return emit(topic, Arguments.utf8("json", json), Reply.JSON);
    }

    /** Starts to describe a call that this device makes to a service. The access rules must grant {@code call}. */
    public ServiceCall call(String group, String action) {
        return new ServiceCall(worker, group, action);
    }

    /**
     * Starts a graceful shutdown, and returns immediately. The device refuses new calls, lets
     * running handlers reply within the {@linkplain Builder#grace grace period}, and ends its session.
     */
    public void stop() {
        worker.stop();
    }

    /**
     * Waits until the device has stopped and its connections are closed.
     *
     * @return the final state, whose {@link DeviceState#code} is null after a requested stop
     */
    public DeviceState awaitStopped() throws InterruptedException {
        worker.awaitTermination();
        return state();
    }

    /**
     * Calls {@link #stop} and waits for the shutdown, until at most five seconds after the grace
     * period. It does not wait in a handler, listener or token supplier, or if the thread is
     * interrupted. On Android's main thread, use {@link #stop}.
     */
    @Override
    public void close() {
        stop();
        if (!worker.threads.isCurrentOwn()) {
            try {
                awaitStopped();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** The settings of a device. It needs at least one group and one action. Not thread-safe. */
    public static final class Builder {
        private static final int MAX_GROUPS = 16;
        private static final int MAX_CAPACITY = 65_536;

        final String deviceId;
        final Map<String, Handler> actions = new LinkedHashMap<>();
        final Map<String, String> descriptions = new LinkedHashMap<>();
        String namespace = "default";
        int capacity = 16;
        long heartbeat;
        /** Negative unless the application has set it. */
        long grace = -1;
        boolean compresses = true;
        Executor executor;
        StateListener listener;
        Platform platform = new JvmPlatform();
        TokenSupplier token;
        TokenSupplier enrolmentToken;
        DeviceKeyStore keyStore;

        private final Set<String> groups = new LinkedHashSet<>();
        private final Map<String, String> labels = new LinkedHashMap<>();
        private SSLSocketFactory socketFactory;
        private File caFile;
        private String caText;
        private File certificateFile;
        private File certificateKeyFile;

        Builder(String deviceId) {
            this.deviceId = Arguments.name("deviceId", deviceId);
        }

        /** Sets the namespace of the device and its groups. The default is {@code default}. */
        public Builder namespace(String name) {
            namespace = Arguments.name("namespace", name);
            return this;
        }

        /** Adds a group through which callers reach the device. A device has 1 to 16 groups. */
        public Builder group(String name) {
            Arguments.require(groups.contains(Arguments.name("group", name)) || groups.size() < MAX_GROUPS,
                    "a device can have at most " + MAX_GROUPS + " groups");
            groups.add(name);
            return this;
        }

        /** Sets one of up to 32 labels by which callers can select the device. */
        public Builder label(String key, String value) {
            Arguments.putLabel(labels, key, value);
            return this;
        }

        /** Adds one of up to 256 actions. The action {@code *} receives the calls that no other one matches. */
        public Builder action(String name, Handler handler) {
            return action(name, "", handler);
        }

        /**
         * Adds an action with a description, which the console and {@code rollcall devices get} show.
         *
         * @param description one line of at most 256 bytes; a device's descriptions may have 16 KiB in total
         */
        public Builder action(String name, String description, Handler handler) {
            Arguments.addAction(actions, descriptions, name, description, handler);
            return this;
        }

        /** Sets the number of concurrent calls and streams, each of which can use a thread. The default is 16. */
        public Builder capacity(int calls) {
            Arguments.require(calls >= 1 && calls <= MAX_CAPACITY,
                    "capacity must be between 1 and " + MAX_CAPACITY + ", but is " + calls);
            capacity = calls;
            return this;
        }

        /** Runs handlers and health calls on {@code handlerExecutor}, which the device does not shut down. */
        public Builder executor(Executor handlerExecutor) {
            executor = Arguments.notNull("executor", handlerExecutor);
            return this;
        }

        /** Requests a heartbeat interval. A long one saves battery. The node limits it to its configured range. */
        public Builder heartbeat(long interval, TimeUnit unit) {
            Arguments.require(interval > 0, "heartbeat must be positive, but is " + interval);
            heartbeat = Arguments.nanos("heartbeat", interval, unit);
            return this;
        }

        /**
         * Sets how long running handlers may continue after {@link Device#stop}. By default, each call
         * may run until its deadline, and streams for 10 seconds after the last call.
         */
        public Builder grace(long period, TimeUnit unit) {
            grace = Arguments.nanos("grace", period, unit);
            return this;
        }

        /** Sets whether text replies are compressed for callers that accept it. The default is true. */
        public Builder compression(boolean isEnabled) {
            compresses = isEnabled;
            return this;
        }

        /** Sets the listener for changes of the connection. */
        public Builder listener(StateListener stateListener) {
            listener = Arguments.notNull("listener", stateListener);
            return this;
        }

        /** Sets the platform. On Android, pass an {@link rollcall.device.android.AndroidPlatform}. */
        public Builder platform(Platform value) {
            platform = Arguments.notNull("platform", value);
            return this;
        }

        /** Authenticates with a fixed bearer token. */
        public Builder token(String value) {
            return token(constant(value));
        }

        /** Authenticates with a bearer token that is requested for each connection, and before it expires. */
        public Builder token(TokenSupplier supplier) {
            token = Arguments.notNull("supplier", supplier);
            return this;
        }

        /** Authenticates with a bearer token that is read for each connection, and before it expires. */
        public Builder tokenFile(final File file) {
            Arguments.notNull("file", file);
            return token(new TokenSupplier() {
                @Override
                public String get() throws IOException {
                    return TextFiles.read(file);
                }
            });
        }

        /** Authenticates with a device key in a {@link FileKeyStore}. */
        public Builder keyFile(File file) {
            return keyStore(new FileKeyStore(file));
        }

        /** Authenticates with a device key. If the store has none, an enrolment token is required. */
        public Builder keyStore(DeviceKeyStore store) {
            keyStore = Arguments.notNull("store", store);
            return this;
        }

        /** Sets the token with which the device registers its key. Requires a key file or key store. */
        public Builder enrolmentToken(String value) {
            return enrolmentToken(constant(value));
        }

        /** Like {@link #enrolmentToken(String)}. The supplier is only called when the device has to enrol. */
        public Builder enrolmentToken(TokenSupplier supplier) {
            enrolmentToken = Arguments.notNull("supplier", supplier);
            return this;
        }

        /** Trusts only the CAs in a PEM file, which is read now and again for each connection. */
        public Builder ca(File file) {
            try {
                TlsFiles.certificates(TextFiles.read(Arguments.notNull("file", file)));
            } catch (IOException | GeneralSecurityException e) {
                throw new IllegalArgumentException("cannot use " + file + " as the CA: " + e.getMessage(), e);
            }
            caFile = file;
            caText = null;
            return this;
        }

        /** Trusts only the CAs in a PEM stream, such as an Android resource. Reads and closes the stream. */
        public Builder ca(InputStream pem) {
            try (InputStream in = Arguments.notNull("pem", pem)) {
                String text = TextFiles.read(in);
                TlsFiles.certificates(text);
                caText = text;
            } catch (IOException | GeneralSecurityException e) {
                throw new IllegalArgumentException("cannot use the stream as the CA: " + e.getMessage(), e);
            }
            caFile = null;
            return this;
        }

        /**
         * Authenticates with a PEM certificate chain and its unencrypted PKCS #8 key. The files are
         * read now and again for each connection.
         */
        public Builder clientCertificate(File certificate, File key) {
            try {
                TlsFiles.keyManagers(TextFiles.read(Arguments.notNull("certificate", certificate)),
                        TextFiles.read(Arguments.notNull("key", key)));
            } catch (IOException | GeneralSecurityException e) {
                throw new IllegalArgumentException(
                        "cannot use " + certificate + " and " + key + " as a client certificate: " + e.getMessage(), e);
            }
            certificateFile = certificate;
            certificateKeyFile = key;
            return this;
        }

        /** Replaces {@link #ca} and {@link #clientCertificate}. The device still verifies the host name. */
        public Builder sslSocketFactory(SSLSocketFactory factory) {
            socketFactory = Arguments.notNull("factory", factory);
            return this;
        }

        /**
         * Starts the device, and returns without waiting for a connection.
         *
         * @param servers the device ports of one or more nodes, as {@code wss://HOST:PORT}, or as
         *     {@code ws://HOST:PORT} without TLS
         * @throws IllegalStateException if settings are missing, conflict, or would have no effect
         */
        public Device connect(String... servers) {
            Arguments.require(Arguments.notNull("servers", servers).length > 0, "at least one server is required");
            Set<String> urls = new LinkedHashSet<>();
            Set<Boolean> usesTls = new HashSet<>();
            for (String server : servers) {
                String url = Arguments.notNull("a server", server).trim();
                Address address = Address.parse(url);
                Arguments.require(address != null, "invalid server \"" + url.replaceAll("//.*@|\\?.*", "...")
                        + "\": expected wss://HOST:PORT or ws://HOST:PORT, one for each argument");
                urls.add(url);
                usesTls.add(address.usesTls);
            }
            Arguments.require(usesTls.size() == 1, "either all servers or none must use TLS");
            checkConsistency(usesTls.contains(true));
            Worker worker = new Worker(this, new ArrayList<>(urls));
            worker.start();
            return new Device(worker);
        }

        Profile profile() {
            return new Profile(new ArrayList<>(groups), new LinkedHashMap<>(labels), actions.keySet(), capacity);
        }

        Callable<SSLSocketFactory> tls() {
            final SSLSocketFactory custom = socketFactory;
            final TlsFiles files = new TlsFiles(caFile, caText, certificateFile, certificateKeyFile);
            return new Callable<SSLSocketFactory>() {
                @Override
                public SSLSocketFactory call() throws IOException, GeneralSecurityException {
                    return custom != null ? custom : files.factory();
                }
            };
        }

        private void checkConsistency(boolean usesTls) {
            boolean hasTlsFiles = caFile != null || caText != null || certificateFile != null;
            check(!groups.isEmpty(), "a device needs at least one group");
            check(!actions.isEmpty(), "a device needs at least one action");
            check(token == null || keyStore == null, "set either a token or a device key, not both");
            check(enrolmentToken == null || keyStore != null, "enrolmentToken requires keyFile or keyStore");
            check(socketFactory == null || !hasTlsFiles, "sslSocketFactory conflicts with ca and clientCertificate");
            check(usesTls || socketFactory == null && !hasTlsFiles, "TLS settings require servers with wss://");
        }

        private static void check(boolean condition, String message) {
            if (!condition) {
                throw new IllegalStateException(message);
            }
        }

        private static TokenSupplier constant(String value) {
            final String checked = Arguments.token(value);
            return new TokenSupplier() {
                @Override
                public String get() {
                    return checked;
                }
            };
        }
    }
}
