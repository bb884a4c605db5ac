package rollcall.device.internal.core;

import java.util.ArrayList;
import java.util.List;
import rollcall.device.internal.session.Assembly;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.ToNode;

/** An admitted call, and any duplicates that wait for the same handler. */
final class Execution {
    enum Stage {
        /** Chunks of the payload are outstanding. */
        RECEIVING,
        RUNNING,
        /** The handler is being aborted. */
        STOPPING,
        /** The result is queued for the transport. */
        REPLYING
    }

    final long id;
    final FromNode.Call request;
    final long deadline;
    /** Never empty. The first caller holds the capacity. */
    final List<Caller> callers = new ArrayList<>(1);
    Stage stage = Stage.RUNNING;
    /** Set while {@code RECEIVING}. */
    Assembly assembly;
    /** Set while {@code REPLYING}. */
    ToNode.Result result;
    /** Set if the handler has started, and the caller has asked for a stream. */
    Streams.Stream stream;

    Execution(long id, FromNode.Call request, long deadline, Caller first) {
        this.id = id;
        this.request = request;
        this.deadline = deadline;
        callers.add(first);
    }

    /** The identifiers that the node assigned to one call. */
    static final class Caller {
        final long tag;
        final byte[] token;
        /** Null after the connection was lost. */
        Connection connection;
        private final long epoch;

        Caller(Connection connection, FromNode.Call call) {
            this.connection = connection;
            this.tag = call.tag;
            this.token = call.token;
            this.epoch = call.epoch;
        }

        /** Addresses an outcome to this call. A call from an earlier connection has tag 0. */
        ToNode.Result result(Outcome outcome) {
            return new ToNode.Result(connection == null ? 0 : tag, token, epoch, outcome);
        }
    }
}
