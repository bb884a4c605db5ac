package rollcall.device;

/**
 * Restricts connections without TLS. A device consults its {@link Platform} before each such
 * connection if the platform also implements this interface.
 */
public interface CleartextPolicy {
    /** Returns true if the application may connect to {@code host} without TLS. */
    boolean permitsCleartext(String host);
}
