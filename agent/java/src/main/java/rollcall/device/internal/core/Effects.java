package rollcall.device.internal.core;

import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.ToNode;

/** The outputs of the state machine. An implementation must not call {@link Core} from these methods. */
public interface Effects {
    /** Opens a connection and sends {@code Hello}. */
    void dial(int connection, String server);

    void setChunkBytes(int connection, int bytes);

    void addCredit(int connection, long tag, int bytes);

    /** Stops sending a large result, if one is queued. */
    void cancelResult(int connection, long tag);

    void setWindow(int connection, int bytes);

    /** Discards the connection's queued large results. */
    void discard(int connection);

    void send(int connection, int slot, ToNode frame);

    /** Sends a result. Unless {@code call} is {@code NO_CALL}, {@link Core#written} must follow. */
    void sendResult(int connection, long call, ToNode.Result result);

    /** Sends a new token. */
    void renew(int connection);

    /** Flushes the queued frames, and then closes the connection. */
    void end(int connection);

    /** Aborts the connection, which leaves the session resumable. */
    void drop(int connection);

    /**
     * Starts a handler. {@code deadline} may be {@link Limits#NEVER}. {@code output} is null unless
     * the reply may be streamed.
     */
    void start(long call, FromNode.Call request, long deadline, OutputQueue output);

    /** Stops a handler. {@link Core#finished} must still follow. */
    void abort(long call);

    void reportConnecting(String server);

    void reportAttached(String node, FromNode.Attached attached);

    void reportWaiting(String reason, long retryIn);

    void reportRefused(CloseCode code, String message, long retryIn);

    /** Reports that the device has stopped permanently. {@code code} is null after a requested stop. */
    void reportStopped(CloseCode code, String message);

    /** The device has stopped, and all of its connections are closed. */
    void done();
}
