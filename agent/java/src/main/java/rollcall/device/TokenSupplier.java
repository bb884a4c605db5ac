package rollcall.device;

/** Provides a token. It is called on a background thread, and may block for up to a minute. */
public interface TokenSupplier {
    /**
     * Returns the current token.
     *
     * @throws Exception makes the device try again with backoff
     */
    String get() throws Exception;
}
