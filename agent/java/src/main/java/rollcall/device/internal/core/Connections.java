package rollcall.device.internal.core;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.ToNode;

/**
 * Opens, replaces and closes connections.
 *
 * <p>At most one connection is the <em>primary</em>, which receives calls. When a node drains, a
 * <em>replacement</em> is opened beside it, and promoted once the device has attached there. The
 * previous primary then retires: it stays open until its node has confirmed the move and
 * acknowledged the last result. Failed connections are retried with jittered exponential backoff.
 */
final class Connections {
    final Servers servers;
    /** Oldest first. Copy-on-write, because connections are removed during iteration. */
    final List<Connection> all = new CopyOnWriteArrayList<>();
    Connection primary;
    Connection replacement;
    /** The earliest time of the next dial. */
    long dialAt;
    /** How long the last successful dial took. */
    long dialDuration;
    /** The number of consecutive connections whose credentials were rejected. */
    int refusals;
    boolean isStopping;
    /** True if the stopping device may reconnect to deliver its results. */
    boolean mayReturn;

    private final Effects effects;
    private final Session session;
    private final Calls calls;
    private int lastId;
    /** The number of consecutive failed connections. */
    private int failures;
    private boolean hasNetwork = true;

    Connections(Effects effects, Session session, Calls calls, List<String> servers) {
        this.effects = effects;
        this.session = session;
        this.calls = calls;
        this.servers = new Servers(servers);
    }

    /** Returns null if the connection has been lost. */
    Connection get(int id) {
        for (Connection connection : all) {
            if (connection.id == id) {
                return connection;
            }
        }
        return null;
    }

    /** Returns the newest connection on which the device is attached, or null. */
    Connection attached() {
        Connection newest = null;
        for (Connection connection : all) {
            if (connection.isAttached() && connection.phase != Connection.Phase.ENDING) {
                newest = connection;
            }
        }
        return newest;
    }

    /** Returns true if the device is attached or attaching on another connection. */
    boolean isOtherInUse(Connection connection) {
        for (Connection other : all) {
            if (other != connection && other.phase != Connection.Phase.ENDING && other.isInUse()) {
                return true;
            }
        }
        return false;
    }

    /** Returns true if calls can still arrive on another connection. */
    boolean hasOtherSession(Connection connection) {
        for (Connection other : all) {
            if (other != connection && other.phase != Connection.Phase.ENDING && other.slot != Connection.Slot.FREE) {
                return true;
            }
        }
        return false;
    }

    /** Begins the shutdown. */
    void stop(long now) {
        isStopping = true;
        // An idle device that has already failed to reach every server does not wait for them.
        boolean isOffline = !hasNetwork || failures > servers.size();
        boolean isDue = session.retryAt <= now + Limits.UNATTACHED_KEEP_OPEN;
        mayReturn = attached() != null || isDue && (!isOffline || calls.size() > 0);
        for (Connection connection : all) {
            connection.announceStop(effects);
        }
    }

    /** Returns true if the device should be attached. A stopping device has to owe results. */
    boolean needsSession() {
        return !session.isOver
                && (!isStopping || mayReturn && (calls.size() > 0 || calls.finishedCalls.hasUnsent()));
    }

    /** Returns the time of the next dial, or {@link Limits#NEVER} if none is needed. */
    long nextDial() {
        boolean isSettled = primary != null && primary.phase != Connection.Phase.LEAVING;
        if (isSettled || replacement != null || !needsSession()) {
            return Limits.NEVER;
        }
        return Math.max(dialAt, session.retryAt);
    }

    void dialIfDue(long now, double random) {
        if (nextDial() > now) {
            return;
        }
        Connection connection = new Connection(effects, ++lastId, servers.next(random));
        connection.lastReceived = now;
        if (attached() == null) {
            effects.reportConnecting(connection.server);
        }
        if (servers.takeSuspicion(connection.server)) {
            connection.phaseDeadline = now + Limits.SUSPECT_DIAL_TIMEOUT + dialDuration;
        }
        all.add(connection);
        if (primary == null) {
            primary = connection;
        } else {
            replacement = connection;
        }
        effects.dial(connection.id, connection.server);
    }

    /** Promotes the replacement. If the primary is attached, waits until the replacement is too. */
    void promote(long now) {
        if (replacement == null || replacement.phase != Connection.Phase.OPEN
                || primary.isAttached() && !replacement.isAttached()) {
            return;
        }
        primary.enter(Connection.Phase.RETIRING, now + Limits.RETIRE_TIMEOUT);
        primary = replacement;
        replacement = null;
    }

    /**
     * Closes retiring connections without pending results, and unattached ones if no attach is due
     * soon. A retiring connection is in use until its node confirms the move, because calls from
     * that node may be in transit.
     */
    void endIdle(long now) {
        boolean attachesSoon = !session.isOver && session.retryAt <= now + Limits.UNATTACHED_KEEP_OPEN;
        for (Connection connection : all) {
            boolean mayEnd = connection.phase == Connection.Phase.RETIRING
                    || connection.phase == Connection.Phase.OPEN && !attachesSoon;
            if (mayEnd && !connection.isInUse() && !connection.hasResultsDue()
                    && (connection.phase == Connection.Phase.OPEN || connection.confirmClose())) {
                end(connection, now);
            }
        }
    }

    /** Arranges to replace a connection. If it is needed, it stays open until the replacement is ready. */
    void leave(Connection connection, long now) {
        if (connection != primary && connection.phase == Connection.Phase.OPEN) {
            end(connection, now);
        } else if (!connection.isInUse() && !connection.hasResultsDue()) {
            // Results may still be in transit, so endIdle closes it after their acknowledgement.
            connection.enter(Connection.Phase.RETIRING, now + Limits.RETIRE_TIMEOUT);
            clearRole(connection);
        } else if (connection.phase == Connection.Phase.OPEN) {
            connection.phase = Connection.Phase.LEAVING;
        }
    }

    /** Closes a connection after flushing its queued frames. */
    void end(Connection connection, long now) {
        connection.enter(Connection.Phase.ENDING, now + Limits.CLOSE_TIMEOUT);
        clearRole(connection);
        effects.end(connection.id);
    }

    void dropTimedOut(long now, double random) {
        for (Connection connection : all) {
            if (connection.deadline() <= now) {
                if (connection.timesOutBySilence()) {
                    servers.markSilent(connection.server);
                }
                effects.drop(connection.id);
                lost(connection, new Loss(connection.timeoutReason()), now, random);
            }
        }
    }

    /**
     * Drops all connections, because their sockets are bound to the previous network. Without a
     * network the device still dials occasionally, so that a missed notification cannot strand it.
     */
    void networkChanged(boolean isAvailable, long now, double random) {
        hasNetwork = isAvailable;
        for (Connection connection : all) {
            effects.drop(connection.id);
            all.remove(connection);
            calls.connectionLost(connection, now);
            clearRole(connection);
        }
        failures = 0;
        dialAt = isAvailable ? now : now + Backoff.offline(random);
        reportWait(CloseCode.UNSPECIFIED, isAvailable ? "the network has changed" : "there is no network", now);
    }

    void lost(Connection connection, Loss loss, long now, double random) {
        all.remove(connection);
        calls.connectionLost(connection, now);
        boolean hadRole = clearRole(connection);
        resendUnsent();
        if (!hadRole || !needsSession()) {
            return;
        }
        hasNetwork |= connection.phase != Connection.Phase.DIALLING;
        if (connection.isStable(now)) {
            session.failures = 0;
            failures = 0;
        }
        if (loss.code.reconnect == CloseCode.Reconnect.NEVER || loss.isFinal) {
            stopPermanently(loss.code, loss.message);
            return;
        }
        long delay;
        if (loss.code.reconnect == CloseCode.Reconnect.SLOWLY) {
            delay = Backoff.refused(refusals++, random);
        } else if (loss.code.reconnect == CloseCode.Reconnect.AFTER_MINUTE) {
            delay = Backoff.superseded(random);
        } else {
            delay = hasNetwork ? Backoff.dial(failures, servers.size(), random) : Backoff.offline(random);
        }
        failures++;
        // Keep a dial time that an earlier GoAway has set.
        if (connection.phase != Connection.Phase.LEAVING || dialAt <= now) {
            dialAt = now + (loss.advisedDelay > 0 ? loss.advisedDelay : delay);
        }
        reportWait(loss.code, loss.message, now);
    }

    /** Returns the connection for the results of calls from earlier connections, or null. */
    Connection forReplays() {
        return primary != null && primary.isAttached() && primary.acceptsReplays ? primary : null;
    }

    /** Sends the results that a lost connection or session has left, if the device is attached elsewhere. */
    void resendUnsent() {
        if (forReplays() != null) {
            calls.finishedCalls.replayUnsent(effects, primary);
        }
    }

    /** Adds the results that wait for an acknowledgement to {@code attach}. */
    void listUnacknowledged(ToNode.Attach attach) {
        for (Connection connection : all) {
            for (ToNode.Result result : connection.acks.results) {
                attach.finished.add(result.token);
            }
        }
    }

    /** Applies {@link Connection#confirmClose} to every connection, unless results are waiting for one. */
    boolean confirmClose() {
        if (attached() == null && needsSession()) {
            return false;
        }
        boolean isConfirmed = true;
        for (Connection connection : all) {
            isConfirmed &= connection.confirmClose();
        }
        return isConfirmed;
    }

    /** Reports that the device is waiting to reconnect, unless it is still attached. */
    void reportWait(CloseCode code, String message, long now) {
        if (!needsSession() || attached() != null) {
            return;
        }
        long retryIn = Math.max(Math.max(session.retryAt, dialAt), now) - now;
        boolean wasReported = session.retryAt > now + Limits.UNATTACHED_KEEP_OPEN;
        if (session.unreported != null) {
            effects.reportRefused(session.unreported.code, session.unreported.message, retryIn);
            session.unreported = null;
        } else if (!wasReported && code.reconnect == CloseCode.Reconnect.SLOWLY) {
            effects.reportRefused(code, message, retryIn);
        } else if (!wasReported) {
            effects.reportWaiting(message, retryIn);
        }
    }

    void stopPermanently(CloseCode code, String message) {
        if (!session.isOver) {
            session.isOver = true;
            effects.reportStopped(code, message);
        }
    }

    /** Ends the session and closes all connections. */
    void detach(long now) {
        mayReturn = false;
        for (Connection connection : all) {
            if (connection.phase == Connection.Phase.DIALLING) {
                effects.drop(connection.id);
                all.remove(connection);
                clearRole(connection);
            } else if (connection.phase != Connection.Phase.ENDING) {
                if (connection.isInUse()) {
                    effects.send(connection.id, Core.SLOT, new ToNode.Detach("the device is stopping"));
                }
                end(connection, now);
            }
        }
    }

    /** Returns true if the connection had a role. The replacement takes over from a lost primary. */
    private boolean clearRole(Connection connection) {
        if (connection == primary) {
            primary = replacement;
        } else if (connection != replacement) {
            return false;
        }
        replacement = null;
        return true;
    }
}
