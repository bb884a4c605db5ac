package rollcall.device;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.util.Collections;
import java.util.Date;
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
 * <p>If the cluster rejects the key, the device enrols a new one, which repairs a restore from a
 * backup. The rejected key is never enrolled again, because it may have been revoked. A key that a
 * node reports as revoked stops a running device, but a device that is starting may replace it.
 *
 * <p>The stored state names the enrolled public key and one session. The session proves that the
 * cluster once accepted the key, so that a node can distinguish a revoked key from an unknown one.
 */
final class Enrolment {
    private static final long TOKEN_LIFE_SECONDS = 600;
    private static final String REVOKED = "the device's key was revoked";

    private final DeviceKeyStore store;
    /** Null if the device can only use a key that is already enrolled. */
    private final TokenSupplier enrolmentToken;
    private final String namespace;
    private final String deviceId;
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

    Enrolment(Device.Builder settings, Clock clock) {
        this.store = settings.keyStore;
        this.enrolmentToken = settings.enrolmentToken;
        this.namespace = settings.namespace;
        this.deviceId = settings.deviceId;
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
            return key.sign("device:" + namespace + "/" + deviceId, claims());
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

    void keyRejected() {
        wasRejected = true;
    }

    /** Returns the failure of the connection on which a node reported the key as revoked. */
    DialException keyRevoked() {
        wasRevoked = true;
        boolean mayReplace = enrolmentToken != null && lastSession == null;
        return mayReplace ? new DialException(CloseCode.UNSPECIFIED, REVOKED) : revoked("");
    }

    void attached(FromNode.Attached session) {
        wasRejected = false;
        lastSession = session;
    }

    /** Stores the last session, unless one of the same cluster is stored: any of them serves as proof. */
    void saveSession() throws IOException {
        lock.lock();
        try {
            FromNode.Attached session = lastSession;
            if (!session.clusterId.equals(state.get("cluster_id"))) {
                saveState("key", key.publicKey, "cluster_id", session.clusterId, "epoch", Long.toString(session.epoch),
                        "resume_token", Base64Codec.encodeUrl(session.resumeToken));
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
        DeviceKey loaded = new DeviceKey(pair != null ? pair : store.generateKey());
        String text = store.loadState();
        Map<String, String> stored = Json.strings(text == null ? "" : text);
        if (loaded.publicKey.equals(stored.get("key"))) {
            state = stored;
        }
        key = loaded;
    }

    private void enrolIfNeeded(Connector connector) throws Exception {
        if (wasRevoked) {
            replaceRevokedKey(connector);
        } else if (state.isEmpty()) {
            register(connector, Arguments.token(enrolmentToken.get()), key);
            markEnrolled();
        } else if (wasRejected) {
            replaceRejectedKey(connector);
        }
    }

    private void register(Connector connector, String token, DeviceKey candidate) throws Exception {
        String request = Json.object("token", token, "namespace", namespace,
                "device_id", deviceId, "public_key", candidate.publicKey);
        Http.Response response = Http.post(connector, "/v1/enrol", request);
        setClock(response);
        Map<String, String> body = Json.strings(response.body);
        String message = body.containsKey("message") ? body.get("message") : "HTTP " + response.status;
        switch (response.status) {
            case 400:
                throw new DialException(CloseCode.INVALID, "invalid enrolment request: " + message);
            case 401:
                throw new DialException(CloseCode.UNAUTHENTICATED, "enrolment refused: " + message);
            case 200:
            case 404:
            case 415:
                if (response.status != 200 || !body.containsKey("cluster_id")) {
                    throw new DialException(CloseCode.UNSPECIFIED, "the node does not support enrolment over HTTP;"
                            + " upgrade it, or check that this is its device port");
                }
                break;
            default:
                throw new DialException(CloseCode.UNSPECIFIED, "enrolment failed: " + message);
        }
    }

    private void markEnrolled() throws IOException {
        wasRejected = false;
        wasRevoked = false;
        saveState("key", key.publicKey);
    }

    private void replaceKey(Connector connector, String token) throws Exception {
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

    /** The key may have been rejected for another reason, such as a wrong clock, so a failure is not fatal. */
    private void replaceRejectedKey(Connector connector) throws InterruptedException {
        try {
            replaceKey(connector, Arguments.token(enrolmentToken.get()));
        } catch (InterruptedException e) {
            throw e;
        } catch (Exception e) {
            Log.warn(deviceId + ": failed to replace the rejected device key: " + e.getMessage(), null);
        }
    }

    private void saveState(String... members) throws IOException {
        String json = Json.object(members);
        store.saveState(json);
        state = Json.strings(json);
    }

    private String claims() {
        Long origin = nodeTimeOrigin;
        long millis = origin == null ? System.currentTimeMillis() : origin + TimeUnit.NANOSECONDS.toMillis(clock.now());
        String claims = "{\"aud\":\"rollcall\",\"exp\":" + (millis / 1000 + TOKEN_LIFE_SECONDS);
        String epoch = state.get("epoch");
        String resumeToken = state.get("resume_token");
        if (epoch != null && epoch.matches("[0-9]+") && resumeToken != null && resumeToken.matches("[\\w-]*")) {
            claims += ",\"session\":{\"epoch\":" + epoch + ",\"resume_token\":\"" + resumeToken + "\"}";
        }
        return claims + "}";
    }

    static DialException revoked(String detail) {
        return DialException.permanent(CloseCode.UNAUTHENTICATED,
                REVOKED + "; start the device with a new enrolment token for its exact ID" + detail);
    }
}
