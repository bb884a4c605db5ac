package rollcall.device;

/** Creates a device's threads, and recognizes them so that {@link Device#close} cannot wait for itself. */
final class Threads {
    private final ThreadLocal<Boolean> isOwn = new ThreadLocal<>();
    private final String deviceId;
    private final Thread.UncaughtExceptionHandler onFailure;

    /** {@code onFailure} receives whatever a task throws, which would otherwise end an Android app. */
    Threads(String deviceId, Thread.UncaughtExceptionHandler onFailure) {
        this.deviceId = deviceId;
        this.onFailure = onFailure;
    }

    /** Returns a daemon thread that has not been started. */
    Thread create(String role, final Runnable task) {
        Thread thread = new Thread(new Runnable() {
            @Override
            public void run() {
                runAsOwn(task);
            }
        }, "rollcall-" + role + "-" + deviceId);
        thread.setDaemon(true);
        thread.setPriority(Thread.NORM_PRIORITY);
        return thread;
    }

    /** Runs a task on the current thread, which counts as one of the device's for that time. */
    void runAsOwn(Runnable task) {
        boolean wasOwn = false;
        try {
            wasOwn = isCurrentOwn();
            isOwn.set(Boolean.TRUE);
            task.run();
        } catch (Throwable e) {
            onFailure.uncaughtException(Thread.currentThread(), e);
        } finally {
            if (!wasOwn) {
                isOwn.remove();
            }
        }
    }

    boolean isCurrentOwn() {
        return isOwn.get() != null;
    }
}
