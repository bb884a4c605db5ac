package rollcall.device;

import java.net.Socket;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import rollcall.device.CallException.Outcome;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.net.Address;
import rollcall.device.internal.net.Connector;
import rollcall.device.internal.net.Http;

/**
 * Sends one {@link ServiceCall} to the device port as an HTTP call, with failover and retries.
 *
 * <p>Each attempt has a new connection and its own thread, so that the deadline also applies to a
 * blocked DNS lookup or write. The first goes to the node that holds the device's session.
 */
final class CallAttempts {
    private static final int ATTEMPTS = 4;
    private static final long FIRST_BACKOFF = Limits.SECOND / 20;
    /** The wait beyond the deadline for the node's own failure, which has the exact outcome. */
    private static final long RESPONSE_TIMEOUT = Limits.SECOND;

    private final Worker worker;
    private final String target;
    private final String headers;
    private final byte[] payload;
    private final long deadline;

    CallAttempts(Worker worker, String target, String headers, byte[] payload, long timeout) {
        this.worker = worker;
        this.target = target;
        this.headers = headers;
        this.payload = payload;
        this.deadline = System.nanoTime() + timeout;
    }

    Answer run(boolean isIdempotent) throws CallException, InterruptedException {
        CallException uncertain = null;
        for (int attempt = 0;; attempt++) {
            try {
                return attempt(attempt);
            } catch (CallException e) {
                // A call that may have run earlier is never reported as not executed.
                uncertain = e.outcome() == Outcome.NOT_EXECUTED ? uncertain : e;
                long backoff = (long) ((FIRST_BACKOFF << attempt) * (0.8 + 0.4 * Math.random()));
                long delay = e.retryAfter >= 0 ? e.retryAfter : backoff;
                if (!e.mayRetry(isIdempotent) || attempt + 1 == ATTEMPTS || delay >= left()) {
                    throw uncertain != null ? uncertain : e;
                }
                TimeUnit.NANOSECONDS.sleep(delay);
            }
        }
    }

    private long left() {
        return deadline - System.nanoTime();
    }

    private Answer attempt(int number) throws CallException, InterruptedException {
        if (!worker.awaitAttached(left())) {
            throw new CallException(Outcome.NOT_EXECUTED, "NOT_CONNECTED", "the calling device is not attached");
        }
        Set<String> servers = new LinkedHashSet<>();
        final String session = worker.sessionForCall(servers);
        String server = new ArrayList<>(servers).get(number % servers.size());
        final Connector connector = new Connector(Address.parse(server), worker.tls, number);
        // Set by whichever comes first: the start of sending, or the end of the wait.
        final AtomicBoolean isDecided = new AtomicBoolean();
        FutureTask<Http.Response> task = new FutureTask<>(new Callable<Http.Response>() {
            @Override
            public Http.Response call() throws Exception {
                return exchange(connector, session, isDecided);
            }
        });
        worker.threads.create("call", task).start();
        try {
            Http.Response response = task.get(left() + RESPONSE_TIMEOUT, TimeUnit.NANOSECONDS);
            if (response.status != 200 || response.header("rollcall-request-id").isEmpty()) {
                throw CallException.of(response);
            }
            return new Answer(response);
        } catch (ExecutionException e) {
            throw new CallException(giveUp(isDecided), "", server + ": " + Log.describe(e.getCause()));
        } catch (TimeoutException e) {
            throw new CallException(giveUp(isDecided), "DEADLINE", server + " did not respond in time");
        } finally {
            connector.abort();
            task.cancel(true);
        }
    }

    private static Outcome giveUp(AtomicBoolean isDecided) {
        return isDecided.getAndSet(true) ? Outcome.UNKNOWN : Outcome.NOT_EXECUTED;
    }

    private Http.Response exchange(Connector connector, String session, AtomicBoolean isDecided) throws Exception {
        worker.checkCleartext(connector.address);
        String token = worker.credentials.token(null);
        String credentials = "Rollcall-Session: " + session + "\r\n"
                + (token == null ? "" : "Authorization: Bearer " + token + "\r\n");
        Socket socket = connector.open();
        try {
            if (isDecided.getAndSet(true)) {
                throw new TimeoutException();
            }
            String timeout = "&timeout=" + Math.max(TimeUnit.NANOSECONDS.toMillis(left()), 1) + "ms";
            return Http.call(socket, connector.address, target + timeout, headers + credentials, payload);
        } finally {
            connector.release(socket);
        }
    }
}
