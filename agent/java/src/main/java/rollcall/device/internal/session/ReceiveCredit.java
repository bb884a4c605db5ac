package rollcall.device.internal.session;

import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Queue;

/**
 * Grants credit so that the memory of partially received payloads is bounded.
 *
 * <p>Payloads are admitted in order of arrival, and each gets credit for its whole remainder.
 * Partial grants could deadlock, with all memory held by incomplete payloads.
 *
 * @param <K> identifies a payload
 */
public final class ReceiveCredit<K> {
    private final long limit;
    private final Map<K, Integer> admitted = new HashMap<>();
    private final Map<K, Integer> waiting = new LinkedHashMap<>();
    private final Queue<Grant<K>> unsent = new ArrayDeque<>();
    private long admittedBytes;

    public ReceiveCredit(long limit) {
        this.limit = limit;
    }

    /** Registers a payload whose sender waits for credit. */
    public void begin(K key, int missing) {
        waiting.put(key, missing);
        admitWaiting();
    }

    /** Reserves memory for a payload whose sender does not wait. Returns false if it does not fit. */
    public boolean tryAdmit(K key, int missing) {
        // A payload above the limit is admitted only on its own.
        if (!admitted.isEmpty() && admittedBytes + missing > limit) {
            return false;
        }
        Integer previous = admitted.put(key, missing);
        admittedBytes += missing - (previous == null ? 0 : previous);
        return true;
    }

    /** Releases the reservation of a completed or abandoned payload. */
    public void end(K key) {
        Integer bytes = admitted.remove(key);
        admittedBytes -= bytes == null ? 0 : bytes;
        waiting.remove(key);
        admitWaiting();
    }

    /** Grants credit without a reservation, for a rejected payload whose chunks will be discarded. */
    public void letPass(K key, int missing) {
        if (missing > 0 && !admitted.containsKey(key) && !waiting.containsKey(key)) {
            unsent.add(new Grant<>(key, missing));
        }
    }

    /** Removes and returns the next grant to send, or null. */
    public Grant<K> nextGrant() {
        return unsent.poll();
    }

    private void admitWaiting() {
        for (Iterator<Map.Entry<K, Integer>> each = waiting.entrySet().iterator(); each.hasNext();) {
            Map.Entry<K, Integer> next = each.next();
            if (!tryAdmit(next.getKey(), next.getValue())) {
                return;
            }
            unsent.add(new Grant<>(next.getKey(), next.getValue()));
            each.remove();
        }
    }

    /** Credit for one payload. */
    public static final class Grant<K> {
        public final K key;
        public final int bytes;

        Grant(K key, int bytes) {
            this.key = key;
            this.bytes = bytes;
        }
    }
}
