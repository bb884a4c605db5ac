package rollcall.device;

import java.io.IOException;

/**
 * Stores the node addresses that a device has learned, so that it finds its cluster after a restart
 * even if its configured servers are gone. A {@link DeviceKeyStore} may also implement this interface,
 * as both built-in ones do.
 *
 * <p>The methods are called on a background thread, one at a time, but possibly during a call to the
 * key store's other methods. No connection waits for them, and their exceptions are only logged.
 */
public interface ServerStore {
    /** Returns the string that was last passed to {@link #saveServers}, or null if there is none. */
    String loadServers() throws IOException;

    /** Stores a short, opaque string, separately from the key and its state. It rarely changes. */
    void saveServers(String servers) throws IOException;
}
