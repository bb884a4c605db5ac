package rollcall.device;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import rollcall.device.internal.core.Core;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.wire.ToNode;

/**
 * Keeps each accepted event until a node has acknowledged it. The worker's lock guards this class.
 *
 * <p>If a connection is lost, its unacknowledged events are in doubt. A node that resumes the session
 * names the first one that is missing, and the rest are sent again. In any other case, sending them
 * could duplicate them, so they are replaced by a gap notice. The notice is kept like an event.
 */
final class Events {
    private static final int MAX_KEPT_BYTES = 8 * Limits.MIB;
    /** The size of the kept events at which an acknowledgement is requested before the next heartbeat. */
    private static final int ACK_BYTES = MAX_KEPT_BYTES / 32;
    /** Added to the payload of each event, so that the number of small events is bounded too. */
    private static final int OVERHEAD_BYTES = 1024;

    private final Deque<ToNode.Event> unsent = new ArrayDeque<>();
    private final List<ToNode.Event> inDoubt = new ArrayList<>();
    /** The connection of the newest session, which is the only one that can be resumed. */
    private int newest;
    private long lastNumber;
    private int bytes;

    /** Returns false if there is no capacity for the event. */
    boolean accept(ToNode.Event event) {
        if (bytes + charge(event) > MAX_KEPT_BYTES) {
            return false;
        }
        bytes += charge(event);
        return unsent.add(event);
    }

    /** Sends the waiting events, unless {@code link} is null. */
    void send(Link link) {
        while (link != null && !unsent.isEmpty()) {
            ToNode.Event event = unsent.remove().numbered(++lastNumber);
            link.events.add(event);
            link.queue.push(Core.SLOT, event);
            link.wake();
        }
    }

    /** Returns true if the link's events should be acknowledged before the next heartbeat. */
    boolean needsAck(Link link) {
        return link != null && bytes > ACK_BYTES && link.requestedEvents == 0 && !link.events.isEmpty();
    }

    /** Releases the events that an {@code Ack} covers. */
    void acknowledged(Link link) {
        release(link.events.subList(0, link.requestedEvents));
        link.requestedEvents = 0;
    }

    void lost(Link link) {
        if (link.id == newest) {
            inDoubt.addAll(link.events);
        } else {
            giveUp(link.events);
        }
    }

    void attached(Link link, long nextEvent) {
        newest = link.id;
        if (nextEvent == 0) {
            giveUp(inDoubt);
        }
        while (!inDoubt.isEmpty() && inDoubt.get(inDoubt.size() - 1).number >= nextEvent) {
            unsent.addFirst(inDoubt.remove(inDoubt.size() - 1));
        }
        release(inDoubt);
    }

    private void giveUp(List<ToNode.Event> events) {
        if (!events.isEmpty()) {
            release(events);
            unsent.addFirst(ToNode.Event.GAP);
        }
    }

    private void release(List<ToNode.Event> events) {
        for (ToNode.Event event : events) {
            bytes -= charge(event);
        }
        events.clear();
    }

    private static int charge(ToNode.Event event) {
        return event.isGap() ? 0 : OVERHEAD_BYTES + event.payload.length;
    }
}
