package rollcall.device;

import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.Executor;
import rollcall.device.internal.core.Core;
import rollcall.device.internal.core.Limits;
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
    /** How long a handler may run past its deadline. The node normally cancels the call first. */
    private static final long DEADLINE_SLACK = Limits.SECOND / 2;
    private static final Outcome OUT_OF_MEMORY = Outcome.error(OutOfMemoryError.class.getName());
    private static final Handler HEALTH = new Handler() {
        @Override
        public Reply handle(Call call) {
            return Reply.empty();
        }
    };

    /** Grows while the device runs. */
    final Map<String, Handler> actions;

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
    private final Map<Long, Run> running = new HashMap<>();
    private final TreeSet<Run> byDeadline = new TreeSet<>();
    /** The IDs of calls that were aborted before their handlers started, until they are finished. */
    private final Queue<Long> unstarted = new ArrayDeque<>();
    /** The number of aborted handlers in {@link #running}. */
    private int aborted;

    Handlers(Worker worker, Device.Builder settings, Threads threads, Clock clock) {
        this.worker = worker;
        this.threads = threads;
        this.clock = clock;
        this.actions = new LinkedHashMap<>(settings.actions);
        this.compresses = settings.compresses;
        this.executor = settings.executor;
        this.pool = new ThreadPool(threads, "handler", executor == null ? settings.capacity : 1);
    }

    /** Starts a handler. Throws {@code OutOfMemoryError} if the pool has no thread and cannot start one. */
    void start(long id, FromNode.Call request, long deadline, int maxPayload) {
        Handler handler = Core.HEALTH_ACTION.equals(request.action) ? HEALTH : actions.get(request.action);
        Run run = new Run(id, handler != null ? handler : actions.get(Core.ANY_ACTION),
                new Call(request, deadline, clock), deadline, compresses && request.acceptGzip ? maxPayload : 0);
        running.put(id, run);
        if (deadline != Limits.NEVER) {
            byDeadline.add(run);
        }
        pool.submit(run.task);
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
        pool.shutDown();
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
    private final class Run implements Runnable, Comparable<Run> {
        final Task task = new Task();
        final Call call;
        final long deadline;
        final long id;
        private final Handler handler;
        /** The largest reply to compress. The node's limit applies before compression. */
        private final int compressUpTo;
        /** Set while the handler runs. Guarded by this object. */
        private Thread thread;
        private boolean isClaimed;

        Run(long id, Handler handler, Call call, long deadline, int compressUpTo) {
            this.id = id;
            this.handler = handler;
            this.call = call;
            this.deadline = deadline;
            this.compressUpTo = compressUpTo;
            task.run = this;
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
            Outcome outcome = call.isCancelled() ? null : invoke();
            synchronized (this) {
                thread = null;
            }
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
            }
            if (!claim(null)) {
                return false;
            }
            task.run = null;
            pool.remove(task);
            return true;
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
                Reply reply = handler.handle(call);
                if (reply == null) {
                    throw new NullPointerException("the handler returned null; return Reply.empty() instead");
                }
                Outcome outcome = Outcome.reply(reply.payload, reply.contentType, reply.metadata);
                return reply.payload.length <= compressUpTo ? Compression.compress(outcome) : outcome;
            } catch (Throwable e) {
                return call.isCancelled() ? null : failure("", e);
            }
        }

        private Outcome failure(String context, Throwable error) {
            try {
                Log.warn("the handler of \"" + call.action() + "\" failed", error);
                return Outcome.error(context + Log.describe(error));
            } catch (OutOfMemoryError e) {
                return OUT_OF_MEMORY;
            }
        }
    }
}
