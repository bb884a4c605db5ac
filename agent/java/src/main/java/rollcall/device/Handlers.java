package rollcall.device;

import java.io.OutputStream;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import rollcall.device.internal.core.Core;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;

/**
 * Starts, tracks and aborts handlers. The worker's lock guards this class, but is never held while a
 * handler runs.
 *
 * <p>This is the error boundary: the state machine only receives valid outcomes, whatever a handler
 * throws, returns or does to its thread.
 */
final class Handlers {
    /** How long a stopped device waits for aborted handlers to run their {@code finally} blocks. */
    static final long CLEANUP_TIMEOUT = 2 * Limits.SECOND;

    /** How long a handler may run past its deadline. The node normally cancels the call first. */
    private static final long DEADLINE_SLACK = Limits.SECOND / 2;
    private static final String CANCELLED = "the call was cancelled, or its stream was closed";
    private static final Outcome OUT_OF_MEMORY = Outcome.error(OutOfMemoryError.class.getName());
    private static final Handler HEALTH = new Handler() {
        @Override
        public Reply handle(Call call) {
            return Reply.empty();
        }
    };

    /** Grows while the device runs. */
    final Map<String, Handler> actions;
    /** The descriptions of those actions that have one. */
    final Map<String, String> descriptions;

    private final Worker worker;
    private final Threads threads;
    private final Clock clock;
    private final boolean compresses;
    /** The application's executor, or null. */
    private final Executor executor;
    /**
     * Has one thread per unit of capacity, so a health call waits only if all handlers hang. With an
     * {@link #executor}, one thread passes the calls on, because {@code execute} may block.
     */
    private final ThreadPool pool;
    /** Runs health calls during streams, whose handlers may occupy all of {@link #pool} without hanging. */
    private final ThreadPool healthPool;
    private final Map<Long, Run> running = new HashMap<>();
    private final TreeSet<Run> byDeadline = new TreeSet<>();
    /** The IDs of calls that were aborted before their handlers started, until they are finished. */
    private final Queue<Long> unstarted = new ArrayDeque<>();
    /** The handlers that had not ended at {@link #shutDown}. */
    private final List<Run> unfinished = new ArrayList<>();
    /** The number of aborted handlers in {@link #running}. */
    private int aborted;

    Handlers(Worker worker, Device.Builder settings, Threads threads, Clock clock) {
        this.worker = worker;
        this.threads = threads;
        this.clock = clock;
        this.actions = new LinkedHashMap<>(settings.actions);
        this.descriptions = new LinkedHashMap<>(settings.descriptions);
        this.compresses = settings.compresses;
        this.executor = settings.executor;
        this.pool = new ThreadPool(threads, "handler", executor == null ? settings.capacity : 1);
        this.healthPool = executor == null ? new ThreadPool(threads, "health", 1) : pool;
    }

    /** Starts a handler. Throws {@code OutOfMemoryError} if the pool has no thread and cannot start one. */
    void start(long id, FromNode.Call request, long deadline, OutputQueue output, int maxPayload) {
        Handler handler = Core.HEALTH_ACTION.equals(request.action) ? HEALTH : actions.get(request.action);
        Run run = new Run(id, handler != null ? handler : actions.get(Core.ANY_ACTION),
                request, deadline, output, maxPayload);
        running.put(id, run);
        if (deadline != Limits.NEVER) {
            byDeadline.add(run);
        }
        (handler == HEALTH && isAnyStreaming() ? healthPool : pool).submit(run.task);
    }

    /** Lifts the deadline of a handler that has produced output. Returns false if it was aborted or has ended. */
    boolean markStreaming(long id, Call call) {
        Run run = running.get(id);
        if (run == null || run.call != call || call.isCancelled()) {
            return false;
        }
        if (!run.isStreaming) {
            run.isStreaming = true;
            byDeadline.remove(run);
            call.clearDeadline();
        }
        return true;
    }

    void abort(long id) {
        Run run = running.get(id);
        if (run == null || run.call.isCancelled()) {
            return;
        }
        byDeadline.remove(run);
        if (run.abort()) {
            running.remove(id);
            unstarted.add(id);
        } else {
            aborted++;
        }
    }

    /**
     * Finishes the calls that were aborted before their handlers started, because an executor may
     * have dropped them. Returns false if there were none.
     */
    boolean finishUnstarted(Core core) {
        boolean hasAny = !unstarted.isEmpty();
        while (!unstarted.isEmpty()) {
            core.finished(unstarted.remove(), null);
        }
        return hasAny;
    }

    /** Returns the number of handlers that were aborted, but have not returned. */
    int abortedCount() {
        return aborted;
    }

    /** Forgets a handler that has ended. Returns false if it was abandoned, and its ID may have been reused. */
    boolean finish(long id, Call call) {
        Run run = running.get(id);
        if (run == null || run.call != call) {
            return false;
        }
        running.remove(id);
        byDeadline.remove(run);
        aborted -= call.isCancelled() ? 1 : 0;
        return true;
    }

    /** Returns the time of the next {@link #abortOverdue}. */
    long wakeAt() {
        return byDeadline.isEmpty() ? Limits.NEVER : byDeadline.first().deadline + DEADLINE_SLACK;
    }

    void abortOverdue(long now) {
        while (wakeAt() <= now) {
            abort(byDeadline.pollFirst().id);
        }
    }

    /** Aborts all handlers, and ignores their outcomes. */
    void abandonAll() {
        for (Run run : running.values()) {
            run.abort();
        }
        running.clear();
        byDeadline.clear();
        unstarted.clear();
        aborted = 0;
    }

    void shutDown() {
        unfinished.addAll(running.values());
        abandonAll();
        pool.shutDown();
        healthPool.shutDown();
    }

    /**
     * Waits up to {@link #CLEANUP_TIMEOUT} for handlers to end, because the JVM does not wait for
     * their daemon threads. Call this after {@link #shutDown}, without the worker's lock.
     */
    void awaitCleanup() throws InterruptedException {
        long until = System.nanoTime() + CLEANUP_TIMEOUT;
        for (Run run : unfinished) {
            run.awaitEnd(until);
        }
        unfinished.clear();
    }

    private boolean isAnyStreaming() {
        for (Run run : running.values()) {
            if (run.isStreaming && !run.call.isCancelled()) {
                return true;
            }
        }
        return false;
    }

    /** A queued {@link Run}. It is emptied on abort, so that a stalled executor retains no payloads. */
    private final class Task implements Runnable {
        volatile Run run;

        @Override
        public void run() {
            if (executor == null) {
                execute();
                return;
            }
            try {
                executor.execute(new Runnable() {
                    @Override
                    public void run() {
                        execute();
                    }
                });
            } catch (Throwable e) {
                Run rejected = run;
                if (rejected != null) {
                    rejected.reject(e);
                }
            }
        }

        private void execute() {
            Run due = run;
            if (due != null && executor == null) {
                due.run();
            } else if (due != null) {
                threads.runAsOwn(due);
            }
        }
    }

    /** One execution of a handler. */
    private final class Run implements Runnable, Comparable<Run>, Call.StreamSource {
        final Task task = new Task();
        final Call call;
        final long deadline;
        final long id;
        boolean isStreaming;
        private final Handler handler;
        /** Null unless the caller has asked for a stream. */
        private final OutputQueue output;
        private final int maxPayload;
        /** The largest reply to compress. The node's limit applies before compression. */
        private final int compressUpTo;
        /** Set while the handler runs. Guarded by this object. */
        private Thread thread;
        private boolean isClaimed;
        /** Set once the handler has called {@link Call#stream}. */
        private volatile ReplyStream stream;

        Run(long id, Handler handler, FromNode.Call request, long deadline, OutputQueue output, int maxPayload) {
            this.id = id;
            this.handler = handler;
            this.call = new Call(request, deadline, clock, this);
            this.deadline = deadline;
            this.output = output;
            this.maxPayload = maxPayload;
            this.compressUpTo = compresses && request.acceptGzip ? maxPayload : 0;
            task.run = this;
        }

        @Override
        public synchronized OutputStream createStream(final String contentType) {
            if (stream != null || thread == null) {
                throw new IllegalStateException("Call.stream may be called only once, and only while the handler runs");
            }
            if (output == null) {
                stream = ReplyStream.collected(contentType, maxPayload);
            } else {
                stream = ReplyStream.streamed(contentType, output, new Runnable() {
                    @Override
                    public void run() {
                        worker.produced(id, call, contentType);
                    }
                });
            }
            if (call.isCancelled()) {
                stream.stop(CANCELLED);
            }
            return stream;
        }

        void reject(Throwable cause) {
            if (claim(null)) {
                worker.finished(id, call, failure("the executor rejected the call: ", cause));
            }
        }

        @Override
        public void run() {
            if (!claim(Thread.currentThread())) {
                return;
            }
            Outcome outcome = invoke();
            // An interrupt was meant for this call, and must not reach the thread's next task.
            Thread.interrupted();
            worker.finished(id, call, outcome);
        }

        /** Returns true if the handler has not started, in which case it never will. */
        synchronized boolean abort() {
            if (!call.isCancelled()) {
                call.cancel();
                if (thread != null) {
                    thread.interrupt();
                }
                if (stream != null) {
                    stream.stop(CANCELLED);
                }
            }
            if (!claim(null)) {
                return false;
            }
            task.run = null;
            pool.remove(task);
            return true;
        }

        synchronized void awaitEnd(long until) throws InterruptedException {
            while (thread != null && until - System.nanoTime() > 0) {
                TimeUnit.NANOSECONDS.timedWait(this, until - System.nanoTime());
            }
        }

        @Override
        public int compareTo(Run other) {
            return deadline != other.deadline ? Long.compare(deadline, other.deadline) : Long.compare(id, other.id);
        }

        /** Ensures that a call finishes once, even if an executor both runs and rejects it. */
        private synchronized boolean claim(Thread runner) {
            if (isClaimed) {
                return false;
            }
            isClaimed = true;
            thread = runner;
            return true;
        }

        private Outcome invoke() {
            try {
                Reply reply = handle();
                if (call.isCancelled()) {
                    return null;
                }
                if (reply == null && stream == null) {
                    throw new NullPointerException("the handler returned null; return Reply.empty() instead");
                }
                Outcome outcome = stream == null ? reply.outcome() : stream.outcome(reply);
                return outcome.payload.length <= compressUpTo ? Compression.compress(outcome) : outcome;
            } catch (Throwable e) {
                return call.isCancelled() ? null : failure("", e);
            }
        }

        private Reply handle() throws Exception {
            try {
                return call.isCancelled() ? null : handler.handle(call);
            } finally {
                synchronized (this) {
                    thread = null;
                    notifyAll();
                }
                if (stream != null) {
                    stream.end();
                }
            }
        }

        private Outcome failure(String context, Throwable error) {
            try {
                boolean isRejected = error instanceof RejectedException && (stream == null || !stream.hasBegun());
                String event = isRejected ? "rejected a call" : "failed";
                Log.warn("the handler of \"" + call.action() + "\" " + event, error);
                if (stream != null && stream.isTooLarge()) {
                    return stream.tooLarge();
                }
                if (!(error instanceof HandlerException)) {
                    return Outcome.error(context + Log.describe(error));
                }
                String message = error.getMessage() != null ? error.getMessage() : Log.describe(error);
                return Outcome.error(context + message).withCode(((HandlerException) error).code(), isRejected);
            } catch (OutOfMemoryError e) {
                return OUT_OF_MEMORY;
            }
        }
    }
}
