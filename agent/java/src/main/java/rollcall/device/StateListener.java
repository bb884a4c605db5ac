package rollcall.device;

/** Observes a device's connection. */
public interface StateListener {
    /**
     * Receives each state in order, on a dedicated thread. An exception is logged. A listener that
     * falls far behind misses the oldest states.
     */
    void onStateChanged(DeviceState state);
}
