package rollcall.device.internal.core;

import java.util.ArrayDeque;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Queue;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Profile;
import rollcall.device.internal.wire.ToNode;

/** The state of one connection: its phase, the node's settings, and the device's session on it. */
final class Connection {
    enum Phase {
        DIALLING("the node is still unresponsive after a heartbeat timeout"),
        /** {@code Hello} was sent. */
        GREETING("timed out waiting for the node's Welcome frame"),
        /** {@code Welcome} was received, so the device can attach. */
        OPEN(null),
        /** The node is about to close the connection. Calls continue, but the device does not attach again. */
        LEAVING(null),
        /** The device has moved. The connection only delivers its remaining results. */
        RETIRING("the device has moved"),
        /** The last frames are being flushed. */
        ENDING("timed out closing the connection");

        private final String timeoutReason;

        Phase(String timeoutReason) {
            this.timeoutReason = timeoutReason;
        }
    }

    enum Slot {
        FREE,
        ATTACHING,
        ATTACHED,
        /** A newer session has superseded this one, and the slot cannot be reused. */
        SUPERSEDED
    }

    final int id;
    final String server;
    final Acks acks;
    /** The calls whose results are due on this connection, by tag. */
    final Map<Long, Execution> calls = new LinkedHashMap<>();
    /** The stream requests whose results are due on this connection, by tag. */
    final Map<Long, Streams.Request> streamRequests = new LinkedHashMap<>();
    /** The tokens of the latest large results, which may still be in transit. */
    final Queue<byte[]> largeResults = new ArrayDeque<>();
    Phase phase = Phase.DIALLING;
    long phaseDeadline = Limits.NEVER;
    long lastReceived;

    String node = "";
    long heartbeat = Limits.HEARTBEAT_INTERVAL;
    int maxPayload = Limits.PAYLOAD_BYTES;

    Slot slot = Slot.FREE;
    /** When the slot became {@code ATTACHING} or {@code ATTACHED}. */
    long slotSince;
    /** True if the node accepts the results of calls from earlier connections. */
    boolean acceptsReplays;
    /** The profile that was last sent, or null if the node may have lost it. */
    Profile profile;
    /** The number of the {@code Update} that the node has not confirmed yet, or 0. */
    long pendingUpdate;

    Connection(Effects effects, int id, String server) {
        this.id = id;
        this.server = server;
        this.acks = new Acks(effects, id);
    }

    void enter(Phase next, long deadline) {
        phase = next;
        phaseDeadline = deadline;
    }

    void welcome(FromNode.Welcome welcome) {
        enter(Phase.OPEN, Limits.NEVER);
        node = welcome.node;
        heartbeat = welcome.heartbeatInterval > 0 ? welcome.heartbeatInterval : heartbeat;
        maxPayload = welcome.maxPayloadBytes > 0 ? welcome.maxPayloadBytes : maxPayload;
    }

    void sendResult(Effects effects, long call, ToNode.Result result) {
        if (result.outcome.payload.length >= Limits.LARGE_RESULT_BYTES) {
            largeResults.add(result.token);
            if (largeResults.size() > Limits.LARGE_RESULTS) {
                largeResults.remove();
            }
        }
        effects.sendResult(id, call, result);
    }

    /** Asks the node to send the device no more calls. */
    void announceStop(Effects effects) {
        if (isAttached() && phase != Phase.ENDING) {
            effects.send(id, Core.SLOT, new ToNode.Stopping());
        }
    }

    /** Returns true if closing the connection, which has no calls, would lose nothing. Otherwise requests the proof. */
    boolean confirmClose() {
        if (phase == Phase.DIALLING || phase == Phase.GREETING || phase == Phase.ENDING) {
            return true;
        }
        // Calls may follow Attached, so the last request has to come after that.
        return slot != Slot.ATTACHING && acks.confirmClose();
    }

    boolean hasResultsDue() {
        return !calls.isEmpty() || !streamRequests.isEmpty();
    }

    boolean isAttached() {
        return slot == Slot.ATTACHED;
    }

    boolean isInUse() {
        return slot == Slot.ATTACHED || slot == Slot.ATTACHING;
    }

    boolean isOpenOrLeaving() {
        return phase == Phase.OPEN || phase == Phase.LEAVING;
    }

    /** Returns true if the session has lasted long enough to reset the backoff. */
    boolean isStable(long now) {
        return isAttached() && now >= slotSince + Limits.STABLE_SESSION;
    }

    /** Returns the time at which the connection is dropped unless something arrives. */
    long deadline() {
        if (phase == Phase.RETIRING && !isInUse()) {
            // The node has confirmed the move, and will acknowledge the last result.
            return heartbeatDeadline();
        }
        return Math.min(phaseDeadline, Math.min(heartbeatDeadline(), attachDeadline()));
    }

    boolean timesOutBySilence() {
        return deadline() == heartbeatDeadline();
    }

    String timeoutReason() {
        if (timesOutBySilence()) {
            return "heartbeat timeout: no frame received for two heartbeat intervals";
        }
        return deadline() == attachDeadline() ? "the node did not answer Attach" : phase.timeoutReason;
    }

    private long heartbeatDeadline() {
        boolean expectsPings = isOpenOrLeaving() || phase == Phase.RETIRING;
        return expectsPings ? lastReceived + heartbeat * Limits.SILENT_INTERVALS : Limits.NEVER;
    }

    private long attachDeadline() {
        return isOpenOrLeaving() && slot == Slot.ATTACHING ? slotSince + Limits.ATTACH_TIMEOUT : Limits.NEVER;
    }
}
