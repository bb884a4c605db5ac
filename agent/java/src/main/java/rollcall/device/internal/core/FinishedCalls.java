package rollcall.device.internal.core;

import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import rollcall.device.internal.session.SendQueue;
import rollcall.device.internal.wire.ToNode;

/**
 * The records of finished calls that session resumption needs: results to replay, and the tokens of
 * calls that ran.
 *
 * <p>If an {@code Attach} declares its lists complete, the node concludes that any unlisted call
 * never started. The lists are therefore marked incomplete whenever a token is evicted early.
 */
final class FinishedCalls {
    private final Expiring acknowledged = new Expiring(Limits.SENT_RESULTS, Limits.SENT_BYTES);
    private final Expiring unsent = new Expiring(Limits.UNSENT_RESULTS, Limits.UNSENT_BYTES);
    private final Expiring ended = new Expiring(Limits.ENDED_CALLS, 0);
    /** How long a caller may wait for a result that was sent into a dead connection. */
    private long callerWait;

    FinishedCalls() {
        configure(Limits.HEARTBEAT_INTERVAL, Limits.RESUME_WINDOW);
    }

    void configure(long heartbeat, long resumeWindow) {
        callerWait = heartbeat * Limits.DETECTION_INTERVALS + resumeWindow;
    }

    void recordEnded(byte[] token, long now) {
        ended.add(new Item(token, null, now + callerWait));
    }

    /** Keeps the results that an {@code Ack} covers, in case the node fails before it has forwarded them. */
    void acknowledged(Acks acks, long now) {
        for (ToNode.Result result : acks.acknowledge()) {
            recordEnded(result.token, now);
            acknowledged.add(new Item(result.token, result, now + callerWait));
        }
    }

    void keepUnsent(ToNode.Result result, long now) {
        unsent.add(new Item(result.token, result, now + Math.max(callerWait, Limits.UNSENT_RETENTION)));
    }

    boolean hasUnsent() {
        return !unsent.items.isEmpty();
    }

    void expire(long now) {
        acknowledged.expire(now);
        unsent.expire(now);
        ended.expire(now);
    }

    /** Fills in {@code finished}, {@code gone} and {@code listsAll}. {@code running} must be complete. */
    void listIn(ToNode.Attach attach, long now) {
        Set<ByteBuffer> listed = new HashSet<>();
        for (byte[] token : attach.running) {
            listed.add(ByteBuffer.wrap(token));
        }
        for (byte[] token : attach.finished) {
            listed.add(ByteBuffer.wrap(token));
        }
        for (Item item : results()) {
            attach.finished.add(item.token);
            listed.add(ByteBuffer.wrap(item.token));
        }
        for (Item item : ended.items) {
            if (listed.add(ByteBuffer.wrap(item.token))) {
                attach.gone.add(item.token);
            }
        }
        attach.listsAll = ended.incompleteUntil <= now;
    }

    /** Handles a {@code Resend} frame. */
    void replayRequested(Effects effects, Connection connection, List<byte[]> tokens) {
        Set<ByteBuffer> requested = new HashSet<>();
        for (byte[] token : tokens) {
            requested.add(ByteBuffer.wrap(token));
        }
        for (int left = acknowledged.items.size(); left > 0; left--) {
            Item item = acknowledged.removeOldest();
            if (requested.contains(ByteBuffer.wrap(item.token))) {
                resend(item.result, effects, connection);
            } else {
                acknowledged.add(item);
            }
        }
    }

    /** Sends the results that a lost connection has left. The node asks for the acknowledged ones that it needs. */
    void replayUnsent(Effects effects, Connection connection) {
        while (hasUnsent()) {
            resend(unsent.removeOldest().result, effects, connection);
        }
    }

    private void resend(ToNode.Result original, Effects effects, Connection connection) {
        ToNode.Result result = new ToNode.Result(0, original.token, original.epoch, original.outcome);
        connection.sendResult(effects, SendQueue.NO_CALL, result);
        connection.acks.add(result);
    }

    private List<Item> results() {
        List<Item> all = new ArrayList<>(acknowledged.items);
        all.addAll(unsent.items);
        return all;
    }

    private static final class Item {
        final byte[] token;
        final ToNode.Result result;
        final long until;

        Item(byte[] token, ToNode.Result result, long until) {
            this.token = token;
            this.result = result;
            this.until = until;
        }

        long size() {
            return result == null ? 0 : result.outcome.size();
        }
    }

    /** A queue that evicts its oldest items when they expire, or when it exceeds a bound. */
    private static final class Expiring {
        final Queue<Item> items = new ArrayDeque<>();
        /** The latest expiry time of any item that was evicted early. */
        long incompleteUntil;
        private final int maxCount;
        private final long maxBytes;
        private long bytes;

        Expiring(int maxCount, long maxBytes) {
            this.maxCount = maxCount;
            this.maxBytes = maxBytes;
        }

        void add(Item item) {
            // A health call has no token, and is not resumed.
            if (item.token.length == 0) {
                return;
            }
            items.add(item);
            bytes += item.size();
            while (items.size() > maxCount || bytes > maxBytes) {
                incompleteUntil = Math.max(incompleteUntil, removeOldest().until);
            }
        }

        void expire(long now) {
            while (!items.isEmpty() && items.element().until <= now) {
                removeOldest();
            }
        }

        Item removeOldest() {
            Item oldest = items.remove();
            bytes -= oldest.size();
            return oldest;
        }
    }
}
