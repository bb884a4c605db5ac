package rollcall.device;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.logging.Level;

/** Logs a device's states and passes them to its listener, on a thread where neither can delay calls. */
final class Notifier implements Runnable {
    private static final int MAX_PENDING = 64;

    private final String deviceId;
    private final StateListener listener;
    private final ThreadPool pool;
    private final Queue<DeviceState> pending = new ArrayDeque<>();
    private boolean isScheduled;

    /** {@code listener} may be null. */
    Notifier(String deviceId, StateListener listener, Threads threads) {
        this.deviceId = deviceId;
        this.listener = listener;
        this.pool = new ThreadPool(threads, "listener", 1);
    }

    synchronized void publish(DeviceState state) {
        if (pending.size() == MAX_PENDING) {
            pending.remove();
        }
        pending.add(state);
        if (!isScheduled) {
            pool.submit(this);
            isScheduled = true;
        }
    }

    /** Gives the listener a second to receive the last states, before the JVM may exit. */
    synchronized void shutDown() throws InterruptedException {
        pool.shutDown();
        if (isScheduled) {
            wait(1_000);
        }
    }

    @Override
    public void run() {
        for (DeviceState state = next(); state != null; state = next()) {
            boolean isProblem = state.code() != null || state.kind() == DeviceState.Kind.WAITING;
            try {
                Log.log(isProblem ? Level.WARNING : Level.INFO, deviceId + ": " + state, null);
                if (listener != null) {
                    listener.onStateChanged(state);
                }
            } catch (Throwable e) {
                Log.warn("the state listener of " + deviceId + " failed", e);
            }
            Thread.interrupted();
        }
    }

    private synchronized DeviceState next() {
        if (pending.isEmpty()) {
            isScheduled = false;
            notifyAll();
        }
        return pending.poll();
    }
}
