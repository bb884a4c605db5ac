package rollcall.device;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.util.Percent;

/**
 * A call that a device makes to a member of a group. Not thread-safe.
 *
 * <pre>{@code
 * String price = device.call("prices", "look-up").text("4006381333931").send().text();
 * }</pre>
 */
public final class ServiceCall {
    private final Worker worker;
    private final String path;
    private final Map<String, String> query = new LinkedHashMap<>();
    private final Map<String, String> metadata = new LinkedHashMap<>();
    private Reply content = Reply.empty();
    private long timeout = 30 * Limits.SECOND;

    ServiceCall(Worker worker, String group, String action) {
        this.worker = worker;
        this.path = "/v1/groups/" + Percent.encode(Arguments.name("group", group)) + "/actions/"
                + Percent.encode(Arguments.name("action", action));
    }

    /** Sets a payload of the type {@code text/plain}, in UTF-8. */
    public ServiceCall text(String text) {
        content = Reply.text(text);
        return this;
    }

    /** Sets a payload of the type {@code application/json}. The string is not checked. */
    public ServiceCall json(String json) {
        content = Reply.json(json);
        return this;
    }

    /** Sets the payload, which is copied, and its media type, which may be empty. */
    public ServiceCall bytes(byte[] payload, String contentType) {
        content = Reply.bytes(payload, contentType);
        return this;
    }

    /** Adds a metadata entry for the handler. */
    public ServiceCall metadata(String name, String value) {
        metadata.put(Arguments.notNull("name", name), Arguments.notNull("value", value));
        return this;
    }

    /** Sets the namespace of the group. The default is that of the calling device. */
    public ServiceCall namespace(String name) {
        return set("namespace", Arguments.name("namespace", name));
    }

    /** Calls this member of the group instead of any one. */
    public ServiceCall device(String deviceId) {
        return set("device_id", Arguments.name("deviceId", deviceId));
    }

    /** Selects only members that have this label. */
    public ServiceCall label(String key, String value) {
        return set("labels." + Arguments.name("a label's key", key), Arguments.notNull("value", value));
    }

    /** Sends calls with the same key to the same member while it has free capacity. */
    public ServiceCall affinityKey(String key) {
        return set("affinity_key", Arguments.notNull("key", key));
    }

    /** Sets the ID by which repeats of an idempotent call are recognized. The default is a random one. */
    public ServiceCall requestId(String id) {
        return set("request_id", Arguments.name("requestId", id));
    }

    /** Declares that the call is safe to run twice, so that it is also retried when its outcome is unknown. */
    public ServiceCall idempotent() {
        return set("idempotent", "true");
    }

    /** Sets how much of the timeout may be spent waiting for a member to connect. The default is none. */
    public ServiceCall connectWait(long wait, TimeUnit unit) {
        return set("connect_wait", TimeUnit.NANOSECONDS.toMillis(Arguments.nanos("connectWait", wait, unit)) + "ms");
    }

    /** Sets the timeout, which includes retries and any wait for the device to attach. The default is 30 seconds. */
    public ServiceCall timeout(long time, TimeUnit unit) {
        Arguments.require(time > 0, "timeout must be positive, but is " + time);
        timeout = Arguments.nanos("timeout", time, unit);
        return this;
    }

    /**
     * Makes the call and waits for its reply. Transient failures are retried if that is safe.
     *
     * @throws InterruptedException if the thread is interrupted, which cancels the call; it may have run
     */
    public Answer send() throws CallException, InterruptedException {
        boolean isIdempotent = query.containsKey("idempotent");
        StringBuilder target = new StringBuilder(path).append('?').append(join(query, '&'));
        if (isIdempotent && !query.containsKey("request_id")) {
            target.append("&request_id=").append(UUID.randomUUID());
        }
        // Even an empty list makes the node send the reply's metadata as a list.
        String headers = "Rollcall-Metadata: " + join(metadata, ',') + "\r\n"
                + (content.contentType.isEmpty() ? "" : "Content-Type: " + content.contentType + "\r\n");
        return new CallAttempts(worker, target.toString(), headers, content.payload, timeout).run(isIdempotent);
    }

    private ServiceCall set(String name, String value) {
        query.put(name, value);
        return this;
    }

    private static String join(Map<String, String> entries, char separator) {
        StringBuilder joined = new StringBuilder();
        for (Map.Entry<String, String> entry : entries.entrySet()) {
            joined.append(separator).append(Percent.encode(entry.getKey()));
            joined.append('=').append(Percent.encode(entry.getValue()));
        }
        return entries.isEmpty() ? "" : joined.substring(1);
    }
}
