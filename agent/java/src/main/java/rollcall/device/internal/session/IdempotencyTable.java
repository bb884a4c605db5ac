package rollcall.device.internal.session;

import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Queue;

/**
 * Deduplicates idempotent calls.
 *
 * <p>Calls with the same request ID share one execution while it runs, and get its cached result
 * for a limited time afterwards. If the result has been evicted but the call is still remembered, a
 * duplicate is refused rather than executed again.
 *
 * @param <E> a running execution
 * @param <R> a result
 */
public final class IdempotencyTable<E, R> {
    private final long maxBytes;
    private final int maxCalls;
    private final long retention;
    private final Map<String, Known<E, R>> running = new HashMap<>();
    /** Finished calls, oldest first. */
    private final Map<String, Known<E, R>> finished = new LinkedHashMap<>();
    /** The finished calls whose results have not been evicted, oldest first. */
    private final Queue<Known<E, R>> cached = new ArrayDeque<>();
    private long bytes;

    public IdempotencyTable(long maxBytes, int maxCalls, long retention) {
        this.maxBytes = maxBytes;
        this.maxCalls = maxCalls;
        this.retention = retention;
    }

    /** Hashes a call, to detect a request ID that is reused for a different one. */
    public static byte[] digest(String action, byte[] payload) {
        try {
            MessageDigest sha256 = MessageDigest.getInstance("SHA-256");
            sha256.update((action.length() + ":" + action).getBytes(StandardCharsets.UTF_8));
            return sha256.digest(payload);
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException("every Java platform has SHA-256", e);
        }
    }

    /** Returns the call with this request ID, or null if it is new. */
    public Known<E, R> find(String requestId, long now) {
        expire(now);
        Known<E, R> known = running.get(requestId);
        return known != null ? known : finished.get(requestId);
    }

    public void begin(String requestId, byte[] digest, E execution) {
        running.put(requestId, new Known<E, R>(digest, execution));
    }

    /** Forgets an execution that was stopped, so that a retry runs again. */
    public void forget(String requestId, E execution) {
        takeRunning(requestId, execution);
    }

    /** Caches the result of an execution, unless it has been forgotten. */
    public void finish(String requestId, E execution, R result, long size, long now) {
        Known<E, R> known = takeRunning(requestId, execution);
        if (known == null) {
            return;
        }
        known.execution = null;
        known.result = result;
        known.size = size;
        known.until = now + retention;
        finished.put(requestId, known);
        cached.add(known);
        bytes += size;
        expire(now);
        while (bytes > maxBytes) {
            evictOldestResult();
        }
    }

    /** Forgets the calls that have expired, or that exceed the maximum number. */
    public void expire(long now) {
        for (Iterator<Known<E, R>> each = finished.values().iterator(); each.hasNext();) {
            Known<E, R> oldest = each.next();
            if (oldest.until > now && finished.size() <= maxCalls) {
                return;
            }
            each.remove();
            if (oldest.result != null) {
                evictOldestResult();
            }
        }
    }

    private Known<E, R> takeRunning(String requestId, E execution) {
        Known<E, R> known = running.get(requestId);
        return known != null && known.execution == execution ? running.remove(requestId) : null;
    }

    private void evictOldestResult() {
        Known<E, R> oldest = cached.remove();
        bytes -= oldest.size;
        oldest.result = null;
    }

    /** A running or recently finished call. */
    public static final class Known<E, R> {
        private final byte[] digest;
        private E execution;
        private R result;
        private long size;
        private long until;

        Known(byte[] digest, E execution) {
            this.digest = digest;
            this.execution = execution;
        }

        public boolean matches(byte[] otherDigest) {
            return Arrays.equals(digest, otherDigest);
        }

        /** Returns the execution to join, or null if it has finished. */
        public E execution() {
            return execution;
        }

        /** Returns the cached result, or null if the call is running or its result was evicted. */
        public R result() {
            return result;
        }
    }
}
