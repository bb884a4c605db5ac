package rollcall.device;

import java.io.Closeable;

/**
 * Connects a device to the power and network management of an operating system.
 *
 * <p>The methods must return quickly, and must not call the device.
 *
 * @see rollcall.device.android.AndroidPlatform
 */
public interface Platform {
    /** Returns a monotonic time in nanoseconds that also advances while the system sleeps. */
    long nanoTime();

    /** Keeps the system awake. A device does so while it has calls, and during its first attempts to connect. */
    void acquireWakeLock();

    /** Undoes one {@link #acquireWakeLock}. */
    void releaseWakeLock();

    /**
     * Reports network changes until the returned object is closed. A device assumes that there is a
     * network until the listener is told otherwise.
     */
    Closeable watchNetwork(NetworkListener listener);

    /** Receives network changes, on any thread. */
    interface NetworkListener {
        /** Makes the device drop its connections, and reconnect immediately if {@code isAvailable}. */
        void onNetworkChanged(boolean isAvailable);
    }
}
