package rollcall.device;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import rollcall.device.internal.net.Connector;
import rollcall.device.internal.net.Http;
import rollcall.device.internal.util.Base64Codec;
import rollcall.device.internal.util.Json;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;

/**
 * Registers a device's key with the cluster, and signs tokens with it.
 *
 * <p>The key is stored before the request is sent, and marked as enrolled after the response. A
 * crash or a lost response is therefore repaired by repeating the request with the same key.
 *
 * <p>If the cluster rejects the key, the device enrols again, which repairs a restore from a backup.
 * A key with a stored session is enrolled unchanged, so that it still matches every other backup. A
 * key without one is replaced, because a node cannot report that such a key was revoked.
 *
 * <p>A key that a node reports as revoked is marked in the store, and is never enrolled again. It
 * stops a running device, but a device that is starting may replace it.
 *
 * <p>The stored state names the enrolled public key, its device and one session. The session proves
 * that the cluster once accepted the key, so that a node can distinguish a revoked key from an unknown one.
 */
final class Enrolment {
    private static final long TOKEN_LIFE_SECONDS = 600;
    /** The clock error that nodes tolerate in a token. */
    private static final long CLOCK_SKEW_MILLIS = 30_000;
    private static final String REVOKED = "the device's key was revoked";

    private final DeviceKeyStore store;
    /** Null if the device can only use a key that is already enrolled. */
    private final TokenSupplier enrolmentToken;
    private final String namespace;
    private final String deviceId;
    /** {@code NAMESPACE/ID}. */
    private final String device;
    private final Clock clock;

    /** Guards the store and the next two fields. */
    private final ReentrantLock lock = new ReentrantLock();
    private DeviceKey key;
    /** Empty unless {@link #key} is enrolled. */
    private Map<String, String> state = Collections.emptyMap();

    private volatile boolean wasRejected;
    private volatile boolean wasRevoked;
    private volatile FromNode.Attached lastSession;
    /** A node's Unix time in milliseconds at zero on {@link #clock}, or null before the first response. */
    private volatile Long nodeTimeOrigin;
    /** The time origin that the latest token was based on. */
    private volatile long tokenTimeOrigin;
    /** Why the latest attempt to repair a rejected key failed, or null. */
    private volatile String repairFailure;

    Enrolment(Device.Builder settings, Clock clock) {
        this.store = settings.keyStore;
        this.enrolmentToken = settings.enrolmentToken;
        this.namespace = settings.namespace;
        this.deviceId = settings.deviceId;
        this.device = namespace + "/" + deviceId;
        this.clock = clock;
    }

    /** Returns a new token, after enrolling through {@code connector} if necessary and if that is not null. */
    String token(Connector connector) throws Exception {
        lock.lockInterruptibly();
        try {
            if (key == null) {
                load();
            }
            if (connector != null && enrolmentToken != null) {
                enrolIfNeeded(connector);
            }
            return key.sign("device:" + device, claims());
        } finally {
            lock.unlock();
        }
    }

    /** Takes the time from a node, because many devices have a wrong clock. */
    void setClock(Http.Response response) {
        Date date = response.date();
        if (date != null) {
            nodeTimeOrigin = date.getTime() - TimeUnit.NANOSECONDS.toMillis(clock.now());
        }
    }

    /** Records a node's rejection, and returns its {@code message} with the reason for a failed repair. */
    String keyRejected(String message) {
        // If the corrected clock explains the rejection, a repair would waste an enrolment token.
        Long origin = nodeTimeOrigin;
        wasRejected = origin == null || Math.abs(origin - tokenTimeOrigin) <= CLOCK_SKEW_MILLIS;
        String failure = repairFailure;
        return failure == null ? message : message + " (failed to enrol again: " + failure + ")";
    }

    /** Returns the failure of the connection on which a node reported the key as revoked. */
    DialException keyRevoked() {
        wasRevoked = true;
        boolean mayReplace = enrolmentToken != null && lastSession == null;
        return mayReplace ? new DialException(CloseCode.UNSPECIFIED, REVOKED) : revoked("");
    }

    void attached(FromNode.Attached session) {
        wasRejected = false;
        repairFailure = null;
        lastSession = session;
    }

    /** Stores the last session, unless one of the same cluster is stored: any of them serves as proof. */
    void saveSession() throws IOException {
        lock.lock();
        try {
            FromNode.Attached session = lastSession;
            if (!session.clusterId.equals(state.get("cluster_id"))) {
                saveState("device", device, "key", key.publicKey, "cluster_id", session.clusterId,
                        "epoch", Long.toString(session.epoch),
                        "resume_token", Base64Codec.encodeUrl(session.resumeToken));
            }
        } finally {
            lock.unlock();
        }
    }

    /** Marks the key as revoked in the store, because a restored cluster does not report that again. */
    void saveRevocation() throws IOException {
        lock.lock();
        try {
            if (wasRevoked && !state.isEmpty() && !state.containsKey("revoked")
                    && key.publicKey.equals(loadOwnState().get("key"))) {
                List<String> members = new ArrayList<>();
                for (Map.Entry<String, String> member : state.entrySet()) {
                    Collections.addAll(members, member.getKey(), member.getValue());
                }
                Collections.addAll(members, "revoked", "true");
                saveState(members.toArray(new String[0]));
            }
        } finally {
            lock.unlock();
        }
    }

    private void load() throws IOException, GeneralSecurityException {
        KeyPair pair = store.loadKey();
        if (pair == null && enrolmentToken == null) {
            throw DialException.permanent(CloseCode.UNAUTHENTICATED,
                    "the key store has no device key, and no enrolment token is set");
        }
        if (pair == null && store.loadState() != null) {
            // The state describes a deleted key, whose owner has no claim to the next one.
            store.saveState("{}");
        }
        Map<String, String> stored = loadOwnState();
        DeviceKey loaded = new DeviceKey(pair != null ? pair : store.generateKey());
        if (loaded.publicKey.equals(stored.get("key"))) {
            state = stored;
        }
        key = loaded;
    }

    /** Refuses another device's store: the cluster would reject its key, and the repair would destroy it. */
    private Map<String, String> loadOwnState() throws IOException {
        String text = store.loadState();
        Map<String, String> stored = Json.strings(text == null ? "" : text);
        String owner = stored.get("device");
        if (owner != null && !owner.equals(device)) {
            throw DialException.permanent(CloseCode.INVALID, "the key store holds the key of device \"" + owner
                    + "\", not \"" + device + "\"; correct the ID, or give each device its own key store");
        }
        return stored;
    }

    private String readEnrolmentToken() throws Exception {
        String token = enrolmentToken.get();
        if (token == null || token.trim().isEmpty()) {
            throw new DialException(CloseCode.UNSPECIFIED, "cannot enrol: the supplier returned no enrolment token");
        }
        return Arguments.token(token);
    }

    private void enrolIfNeeded(Connector connector) throws Exception {
        if (wasRevoked) {
            replaceRevokedKey(connector);
        } else if (state.isEmpty()) {
            register(connector, readEnrolmentToken(), key);
            markEnrolled();
        } else if (wasRejected) {
            repairRejectedKey(connector);
        }
    }

    private void register(Connector connector, String token, DeviceKey candidate) throws Exception {
        String request = Json.object("token", token, "namespace", namespace,
                "device_id", deviceId, "public_key", candidate.publicKey);
        Http.Response response = Http.post(connector, "/v1/enrol", request);
        setClock(response);
        Map<String, String> body = Json.strings(response.body);
        String message = body.containsKey("message") ? body.get("message") : "HTTP " + response.status;
        int status = response.status;
        if (status == 200 && body.containsKey("cluster_id")) {
            return;
        }
        if (status == 200 || status == 404 || status == 415) {
            throw new DialException(CloseCode.UNSPECIFIED,
                    "the server does not support enrolment; check that this is a node's device port");
        }
        // A response without a node's error code comes from a proxy, so it is no verdict on the request.
        if (status == 400 && "invalid_argument".equals(body.get("code"))) {
            throw new DialException(CloseCode.INVALID, "invalid enrolment request: " + message);
        }
        if (status == 401 && "unauthenticated".equals(body.get("code"))) {
            throw new DialException(CloseCode.UNAUTHENTICATED, "enrolment refused: " + message);
        }
        throw new DialException(CloseCode.UNSPECIFIED, "enrolment failed: " + message);
    }

    private void markEnrolled() throws IOException {
        wasRejected = false;
        wasRevoked = false;
        repairFailure = null;
        saveState("device", device, "key", key.publicKey);
    }

    private void replaceKey(Connector connector, String token) throws Exception {
        // Another process may have claimed the store since it was loaded.
        loadOwnState();
        DeviceKey replacement = new DeviceKey(store.prepareReplacement());
        register(connector, token, replacement);
        store.commitReplacement();
        key = replacement;
        state = Collections.emptyMap();
        markEnrolled();
    }

    private void replaceRevokedKey(Connector connector) throws Exception {
        String token = enrolmentToken.get();
        if (token == null || token.trim().isEmpty()) {
            throw revoked("");
        }
        try {
            replaceKey(connector, Arguments.token(token));
        } catch (DialException e) {
            throw e.code == CloseCode.UNSPECIFIED ? e : revoked(" (" + e.getMessage() + ")");
        }
    }

    /** A failure is not fatal, because the rejecting node may not have applied the enrolment yet. */
    private void repairRejectedKey(Connector connector) throws InterruptedException {
        try {
            if (hasSession() && !state.containsKey("revoked")) {
                register(connector, readEnrolmentToken(), key);
                wasRejected = false;
                repairFailure = null;
            } else {
                replaceKey(connector, readEnrolmentToken());
            }
        } catch (InterruptedException e) {
            throw e;
        } catch (Exception e) {
            String failure = e instanceof DialException ? e.getMessage() : Log.describe(e);
            repairFailure = failure;
            Log.warn(deviceId + ": the device key was rejected, and enrolling again failed: " + failure, null);
        }
    }

    private void saveState(String... members) throws IOException {
        String json = Json.object(members);
        store.saveState(json);
        state = Json.strings(json);
    }

    private String claims() {
        Long origin = nodeTimeOrigin;
        long elapsed = TimeUnit.NANOSECONDS.toMillis(clock.now());
        long millis = origin == null ? System.currentTimeMillis() : origin + elapsed;
        tokenTimeOrigin = millis - elapsed;
        String claims = "{\"aud\":\"rollcall\",\"exp\":" + (millis / 1000 + TOKEN_LIFE_SECONDS);
        if (hasSession()) {
            claims += ",\"session\":{\"epoch\":" + state.get("epoch")
                    + ",\"resume_token\":\"" + state.get("resume_token") + "\"}";
        }
        return claims + "}";
    }

    private boolean hasSession() {
        String epoch = state.get("epoch");
        String resumeToken = state.get("resume_token");
        return epoch != null && epoch.matches("[0-9]+") && resumeToken != null && resumeToken.matches("[\\w-]*");
    }

    static DialException revoked(String detail) {
        return DialException.permanent(CloseCode.UNAUTHENTICATED,
                REVOKED + "; start the device with a new enrolment token for its exact ID" + detail);
    }
}
