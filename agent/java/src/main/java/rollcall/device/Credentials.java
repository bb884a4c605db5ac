package rollcall.device;

import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import rollcall.device.internal.net.Connector;
import rollcall.device.internal.net.Http;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;

/**
 * Obtains a device's bearer tokens, from the application or by signing them with the device key.
 *
 * <p>Token suppliers and key stores may block forever. They run in a small pool, so that they cost
 * neither the connection's threads nor an unbounded number of others.
 */
final class Credentials {
    private static final int TIMEOUT_SECONDS = 60;
    /** Short, because the wait counts towards the timeout of the WebSocket handshake. */
    private static final int REVOCATION_TIMEOUT_SECONDS = 3;
    private static final int MAX_THREADS = 4;

    /** Null unless the device has a key store. */
    private final Enrolment enrolment;
    private final TokenSupplier supplier;
    private final ThreadPool pool;
    private final AtomicBoolean isSaveScheduled = new AtomicBoolean();

    Credentials(Device.Builder settings, Threads threads, Clock clock) {
        this.enrolment = settings.keyStore == null ? null : new Enrolment(settings, clock);
        this.supplier = settings.token;
        this.pool = new ThreadPool(threads, "token", MAX_THREADS);
    }

    /**
     * Returns the current token, or null if the device uses none. If it has to enrol first, it uses
     * {@code connector}, which is null for a renewal.
     */
    String token(final Connector connector) throws DialException, InterruptedException {
        if (enrolment == null && supplier == null) {
            return null;
        }
        FutureTask<String> task = new FutureTask<>(new Callable<String>() {
            @Override
            public String call() throws Exception {
                return enrolment != null ? enrolment.token(connector) : Arguments.token(supplier.get());
            }
        });
        pool.submit(task);
        String failed = enrolment != null ? "cannot enrol or use the device key: " : "cannot get a token: ";
        try {
            return task.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException e) {
            if (e.getCause() instanceof DialException) {
                throw (DialException) e.getCause();
            }
            throw new DialException(CloseCode.UNSPECIFIED, failed + Log.describe(e.getCause()));
        } catch (TimeoutException e) {
            throw new DialException(CloseCode.UNSPECIFIED, failed + "timed out after " + TIMEOUT_SECONDS + " s");
        } finally {
            task.cancel(true);
            pool.remove(task);
        }
    }

    void handshakeAnswered(Http.Response response) {
        if (enrolment != null) {
            enrolment.setClock(response);
        }
    }

    /** Records that a node has rejected the token with {@code message}, and returns the message to report. */
    String rejected(String message) {
        return enrolment != null ? enrolment.keyRejected(message) : message;
    }

    /** Records a revocation, and waits until it is stored, because the returned failure may stop the device. */
    DialException revoked() throws InterruptedException {
        if (enrolment == null) {
            return Enrolment.revoked("");
        }
        DialException failure = enrolment.keyRevoked();
        FutureTask<Void> task = new FutureTask<>(new Callable<Void>() {
            @Override
            public Void call() throws Exception {
                enrolment.saveRevocation();
                return null;
            }
        });
        pool.submit(task);
        try {
            task.get(REVOCATION_TIMEOUT_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException | TimeoutException e) {
            Log.warn("cannot mark the device key as revoked", e);
        } finally {
            pool.remove(task);
        }
        return failure;
    }

    void attached(FromNode.Attached attached) {
        if (enrolment == null) {
            return;
        }
        enrolment.attached(attached);
        if (isSaveScheduled.compareAndSet(false, true)) {
            pool.submit(new Runnable() {
                @Override
                public void run() {
                    try {
                        enrolment.saveSession();
                    } catch (Throwable e) {
                        Log.warn("cannot store the device's last session", e);
                    } finally {
                        isSaveScheduled.set(false);
                    }
                }
            });
        }
    }

    void shutDown() {
        pool.shutDown();
    }
}
