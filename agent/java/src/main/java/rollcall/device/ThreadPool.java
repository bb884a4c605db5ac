package rollcall.device;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;

/**
 * A pool that starts threads on demand, and ends them after a minute without work.
 *
 * <p>Only one thread is woken at a time. It wakes the next one before it runs its task, if more are
 * queued. A blocked task therefore never delays another, and a burst of short tasks runs on a few
 * threads without a context switch for each. {@code ThreadPoolExecutor} offers only one of the two.
 */
final class ThreadPool implements Executor {
    private static final long IDLE_NANOS = TimeUnit.MINUTES.toNanos(1);

    private final Threads threads;
    private final String role;
    private final int maxThreads;
    private final ReentrantLock lock = new ReentrantLock();
    private final Condition hasWork = lock.newCondition();
    private final Queue<Runnable> tasks = new ArrayDeque<>();
    private int threadCount;
    private int idleCount;
    private boolean isWaking;
    private boolean isShutDown;

    ThreadPool(Threads threads, String role, int maxThreads) {
        this.threads = threads;
        this.role = role;
        this.maxThreads = maxThreads;
    }

    /** Queues a task. Throws {@code OutOfMemoryError} if there is no thread and none can be started. */
    void submit(Runnable task) {
        lock.lock();
        try {
            tasks.add(task);
            wakeOne();
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void execute(Runnable task) {
        submit(task);
    }

    /** Removes a task if it has not started. */
    void remove(Runnable task) {
        lock.lock();
        try {
            tasks.remove(task);
        } finally {
            lock.unlock();
        }
    }

    /** Makes the threads end as soon as the queue is empty. */
    void shutDown() {
        lock.lock();
        try {
            isShutDown = true;
            hasWork.signalAll();
        } finally {
            lock.unlock();
        }
    }

    private void wakeOne() {
        if (isWaking || tasks.isEmpty()) {
            return;
        }
        if (idleCount > 0) {
            isWaking = true;
            hasWork.signal();
        } else if (threadCount < maxThreads) {
            startThread();
        }
    }

    private void startThread() {
        try {
            threads.create(role, new Runnable() {
                @Override
                public void run() {
                    for (Runnable task = take(true); task != null; task = take(false)) {
                        threads.runAsOwn(task);
                    }
                }
            }).start();
            threadCount++;
            isWaking = true;
        } catch (OutOfMemoryError e) {
            // Any existing thread will get to the task.
            if (threadCount == 0) {
                tasks.clear();
                throw e;
            }
        }
    }

    /** Returns the next task, or null if this thread must end. */
    private Runnable take(boolean isNewThread) {
        lock.lock();
        try {
            if (isNewThread) {
                isWaking = false;
            }
            long idleNanos = IDLE_NANOS;
            while (tasks.isEmpty()) {
                if (isShutDown || idleNanos <= 0) {
                    threadCount--;
                    return null;
                }
                idleNanos = awaitWork(idleNanos);
            }
            Runnable task = tasks.remove();
            wakeOne();
            // The previous task may have left the interrupt flag set.
            Thread.interrupted();
            return task;
        } finally {
            lock.unlock();
        }
    }

    private long awaitWork(long nanos) {
        idleCount++;
        try {
            return hasWork.awaitNanos(nanos);
        } catch (InterruptedException e) {
            return nanos;
        } finally {
            idleCount--;
            isWaking = false;
        }
    }
}
