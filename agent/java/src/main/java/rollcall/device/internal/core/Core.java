package rollcall.device.internal.core;

import java.net.ProtocolException;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.ToNode;

/**
 * The entry point of the state machine: input dispatch, the session lifecycle and shutdown.
 *
 * <p>The driver calls {@link #begin} with the current time, then one or more inputs, and then
 * {@link #settle}, which performs whatever has become due: timeouts, attaches, profile updates,
 * dials and shutdown. This class is not thread-safe.
 */
public final class Core {
    /** The device's slot on every connection. Slot 0 refers to the connection itself. */
    public static final int SLOT = 1;
    public static final String HEALTH_ACTION = "rollcall.health";
    public static final String STREAM_ACTION = "rollcall.stream";
    public static final String ANY_ACTION = "*";

    private enum Stage {
        RUNNING,
        /** Waits for the accepted calls, until their deadlines. The grace period begins afterwards. */
        AWAITING_CALLS,
        AWAITING_HANDLERS,
        DETACHING,
        DONE
    }

    private final Effects effects;
    private final Session session;
    private final Calls calls;
    private final Connections connections;
    private Stage stage = Stage.RUNNING;
    /** The deadline of an awaited call, or the end of the grace period. */
    private long stopAt;
    /** The payload limit in the latest {@code Welcome}. */
    private int maxPayload = Limits.PAYLOAD_BYTES;
    private long updateNumber;
    private long now;
    private double random;

    public Core(Effects effects, Session session, List<String> servers) {
        this.effects = effects;
        this.session = session;
        this.calls = new Calls(effects, session);
        this.connections = new Connections(effects, session, calls, servers);
    }

    /** Sets the time, and a random number from 0 to 1, for the following inputs. */
    public void begin(long time, double randomNumber) {
        now = time;
        random = randomNumber;
    }

    /** Input: a timer has fired. */
    public void tick() {
        calls.expire(now);
        calls.streams.expire(now);
    }

    /** Input: the connection is open, and {@code Hello} is being sent. */
    public void connected(int id) {
        Connection connection = connections.get(id);
        if (connection != null && connection.phase == Connection.Phase.DIALLING) {
            connection.enter(Connection.Phase.GREETING, now + Limits.WELCOME_TIMEOUT);
            connections.dialDuration = Math.min(now - connection.lastReceived, Limits.SUSPECT_DIAL_EXTENSION);
            connection.lastReceived = now;
        }
    }

    /** Input: the connection could not be opened, or was lost. */
    public void lost(int id, Loss loss) {
        Connection connection = connections.get(id);
        if (connection != null) {
            connections.lost(connection, loss, now, random);
        }
    }

    /** Input: the platform has switched to another network, or has lost its network. */
    public void networkChanged(boolean isAvailable) {
        connections.networkChanged(isAvailable, now, random);
    }

    /** Input: a handler has written to its {@code OutputQueue}, which asked for a notification. */
    public void produced(long call, String contentType) {
        calls.produced(call, contentType, maxPayload(), connections.forReplays(), now);
    }

    /** Input: a handler has ended. {@code outcome} is null if it was aborted. */
    public void finished(long call, Outcome outcome) {
        calls.finished(call, outcome == null ? null : outcome.limitedTo(maxPayload()), connections.forReplays(), now);
    }

    /** Input: the last part of a result was handed to the transport. */
    public void written(long call) {
        calls.written(call, now);
    }

    /** Input: the application has changed the device's actions. */
    public void setActions(Collection<String> actions, Map<String, String> descriptions) {
        session.profile = session.profile.withActions(actions, descriptions);
    }

    /** Input: the application has changed the device's labels. */
    public void setLabels(Map<String, String> labels) {
        session.profile = session.profile.withLabels(labels);
    }

    /** Input: the addresses that an earlier instance learned have been read. */
    public void restoreServers(List<String> addresses) {
        connections.servers.restore(addresses);
    }

    /**
     * Input: the application requests a shutdown, in which running handlers have {@code grace} to finish.
     * If that is negative, they have until their deadlines.
     */
    public void stop(long grace) {
        if (stage == Stage.RUNNING) {
            stage = Stage.AWAITING_CALLS;
            connections.stop(now);
        }
        if (stage == Stage.AWAITING_CALLS && grace >= 0) {
            stage = Stage.AWAITING_HANDLERS;
            stopAt = now + grace;
        }
    }

    /** Input: a large frame is still arriving. Its bytes count as a heartbeat, and the node's ping waits behind it. */
    public void receiving(int id) {
        Connection connection = connections.get(id);
        if (connection != null && connection.phase != Connection.Phase.ENDING) {
            connection.lastReceived = now;
            effects.send(id, 0, new ToNode.Pong(0));
        }
    }

    /** Input: the node has acknowledged a part of a large result, which counts as a heartbeat. */
    public void progressed(int id) {
        Connection connection = connections.get(id);
        if (connection != null) {
            connection.lastReceived = now;
        }
    }

    /** Input: a frame has arrived. */
    public void received(int id, FromNode frame) {
        Connection connection = connections.get(id);
        if (connection == null) {
            return;
        }
        connection.lastReceived = now;
        // A closing connection cannot carry responses, so ignore its frames.
        if (connection.phase == Connection.Phase.ENDING) {
            return;
        }
        if (frame instanceof FromNode.Ping) {
            effects.send(id, 0, new ToNode.Pong(((FromNode.Ping) frame).number));
            connection.acks.requestForResults();
        } else if (frame instanceof FromNode.AckRequest) {
            effects.send(id, 0, new ToNode.Ack(TimeUnit.NANOSECONDS.toMillis(now)));
        } else if (frame instanceof FromNode.Ack) {
            calls.finishedCalls.acknowledged(connection.acks, now);
        } else if (frame instanceof FromNode.Welcome) {
            welcome(connection, (FromNode.Welcome) frame);
        } else if (frame instanceof FromNode.GoAway) {
            goAway(connection, (FromNode.GoAway) frame);
        } else if (frame instanceof FromNode.Reauth) {
            effects.renew(id);
        } else if (frame instanceof FromNode.Window) {
            effects.setWindow(id, ((FromNode.Window) frame).bytes);
        } else if (frame.slot == SLOT) {
            receivedInSlot(connection, frame);
        }
    }

    /** Performs the work that is due in the current state. */
    public void settle() {
        connections.dropTimedOut(now, random);
        connections.promote(now);
        attachIfDue(connections.primary);
        attachIfDue(connections.replacement);
        if (stage == Stage.RUNNING) {
            sendUpdates();
        }
        connections.endIdle(now);
        connections.dialIfDue(now, random);
        if (session.isOver) {
            stop(0);
        }
        if (stage == Stage.AWAITING_CALLS) {
            stopAt = calls.awaitedDeadline(now);
            if (stopAt == Limits.NEVER) {
                stop(Limits.STOP_GRACE);
            }
        }
        if (stage == Stage.AWAITING_HANDLERS && (now >= stopAt || calls.size() == 0 && connections.confirmClose())) {
            stage = Stage.DETACHING;
            calls.abortAll();
            connections.detach(now);
        }
        if (stage == Stage.DETACHING && connections.all.isEmpty()) {
            stage = Stage.DONE;
            connections.stopPermanently(null, "");
            effects.done();
        }
        calls.sendCredit();
    }

    /** Returns the time of the next {@link #tick}, or {@link Limits#NEVER}. */
    public long wakeAt() {
        boolean isStopping = stage == Stage.AWAITING_CALLS || stage == Stage.AWAITING_HANDLERS;
        long earliest = Math.min(isStopping ? stopAt : Limits.NEVER, connections.nextDial());
        earliest = Math.min(earliest, calls.streams.wakeAt());
        for (Connection connection : connections.all) {
            earliest = Math.min(earliest, connection.deadline());
        }
        if (canAttach(connections.primary) || canAttach(connections.replacement)) {
            earliest = Math.min(earliest, session.retryAt);
        }
        return earliest;
    }

    /** Returns the size limit for replies. */
    public int maxPayload() {
        return maxPayload;
    }

    /** Returns the number of calls and streams. */
    public int callCount() {
        return calls.size();
    }

    public boolean isAttached() {
        return connections.attached() != null;
    }

    /** Input: events on the connection are waiting for an acknowledgement. */
    public void requestAck(int id) {
        Connection connection = connections.get(id);
        if (connection != null && connection.phase != Connection.Phase.ENDING) {
            connection.acks.requestIfIdle();
        }
    }

    /** Returns the connection for events, or 0 if there is none. */
    public int eventConnection() {
        Connection connection = connections.attached();
        return connection != null ? connection.id : 0;
    }

    private void receivedInSlot(Connection connection, FromNode frame) {
        if (frame instanceof FromNode.Call) {
            calls.call(connection, (FromNode.Call) frame, connections.isStopping, now);
        } else if (frame instanceof FromNode.Chunk) {
            try {
                calls.chunk(connection, (FromNode.Chunk) frame, now);
            } catch (ProtocolException e) {
                effects.drop(connection.id);
                connections.lost(connection, new Loss(e.getMessage()), now, random);
            }
        } else if (frame instanceof FromNode.Cancel) {
            FromNode.Cancel cancel = (FromNode.Cancel) frame;
            calls.cancel(connection, cancel);
            if (cancel.tag != 0) {
                effects.cancelResult(connection.id, cancel.tag);
            }
        } else if (frame instanceof FromNode.Resend) {
            resend(connection, (FromNode.Resend) frame);
        } else if (frame instanceof FromNode.Credit) {
            effects.addCredit(connection.id, ((FromNode.Credit) frame).tag, ((FromNode.Credit) frame).bytes);
        } else if (frame instanceof FromNode.Attached) {
            attached(connection, (FromNode.Attached) frame);
        } else if (frame instanceof FromNode.Closed) {
            closed(connection, (FromNode.Closed) frame);
        } else if (frame instanceof FromNode.Superseded) {
            superseded(connection, (FromNode.Superseded) frame);
        } else if (frame instanceof FromNode.Updated
                && ((FromNode.Updated) frame).updateNumber == connection.pendingUpdate) {
            connection.pendingUpdate = 0;
        }
    }

    /** Sends the requested results, and names the calls that never arrived, unless they still can. */
    private void resend(Connection connection, FromNode.Resend resend) {
        calls.finishedCalls.replayRequested(effects, connection, resend.tokens);
        ToNode.Attach lists = new ToNode.Attach();
        connections.listUnacknowledged(lists);
        calls.listIn(lists, now);
        List<byte[]> missing = lists.unlisted(resend.tokens);
        if (!missing.isEmpty() && !connections.hasOtherSession(connection)) {
            effects.send(connection.id, SLOT, new ToNode.Missing(missing, resend.epoch));
        }
    }

    private boolean canAttach(Connection connection) {
        return connection != null && connections.needsSession()
                && connection.phase == Connection.Phase.OPEN && connection.slot == Connection.Slot.FREE;
    }

    private void attachIfDue(Connection connection) {
        if (!canAttach(connection) || session.retryAt > now) {
            return;
        }
        connection.slot = Connection.Slot.ATTACHING;
        connection.slotSince = now;
        connection.profile = session.profile;
        connection.pendingUpdate = 0;
        ToNode.Attach attach = session.nextAttach();
        connections.listUnacknowledged(attach);
        calls.listIn(attach, now);
        attach.listsAll &= !connections.hasOtherSession(connection);
        attach.stopping = connections.isStopping;
        effects.send(connection.id, SLOT, attach);
    }

    /** Sends a changed profile. Nodes commit updates concurrently, so only one may be unconfirmed. */
    private void sendUpdates() {
        for (Connection connection : connections.all) {
            if (connection.profile != session.profile && connection.pendingUpdate == 0
                    && connection.isAttached() && connection.phase == Connection.Phase.OPEN) {
                if (!session.profile.isEquivalentTo(connection.profile)) {
                    connection.pendingUpdate = ++updateNumber;
                    effects.send(connection.id, SLOT, new ToNode.Update(updateNumber, session.profile));
                }
                connection.profile = session.profile;
            }
        }
    }

    private void welcome(Connection connection, FromNode.Welcome welcome) {
        if (connection.phase != Connection.Phase.DIALLING && connection.phase != Connection.Phase.GREETING) {
            return;
        }
        connection.welcome(welcome);
        maxPayload = connection.maxPayload;
        connections.refusals = 0;
        connections.servers.learn(welcome.deviceAddrs);
        long resumeWindow = welcome.resumeWindow == FromNode.UNSET ? Limits.RESUME_WINDOW : welcome.resumeWindow;
        calls.finishedCalls.configure(connection.heartbeat, resumeWindow);
        int chunkBytes = welcome.chunkBytes > 0 ? welcome.chunkBytes : Limits.CHUNK_BYTES;
        effects.setChunkBytes(connection.id, chunkBytes);
    }

    private void attached(Connection connection, FromNode.Attached attached) {
        if (!connection.isInUse()) {
            return;
        }
        session.attached(attached);
        effects.reportAttached(connection.node, attached);
        if (connection.isAttached()) {
            // The session continues under a new epoch. The node does not confirm an update for the
            // previous epoch, so send that again.
            if (connection.pendingUpdate != 0) {
                connection.pendingUpdate = 0;
                connection.profile = null;
            }
            calls.streams.attached(connection);
            return;
        }
        connection.slot = Connection.Slot.ATTACHED;
        connection.slotSince = now;
        connection.acceptsReplays = attached.resumed || attached.replay;
        connections.servers.markGood(connection.server);
        if (connections.isStopping) {
            connection.announceStop(effects);
        }
        calls.streams.attached(connection);
        if (connection.acceptsReplays) {
            calls.finishedCalls.replayUnsent(effects, connection);
        }
    }

    /** Handles a refused attach or a closed session according to its close code. */
    private void closed(Connection connection, FromNode.Closed closed) {
        if (connection.slot == Connection.Slot.FREE) {
            return;
        }
        if (connection.isStable(now)) {
            session.failures = 0;
        }
        boolean hadSession = connection.slot != Connection.Slot.ATTACHING;
        connection.slot = Connection.Slot.FREE;
        calls.connectionLost(connection, now);
        if (hadSession) {
            effects.discard(connection.id);
        }
        if (session.isOver) {
            return;
        }
        if (hadSession && connections.isOtherInUse(connection)) {
            // The device has moved to another connection, so this was expected.
            connection.slot = Connection.Slot.SUPERSEDED;
            connections.resendUnsent();
            return;
        }
        if (closed.code.reconnect == CloseCode.Reconnect.NEVER) {
            connections.stopPermanently(closed.code, closed.message);
            return;
        }
        long delay = attachDelay(closed);
        session.failures++;
        session.retryAt = now + delay;
        connections.mayReturn &= delay <= Limits.UNATTACHED_KEEP_OPEN;
        if (isAttached()) {
            session.unreported = closed;
        } else {
            effects.reportRefused(closed.code, closed.message, delay);
        }
        if (closed.code.reconnect == CloseCode.Reconnect.ELSEWHERE || !closed.tryAddrs.isEmpty()) {
            connections.servers.avoid(connection.server);
            connections.servers.prefer(closed.tryAddrs, random);
            connections.end(connection, now);
        }
    }

    private long attachDelay(FromNode.Closed closed) {
        if (closed.retryAfter != FromNode.UNSET) {
            return Backoff.advised(closed.retryAfter, random);
        }
        switch (closed.code.reconnect) {
            case AFTER_MINUTE: return Backoff.superseded(random);
            case SLOWLY: return Backoff.refused(session.failures, random);
            default: return Backoff.dial(session.failures, connections.servers.size(), random);
        }
    }

    private void superseded(Connection connection, FromNode.Superseded superseded) {
        String message = "a newer session of the device exists, epoch " + superseded.winnerEpoch;
        if (!superseded.sameInstance) {
            FromNode.Closed closed = new FromNode.Closed();
            closed.code = CloseCode.SUPERSEDED;
            closed.message = message;
            closed(connection, closed);
        } else if (connection.isInUse()) {
            connection.slot = Connection.Slot.SUPERSEDED;
            if (!connections.isOtherInUse(connection)) {
                // The newer session's connection was lost before Attached arrived. Only a new
                // connection has a free slot.
                connections.dialAt = now + Backoff.dial(0, 1, random);
                connections.leave(connection, now);
                connections.reportWait(CloseCode.UNSPECIFIED, message, now);
            }
        }
    }

    /** If the node is draining, a new connection is opened before this one closes. */
    private void goAway(Connection connection, FromNode.GoAway goAway) {
        if (connection.phase == Connection.Phase.RETIRING) {
            return;
        }
        if (goAway.code.reconnect == CloseCode.Reconnect.ELSEWHERE) {
            connections.servers.avoid(connection.server);
        }
        connections.servers.prefer(goAway.preferAddrs, random);
        long advised = goAway.reconnectAfter > 0 ? Backoff.advised(goAway.reconnectAfter, random) : 0;
        if (goAway.code == CloseCode.GOING_AWAY && connection.isOpenOrLeaving() && connection == connections.primary) {
            connection.phase = Connection.Phase.LEAVING;
            connections.dialAt = now + (advised > 0 ? advised : Backoff.dial(0, 1, random));
            return;
        }
        Loss loss = new Loss(connection.server + " is ending the connection: " + goAway.message, goAway.code, false);
        loss.advisedDelay = advised;
        effects.drop(connection.id);
        connections.lost(connection, loss, now, random);
    }
}
