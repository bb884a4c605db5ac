package rollcall.device;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyPair;

/**
 * Stores the key with which an enrolled device authenticates. Each device needs its own store.
 *
 * <p>The methods are called on a background thread, one at a time. After an exception, the device
 * tries again with backoff. To keep the addresses of nodes across restarts, also implement {@link ServerStore}.
 *
 * @see FileKeyStore
 * @see rollcall.device.android.AndroidKeyStore
 */
public interface DeviceKeyStore {
    /** Returns the stored key, or null if there is none. The private key only has to support signing. */
    KeyPair loadKey() throws IOException, GeneralSecurityException;

    /** Generates an ECDSA key on the curve P-256, and stores it durably before returning it. */
    KeyPair generateKey() throws IOException, GeneralSecurityException;

    /**
     * Returns the key that is to replace a rejected one. Unless it is stored already, generates and
     * stores it like {@link #generateKey}. The current key remains in use.
     */
    KeyPair prepareReplacement() throws IOException, GeneralSecurityException;

    /** Atomically and durably makes the replacement the current key, and discards the previous key. */
    void commitReplacement() throws IOException, GeneralSecurityException;

    /** Returns the string that was last passed to {@link #saveState}, or null if there is none. */
    String loadState() throws IOException;

    /** Stores a short, opaque string that records the enrolment. It rarely changes. */
    void saveState(String state) throws IOException;
}
