package rollcall.device.internal.core;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import rollcall.device.internal.wire.ToNode;

/**
 * One connection's exchange of {@code AckRequest} and {@code Ack}, and the sent results that wait
 * for it. They do not expire, however long a slow link takes to deliver them.
 *
 * <p>The device requests an acknowledgement with each heartbeat if results or events wait for one, and
 * before it closes the connection. Only one request is pending at a time, apart from the pacer's probes.
 */
final class Acks {
    private enum State {
        IDLE,
        REQUESTED,
        /** The pending request follows everything that the connection has to deliver. */
        REQUESTED_LAST,
        /** The node has received everything, so the connection can be closed. */
        COMPLETE
    }

    /** Oldest first. The oldest are evicted when a limit is exceeded. */
    final Queue<ToNode.Result> results = new ArrayDeque<>();
    private final Effects effects;
    private final int connection;
    private State state = State.IDLE;
    private long bytes;
    /** How many of {@link #results} precede the pending request. */
    private int requested;

    Acks(Effects effects, int connection) {
        this.effects = effects;
        this.connection = connection;
    }

    void add(ToNode.Result result) {
        if (result.token.length == 0) {
            return;
        }
        results.add(result);
        bytes += result.outcome.size();
        while (results.size() > Limits.SENT_RESULTS || bytes > Limits.SENT_BYTES) {
            remove(1);
        }
    }

    /** Requests an acknowledgement of the sent results, if there are any. */
    void requestForResults() {
        if (!results.isEmpty()) {
            requestIfIdle();
        }
    }

    void requestIfIdle() {
        if (state == State.IDLE) {
            request(State.REQUESTED);
        }
    }

    /** Returns true if the node has received everything, and otherwise requests the proof. */
    boolean confirmClose() {
        // The results of a lost connection may have followed the last request.
        if (state == State.IDLE || state == State.COMPLETE && !results.isEmpty()) {
            request(State.REQUESTED_LAST);
        }
        return state == State.COMPLETE;
    }

    /** Handles an {@code Ack}. Removes and returns the results that it covers. */
    List<ToNode.Result> acknowledge() {
        if (state == State.REQUESTED) {
            state = State.IDLE;
        } else if (state == State.REQUESTED_LAST) {
            state = State.COMPLETE;
        }
        return remove(requested);
    }

    List<ToNode.Result> removeAll() {
        return remove(results.size());
    }

    private void request(State next) {
        state = next;
        requested = results.size();
        effects.send(connection, 0, new ToNode.AckRequest());
    }

    private List<ToNode.Result> remove(int count) {
        List<ToNode.Result> removed = new ArrayList<>(count);
        while (removed.size() < count) {
            ToNode.Result oldest = results.remove();
            bytes -= oldest.outcome.size();
            removed.add(oldest);
        }
        requested = Math.max(requested - count, 0);
        return removed;
    }
}
