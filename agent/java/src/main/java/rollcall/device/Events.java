package rollcall.device;

import java.util.ArrayDeque;
import java.util.Queue;
import rollcall.device.internal.core.Core;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.wire.ToNode;

/** Queues events within a byte budget. The worker's lock guards this class. */
final class Events {
    private static final int MAX_QUEUED_BYTES = 4 * Limits.MIB;
    /** Added to the payload of each event, so that the number of small events is bounded too. */
    private static final int OVERHEAD_BYTES = 1024;

    /** Events from the moment between the end of a session and the confirmation of its successor. */
    private final Queue<ToNode.Event> held = new ArrayDeque<>();
    private int heldBytes;

    /** Returns false if the event was dropped. */
    boolean send(Link link, ToNode.Event event) {
        if (link == null || link.eventBytes + charge(event) > MAX_QUEUED_BYTES) {
            return false;
        }
        link.eventBytes += charge(event);
        link.queue.push(Core.SLOT, event);
        link.wake();
        return true;
    }

    /** Returns false if the event was dropped. */
    boolean hold(ToNode.Event event) {
        if (heldBytes + charge(event) > MAX_QUEUED_BYTES) {
            return false;
        }
        heldBytes += charge(event);
        return held.add(event);
    }

    /** Sends the held events, or drops them if {@code link} is null. */
    void release(Link link) {
        while (!held.isEmpty()) {
            send(link, held.remove());
        }
        heldBytes = 0;
    }

    void written(Link link, ToNode.Event event) {
        link.eventBytes -= charge(event);
    }

    private static int charge(ToNode.Event event) {
        return OVERHEAD_BYTES + event.payload.length;
    }
}
