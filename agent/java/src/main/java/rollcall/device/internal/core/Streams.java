package rollcall.device.internal.core;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.session.StreamBuffer;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.StreamControl;
import rollcall.device.internal.wire.ToNode;

/**
 * The stream table: serves the requests of the action {@code rollcall.stream}.
 *
 * <p>A stream opens when its handler first produces output. The opening call ends then, and the
 * stream takes over its unit of capacity until it is closed and its handler has stopped.
 *
 * <p>Requests use no capacity and no handler thread. They are not resumed on another connection,
 * because the caller repeats them.
 */
final class Streams {
    private static final byte[] EMPTY = {};
    private static final Outcome DONE = StreamControl.reply("done", EMPTY, "");
    private static final Outcome GONE = StreamControl.reply("gone", EMPTY, "");

    private final Effects effects;
    /** The streams that have not been closed, including those whose handlers have no output yet. */
    private final Map<String, Stream> byId = new HashMap<>();
    /** The streams that use capacity, by the ID of their opening execution. */
    private final Map<Long, Stream> opened = new HashMap<>();
    /** The requests whose results are queued. Their IDs are negative, to differ from those of executions. */
    private final Map<Long, Request> replying = new HashMap<>();
    /** The connections that have a session. */
    private final List<Connection> connections = new ArrayList<>();
    private long lastRequestId;
    /** No timer is due before this time. */
    private long wakeAt = Limits.NEVER;

    Streams(Effects effects) {
        this.effects = effects;
    }

    int count() {
        return opened.size();
    }

    long wakeAt() {
        return opened.isEmpty() ? Limits.NEVER : wakeAt;
    }

    /** Removes a call's control value. Returns its stream, or null if the output must be collected. */
    Stream prepare(Execution execution) {
        FromNode.Call call = execution.request;
        StreamControl control = StreamControl.parse(call.metadata.remove(StreamControl.KEY));
        if (control == null || control.verb != StreamControl.Verb.OPEN
                || call.idempotent || call.reportStart || byId.containsKey(control.id)) {
            return null;
        }
        Stream stream = new Stream(control.id, execution);
        byId.put(stream.id, stream);
        return stream;
    }

    /** Forgets a stream whose handler has ended without output. */
    void discard(Stream stream) {
        byId.remove(stream.id);
    }

    /** Opens a stream, and returns the outcome of its opening call. */
    Outcome open(Stream stream, String contentType, int maxPayload, long now) {
        opened.put(stream.execution, stream);
        reportCount();
        stream.idleAt = now + Limits.STREAM_IDLE;
        wakeAt = Math.min(wakeAt, stream.idleAt);
        byte[] payload = stream.buffer.takeOpening(Math.min(Limits.STREAM_OPENING_BYTES, maxPayload));
        return StreamControl.reply("more " + stream.id, payload, contentType).limitedTo(maxPayload);
    }

    /** Passes new output to the reads that wait for it. */
    void produced(long execution, long now) {
        Stream stream = opened.get(execution);
        if (stream != null) {
            serve(stream, now);
        }
    }

    /** Records the end of a stream's handler. {@code outcome} is null if it was aborted. */
    void finished(long execution, Outcome outcome, long now) {
        Stream stream = opened.get(execution);
        if (stream == null) {
            return;
        }
        stream.isRunning = false;
        if (stream.isClosed) {
            release(stream);
        } else {
            stream.buffer.end(outcome == null ? "the handler was stopped" : outcome.error);
            stream.errorCode = outcome == null ? "" : outcome.errorCode;
            serve(stream, now);
        }
    }

    void request(Execution.Caller caller, FromNode.Call call, long now) {
        StreamControl control = StreamControl.parse(call.metadata.get(StreamControl.KEY));
        Stream stream = control == null ? null : byId.get(control.id);
        Request request = new Request(--lastRequestId, caller);
        caller.connection.streamRequests.put(caller.tag, request);
        if (control == null || control.verb == StreamControl.Verb.OPEN) {
            reply(request, Outcome.error("the stream request in " + StreamControl.KEY + " is malformed"));
            return;
        }
        if (stream == null || !opened.containsKey(stream.execution)
                || !stream.action.equals(call.metadata.get(StreamControl.ACTION_KEY))) {
            reply(request, GONE);
            return;
        }
        if (!call.metadata.containsKey(StreamControl.INSPECT_KEY)) {
            stream.idleAt = now + Limits.STREAM_IDLE;
        }
        switch (control.verb) {
            case READ:
                read(stream, request, control, call.remaining == FromNode.UNSET ? Limits.NEVER : call.remaining, now);
                break;
            case KEEP:
                reply(request, DONE);
                break;
            case CLOSE:
                close(stream);
                reply(request, DONE);
                break;
            default:
                reply(request, Outcome.error("the stream is not a tunnel, so it accepts no input"));
        }
    }

    /** Cancels a waiting read, or closes the stream that the cancelled call has opened. */
    void cancel(Connection connection, FromNode.Cancel cancel) {
        Request request = connection.streamRequests.get(cancel.tag);
        if (request != null) {
            if (request.stopWaiting()) {
                connection.streamRequests.remove(cancel.tag);
                effects.send(connection.id, Core.SLOT, new ToNode.Cancelled(cancel.tag, true, EMPTY));
            }
            return;
        }
        for (Stream stream : opened.values()) {
            boolean matches = cancel.tag != 0
                    ? stream.opener.connection == connection && stream.opener.tag == cancel.tag
                    : Arrays.equals(stream.opener.token, cancel.token);
            if (matches) {
                close(stream);
                return;
            }
        }
    }

    /** Ends a request after its result was handed to the transport. */
    void written(long id) {
        Request request = replying.remove(id);
        if (request != null) {
            request.caller.connection.streamRequests.remove(request.caller.tag);
        }
    }

    void attached(Connection connection) {
        if (!connections.contains(connection)) {
            connections.add(connection);
        }
        if (count() > 0) {
            reportCount(connection);
        }
    }

    /** Handles the loss of a connection or its session. Streams stay open. */
    void connectionLost(Connection connection) {
        connections.remove(connection);
        for (Request request : connection.streamRequests.values()) {
            request.stopWaiting();
            replying.remove(request.id);
        }
        connection.streamRequests.clear();
        for (Stream stream : opened.values()) {
            if (stream.opener.connection == connection) {
                stream.opener.connection = null;
            }
        }
    }

    /** Replies to the reads that have waited long enough, and closes idle streams. */
    void expire(long now) {
        if (now < wakeAt) {
            return;
        }
        wakeAt = Limits.NEVER;
        for (Stream stream : new ArrayList<>(opened.values())) {
            if (stream.idleAt <= now) {
                close(stream);
            } else if (!stream.isClosed) {
                serve(stream, now);
            }
        }
    }

    void closeAll() {
        for (Stream stream : new ArrayList<>(opened.values())) {
            close(stream);
        }
    }

    private void read(Stream stream, Request request, StreamControl read, long remaining, long now) {
        int limit = Math.min(Limits.STREAM_PART_BYTES, request.caller.connection.maxPayload);
        int maxBytes = (int) Math.min(read.maxBytes, limit);
        request.buffer = stream.buffer;
        StreamBuffer.Reply<Request> immediate =
                stream.buffer.read(request, read.part, read.received, maxBytes, remaining, now);
        if (immediate != null) {
            reply(immediate.request, outcome(stream, immediate));
        }
        serve(stream, now);
    }

    private void serve(Stream stream, long now) {
        StreamBuffer<Request> buffer = stream.buffer;
        for (StreamBuffer.Reply<Request> next = buffer.nextReply(now); next != null; next = buffer.nextReply(now)) {
            reply(next.request, outcome(stream, next));
        }
        wakeAt = Math.min(wakeAt, Math.min(stream.idleAt, buffer.wakeAt()));
    }

    private static Outcome outcome(Stream stream, StreamBuffer.Reply<Request> reply) {
        switch (reply.status) {
            case DATA: return StreamControl.reply("data", reply.payload, "");
            case LAST: return StreamControl.reply("last", reply.payload, "");
            case WAIT: return StreamControl.reply("wait", EMPTY, "");
            // The caller has received output, so a rejection becomes an ordinary error.
            case FAILED: return Outcome.error(stream.buffer.failure()).withCode(stream.errorCode, false);
            default: return Outcome.error("the stream's parts were read or acknowledged out of order");
        }
    }

    private void reply(Request request, Outcome outcome) {
        Connection connection = request.caller.connection;
        request.buffer = null;
        replying.put(request.id, request);
        // A repeated read can arrive through a node with a lower limit than the part was cut for.
        effects.sendResult(connection.id, request.id,
                request.caller.result(outcome.limitedTo(connection.maxPayload)));
    }

    private void close(Stream stream) {
        if (stream.isClosed) {
            return;
        }
        stream.isClosed = true;
        byId.remove(stream.id);
        for (Request request : stream.buffer.close()) {
            reply(request, GONE);
        }
        if (stream.isRunning) {
            effects.abort(stream.execution);
        } else {
            release(stream);
        }
    }

    private void release(Stream stream) {
        opened.remove(stream.execution);
        reportCount();
    }

    private void reportCount() {
        for (Connection connection : connections) {
            reportCount(connection);
        }
    }

    private void reportCount(Connection connection) {
        if (connection.isAttached() && connection.phase != Connection.Phase.ENDING) {
            effects.send(connection.id, Core.SLOT, new ToNode.Streams(count()));
        }
    }

    /** The streamed reply of one execution. */
    static final class Stream {
        final OutputQueue output = new OutputQueue(Limits.STREAM_WINDOW_BYTES);
        private final StreamBuffer<Request> buffer = new StreamBuffer<>(output);
        private final String id;
        private final long execution;
        private final String action;
        private final Execution.Caller opener;
        /** When the stream is closed unless a request arrives. */
        private long idleAt;
        private boolean isRunning = true;
        private boolean isClosed;
        private String errorCode = "";

        private Stream(String id, Execution opening) {
            this.id = id;
            this.execution = opening.id;
            this.action = opening.request.action;
            this.opener = opening.callers.get(0);
        }
    }

    /** A request whose result has not been handed to the transport. */
    static final class Request {
        private final long id;
        private final Execution.Caller caller;
        /** The buffer in which this read waits, or null. */
        private StreamBuffer<Request> buffer;

        private Request(long id, Execution.Caller caller) {
            this.id = id;
            this.caller = caller;
        }

        /** Returns false if the request already has its result. */
        private boolean stopWaiting() {
            return buffer != null && buffer.cancel(this);
        }
    }
}
