package rollcall.device.internal.core;

import rollcall.device.internal.util.Percent;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Profile;
import rollcall.device.internal.wire.ToNode;

/** The device's identity and profile, and the newest session that it has held. */
public final class Session {
    Profile profile;
    /** The newest epoch that the device has held, or 0 if it has never attached. */
    long newestEpoch;
    /** The earliest time of the next attach. */
    long retryAt;
    /** The number of consecutive refusals. */
    int failures;
    /** A refusal that arrived while an older connection was attached. It is reported when that ends. */
    FromNode.Closed unreported;
    /** True if the device has stopped permanently. */
    boolean isOver;

    private final String namespace;
    private final String deviceId;
    private final long instance;
    private long attachNumber;
    private String clusterId = "";
    private byte[] resumeToken = {};

    public Session(String namespace, String deviceId, long instance, Profile profile) {
        this.namespace = namespace;
        this.deviceId = deviceId;
        this.instance = instance;
        this.profile = profile;
    }

    /** Builds the next {@code Attach}, without the lists of calls. */
    ToNode.Attach nextAttach() {
        ToNode.Attach attach = new ToNode.Attach();
        attach.namespace = namespace;
        attach.deviceId = deviceId;
        attach.instance = instance;
        attach.attachNumber = ++attachNumber;
        attach.profile = profile;
        attach.clusterId = clusterId;
        attach.newestEpoch = newestEpoch;
        attach.resumeToken = resumeToken;
        return attach;
    }

    /** Returns the header value with which the device proves this session in its own calls. */
    public String proof() {
        StringBuilder proof = new StringBuilder().append(newestEpoch).append('/');
        for (byte part : resumeToken) {
            proof.append(Character.forDigit(part >> 4 & 15, 16)).append(Character.forDigit(part & 15, 16));
        }
        return proof + "/" + Percent.encode(namespace) + "/" + Percent.encode(deviceId);
    }

    void attached(FromNode.Attached attached) {
        unreported = null;
        // Epochs are comparable only within one cluster.
        if (!clusterId.equals(attached.clusterId) || attached.epoch >= newestEpoch) {
            clusterId = attached.clusterId;
            newestEpoch = attached.epoch;
            resumeToken = attached.resumeToken;
        }
    }
}
