package rollcall.device;

/** The implementation of an action. Up to the device's capacity, calls run concurrently. */
public interface Handler {
    /**
     * Handles one call. The thread is interrupted if the call is cancelled or times out.
     *
     * @return the reply, which may be null only if the handler has called {@link Call#stream}
     * @throws Exception fails the call with {@code DEVICE_ERROR}, as does any other {@code Throwable}.
     *     The caller receives the class name and message. Throw a {@link HandlerException} to name
     *     the error, or a {@link RejectedException} for an invalid request.
     */
    Reply handle(Call call) throws Exception;
}
