package rollcall.device.internal.core;

import java.net.ProtocolException;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import rollcall.device.internal.session.Assembly;
import rollcall.device.internal.session.IdempotencyTable;
import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.session.ReceiveCredit;
import rollcall.device.internal.session.SendQueue;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.RefusedReason;
import rollcall.device.internal.wire.StreamControl;
import rollcall.device.internal.wire.ToNode;

/**
 * The call table: admits calls, and tracks them until their results are sent.
 *
 * <p>A call holds one unit of the device's capacity from its first frame until the last part of its
 * result is handed to the transport. A duplicate of an idempotent call joins the running execution
 * or gets the cached result instead.
 *
 * <p>Handlers keep running when their connection is lost. Their results are buffered, and replayed
 * by call token after the next attach.
 *
 * <p>A call whose handler begins a streamed reply ends early, and its handler moves to {@link Streams}.
 */
final class Calls {
    private static final String EXPIRED = "the deadline passed before the handler started";

    final FinishedCalls finishedCalls = new FinishedCalls();
    final Streams streams;

    private final Effects effects;
    private final Session session;
    private final Map<Long, Execution> table = new LinkedHashMap<>();
    private final IdempotencyTable<Execution, Outcome> idempotentCalls =
            new IdempotencyTable<>(Limits.IDEMPOTENT_BYTES, Limits.IDEMPOTENT_CALLS, Limits.IDEMPOTENT_RETENTION);
    /** Device commands are remembered for longer, because they are resent after the device was offline. */
    private final IdempotencyTable<Execution, Outcome> commands =
            new IdempotencyTable<>(Limits.COMMAND_BYTES, Limits.IDEMPOTENT_CALLS, Limits.COMMAND_RETENTION);
    private final ReceiveCredit<Execution> credit = new ReceiveCredit<>(Limits.RECEIVE_CREDIT_BYTES);
    private int healthCalls;
    private long lastId;

    Calls(Effects effects, Session session) {
        this.effects = effects;
        this.session = session;
        this.streams = new Streams(effects);
    }

    /** Returns the number of calls and streams. */
    int size() {
        return table.size() + streams.count();
    }

    /** Returns the deadline of any call whose caller is still waiting, or {@link Limits#NEVER}. */
    long awaitedDeadline(long now) {
        for (Execution execution : table.values()) {
            boolean hasTimeLeft = execution.deadline > now && execution.deadline != Limits.NEVER;
            if (hasTimeLeft && execution.stage != Execution.Stage.STOPPING) {
                return execution.deadline;
            }
        }
        return Limits.NEVER;
    }

    /** Refuses a call, deduplicates it, starts its handler or waits for its chunks. */
    void call(Connection connection, FromNode.Call call, boolean isStopping, long now) {
        if (connection.calls.containsKey(call.tag) || connection.streamRequests.containsKey(call.tag)) {
            return;
        }
        Execution.Caller caller = new Execution.Caller(connection, call);
        if (refuseIfInvalid(caller, call, isStopping)) {
            return;
        }
        if (isStreamRequest(call)) {
            streams.request(caller, call, now);
            return;
        }
        boolean isWhole = call.payloadBytes <= call.payload.length;
        byte[] digest = isWhole ? digest(call) : null;
        // Check for a duplicate first, because the original may hold the last unit of capacity.
        if (answerIfDuplicate(caller, call, digest, now)) {
            return;
        }
        int busy = isHealth(call) ? healthCalls : size() - healthCalls;
        if (busy >= (isHealth(call) ? 1 : session.profile.capacity)) {
            refuse(caller, RefusedReason.BUSY, "the device is at capacity with " + busy + " calls in progress");
            return;
        }
        long deadline = call.remaining == FromNode.UNSET ? Limits.NEVER : now + call.remaining;
        Execution execution = new Execution(++lastId, call, deadline, caller);
        add(execution);
        if (isWhole) {
            start(execution, digest);
            return;
        }
        execution.stage = Execution.Stage.RECEIVING;
        execution.assembly = new Assembly(call.payload, call.payloadBytes);
        credit.begin(execution, call.payloadBytes - call.payload.length);
    }

    /** Appends a chunk, and starts the call once its payload is complete. */
    void chunk(Connection connection, FromNode.Chunk chunk, long now) throws ProtocolException {
        Execution execution = connection.calls.get(chunk.tag);
        if (execution == null) {
            // The call was refused or cancelled while this chunk was in transit.
            return;
        }
        if (execution.stage != Execution.Stage.RECEIVING) {
            throw new ProtocolException("received a chunk after the end of its payload");
        }
        Execution.Caller caller = execution.callers.get(0);
        FromNode.Call call = execution.request;
        byte[] payload;
        try {
            payload = execution.assembly.push(chunk.data, chunk.last);
        } catch (OutOfMemoryError e) {
            // The heap of an app can be smaller than the node's payload limit.
            remove(execution);
            refuse(caller, RefusedReason.TOO_LARGE, "the device has no memory for " + call.payloadBytes + " bytes");
            return;
        }
        if (payload == null) {
            return;
        }
        // Release the capacity first, in case the call joins an existing execution.
        remove(execution);
        call.payload = payload;
        byte[] digest = digest(call);
        if (execution.deadline <= now) {
            refuse(caller, RefusedReason.EXPIRED, EXPIRED);
        } else if (!answerIfDuplicate(caller, call, digest, now)) {
            execution.stage = Execution.Stage.RUNNING;
            execution.assembly = null;
            add(execution);
            start(execution, digest);
        }
    }

    void cancel(Connection connection, FromNode.Cancel cancel) {
        Collection<Execution> candidates = table.values();
        if (cancel.tag != 0) {
            Execution tagged = connection.calls.get(cancel.tag);
            candidates = tagged == null ? Collections.<Execution>emptySet() : Collections.singleton(tagged);
        }
        for (Execution execution : candidates) {
            for (Execution.Caller caller : execution.callers) {
                boolean matches = cancel.tag != 0
                        ? caller.connection == connection && caller.tag == cancel.tag
                        : caller.connection == null && Arrays.equals(caller.token, cancel.token);
                if (matches) {
                    cancel(execution, caller, connection);
                    return;
                }
            }
        }
        streams.cancel(connection, cancel);
    }

    private void cancel(Execution execution, Execution.Caller caller, Connection current) {
        if (execution.stage == Execution.Stage.RECEIVING) {
            remove(execution);
            sendCancelled(caller, current, false);
        } else if (execution.stage == Execution.Stage.RUNNING && execution.callers.size() > 1) {
            // The handler continues for the other callers.
            execution.callers.remove(caller);
            releaseTag(caller);
            sendCancelled(caller, current, true);
        } else if (execution.stage == Execution.Stage.RUNNING) {
            abort(execution);
        }
    }

    /** Handles output from a handler. The first output opens its stream, and ends its call. */
    void produced(long id, String contentType, int maxPayload, Connection current, long now) {
        Execution execution = table.get(id);
        if (execution == null) {
            streams.produced(id, now);
        } else if (execution.stage == Execution.Stage.RUNNING) {
            remove(execution);
            Outcome opening = streams.open(execution.stream, contentType, maxPayload, now);
            deliver(execution.callers.get(0), opening, current, now);
        }
    }

    /**
     * Delivers a handler's outcome, which is null if the handler was aborted. The results of calls
     * from earlier connections use {@code current}, or are buffered if that is null.
     */
    void finished(long id, Outcome outcome, Connection current, long now) {
        Execution execution = table.get(id);
        if (execution == null) {
            streams.finished(id, outcome, now);
            return;
        }
        if (execution.stream != null) {
            streams.discard(execution.stream);
        }
        FromNode.Call request = execution.request;
        if (outcome == null) {
            tableOf(request).forget(keyOf(request), execution);
        } else {
            tableOf(request).finish(keyOf(request), execution, outcome, outcome.size(), now);
        }
        while (execution.callers.size() > 1) {
            Execution.Caller duplicate = execution.callers.remove(1);
            releaseTag(duplicate);
            deliver(duplicate, outcome, current, now);
        }
        Execution.Caller first = execution.callers.get(0);
        if (outcome == null || first.connection == null) {
            remove(execution);
            deliver(first, outcome, current, now);
            return;
        }
        execution.stage = Execution.Stage.REPLYING;
        execution.result = first.result(outcome);
        first.connection.sendResult(effects, id, execution.result);
    }

    /** Releases a call's capacity after its result was handed to the transport. */
    void written(long id, long now) {
        Execution execution = table.get(id);
        if (execution == null) {
            streams.written(id);
        } else if (execution.stage == Execution.Stage.REPLYING) {
            // Until now the call was listed as running, however long its upload took.
            finishedCalls.recordEnded(execution.result.token, now);
            execution.callers.get(0).connection.acks.add(execution.result);
            remove(execution);
        }
    }

    /** Handles the loss of a connection or its session. Handlers keep running, and unsent results are kept. */
    void connectionLost(Connection connection, long now) {
        for (ToNode.Result result : connection.acks.removeAll()) {
            finishedCalls.recordEnded(result.token, now);
            finishedCalls.keepUnsent(result, now);
        }
        for (Execution execution : new LinkedHashSet<>(connection.calls.values())) {
            if (execution.stage == Execution.Stage.REPLYING) {
                finishedCalls.recordEnded(execution.result.token, now);
                finishedCalls.keepUnsent(execution.result, now);
                remove(execution);
            } else if (execution.stage == Execution.Stage.RECEIVING) {
                remove(execution);
            }
            for (Execution.Caller caller : execution.callers) {
                if (caller.connection == connection) {
                    caller.connection = null;
                }
            }
        }
        connection.calls.clear();
        streams.connectionLost(connection);
        // The records of these calls may have expired while their results were in transit.
        while (!connection.largeResults.isEmpty()) {
            finishedCalls.recordEnded(connection.largeResults.remove(), now);
        }
    }

    void abortAll() {
        for (Execution execution : table.values()) {
            if (execution.stage == Execution.Stage.RUNNING) {
                abort(execution);
            }
        }
        streams.closeAll();
    }

    /** Fills in the lists of calls, from which the node determines which calls never started. */
    void listIn(ToNode.Attach attach, long now) {
        expire(now);
        for (Execution execution : table.values()) {
            for (Execution.Caller caller : execution.callers) {
                if (execution.stage != Execution.Stage.RECEIVING && caller.token.length > 0) {
                    attach.running.add(caller.token);
                }
            }
        }
        finishedCalls.listIn(attach, now);
    }

    void sendCredit() {
        for (ReceiveCredit.Grant<Execution> grant = credit.nextGrant(); grant != null; grant = credit.nextGrant()) {
            Execution.Caller caller = grant.key.callers.get(0);
            if (table.containsKey(grant.key.id) && caller.connection != null) {
                send(caller, new ToNode.Credit(caller.tag, grant.bytes));
            }
        }
    }

    void expire(long now) {
        finishedCalls.expire(now);
        idempotentCalls.expire(now);
        commands.expire(now);
    }

    private boolean refuseIfInvalid(Execution.Caller caller, FromNode.Call call, boolean isStopping) {
        Set<String> actions = session.profile.actions;
        int size = Math.max(call.payloadBytes, call.payload.length);
        int limit = caller.connection.maxPayload;
        boolean isBuiltIn = isHealth(call) || isStreamRequest(call);
        if (isStopping && !isStreamRequest(call)) {
            refuse(caller, RefusedReason.STOPPING, "the device is stopping");
        } else if (call.epoch < session.newestEpoch) {
            refuse(caller, RefusedReason.STALE_EPOCH,
                    "stale epoch " + call.epoch + ": the device's newest epoch is " + session.newestEpoch);
        } else if (!actions.contains(call.action) && !actions.contains(Core.ANY_ACTION) && !isBuiltIn) {
            refuse(caller, RefusedReason.ACTION_UNKNOWN, "the device has no action \"" + call.action + "\"");
        } else if (!isBuiltIn && StreamControl.isTunnel(call.metadata.get(StreamControl.KEY))) {
            refuse(caller, RefusedReason.ACTION_UNKNOWN, "the action \"" + call.action + "\" is not a tunnel");
        } else if (call.remaining == 0) {
            refuse(caller, RefusedReason.EXPIRED, EXPIRED);
        } else if (size > limit) {
            refuse(caller, RefusedReason.TOO_LARGE, "the payload of " + size + " bytes exceeds the limit of " + limit);
        } else {
            return false;
        }
        return true;
    }

    /** Returns false if the call must be executed. */
    private boolean answerIfDuplicate(Execution.Caller caller, FromNode.Call call, byte[] digest, long now) {
        IdempotencyTable.Known<Execution, Outcome> known =
                digest == null ? null : tableOf(call).find(keyOf(call), now);
        if (known == null) {
            return false;
        }
        if (!known.matches(digest)) {
            refuse(caller, RefusedReason.REQUEST_ID_CONFLICT,
                    "the request ID was already used with a different action or payload");
        } else if (known.result() != null) {
            caller.connection.sendResult(effects, SendQueue.NO_CALL, caller.result(known.result()));
        } else if (known.execution() == null) {
            refuse(caller, RefusedReason.REPLY_LOST, "the call already ran, and its result has been evicted");
        } else if (known.execution().callers.size() >= Limits.CALLERS_PER_EXECUTION) {
            refuse(caller, RefusedReason.BUSY, "too many calls with this request ID wait for the same execution");
        } else {
            known.execution().callers.add(caller);
            caller.connection.calls.put(caller.tag, known.execution());
            sendStarted(caller, call);
        }
        return true;
    }

    private void start(Execution execution, byte[] digest) {
        FromNode.Call call = execution.request;
        if (digest != null) {
            tableOf(call).begin(keyOf(call), digest, execution);
        }
        sendStarted(execution.callers.get(0), call);
        execution.stream = streams.prepare(execution);
        OutputQueue output = execution.stream == null ? null : execution.stream.output;
        effects.start(execution.id, call, execution.deadline, output);
    }

    private void abort(Execution execution) {
        execution.stage = Execution.Stage.STOPPING;
        tableOf(execution.request).forget(keyOf(execution.request), execution);
        effects.abort(execution.id);
    }

    /** Ends a call that does not count against the capacity. */
    private void deliver(Execution.Caller caller, Outcome outcome, Connection current, long now) {
        finishedCalls.recordEnded(caller.token, now);
        if (outcome == null) {
            sendCancelled(caller, current, true);
            return;
        }
        ToNode.Result result = caller.result(outcome);
        Connection connection = caller.connection != null ? caller.connection : current;
        if (connection == null) {
            finishedCalls.keepUnsent(result, now);
        } else {
            connection.sendResult(effects, SendQueue.NO_CALL, result);
            connection.acks.add(result);
        }
    }

    private void add(Execution execution) {
        Execution.Caller caller = execution.callers.get(0);
        table.put(execution.id, execution);
        healthCalls += isHealth(execution.request) ? 1 : 0;
        caller.connection.calls.put(caller.tag, execution);
    }

    private void remove(Execution execution) {
        table.remove(execution.id);
        healthCalls -= isHealth(execution.request) ? 1 : 0;
        if (execution.stage == Execution.Stage.RECEIVING) {
            credit.end(execution);
        }
        releaseTag(execution.callers.get(0));
    }

    private void sendStarted(Execution.Caller caller, FromNode.Call call) {
        if (call.reportStart) {
            send(caller, new ToNode.Started(caller.tag));
        }
    }

    private void sendCancelled(Execution.Caller caller, Connection current, boolean executed) {
        if (caller.connection != null) {
            send(caller, new ToNode.Cancelled(caller.tag, executed, new byte[0]));
        } else if (current != null && caller.token.length > 0) {
            effects.send(current.id, Core.SLOT, new ToNode.Cancelled(0, executed, caller.token));
        }
    }

    private void refuse(Execution.Caller caller, RefusedReason reason, String message) {
        send(caller, new ToNode.Refused(caller.tag, reason, message));
    }

    private void send(Execution.Caller caller, ToNode frame) {
        effects.send(caller.connection.id, Core.SLOT, frame);
    }

    /** Only device commands set {@code report_start}. */
    private IdempotencyTable<Execution, Outcome> tableOf(FromNode.Call call) {
        return call.reportStart ? commands : idempotentCalls;
    }

    private static void releaseTag(Execution.Caller caller) {
        if (caller.connection != null) {
            caller.connection.calls.remove(caller.tag);
        }
    }

    /** Keeps the replies of different callers apart. A node of 0.3.0 resends a command without its caller. */
    private static String keyOf(FromNode.Call call) {
        return (call.reportStart ? "" : call.caller) + "\n" + call.requestId;
    }

    /** Returns null unless the call is idempotent. */
    private static byte[] digest(FromNode.Call call) {
        boolean isIdempotent = call.idempotent && !call.requestId.isEmpty();
        return isIdempotent ? IdempotencyTable.digest(call.action, call.payload) : null;
    }

    private static boolean isHealth(FromNode.Call call) {
        return Core.HEALTH_ACTION.equals(call.action);
    }

    private static boolean isStreamRequest(FromNode.Call call) {
        return Core.STREAM_ACTION.equals(call.action);
    }
}
