package rollcall.device;

import java.io.EOFException;
import java.io.IOException;
import java.net.Socket;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import rollcall.device.internal.core.Backoff;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.core.Loss;
import rollcall.device.internal.net.Connector;
import rollcall.device.internal.net.Http;
import rollcall.device.internal.net.WebSocket;
import rollcall.device.internal.net.WebSocketReader;
import rollcall.device.internal.net.WebSocketWriter;
import rollcall.device.internal.session.Pacer;
import rollcall.device.internal.session.SendQueue;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.ProtoWriter;
import rollcall.device.internal.wire.ToNode;

/**
 * One WebSocket connection to a node. One thread dials and then reads, and a second one writes.
 * Neither runs the application's handlers, so pings are answered even while all handlers block.
 */
final class Link {
    /** Bytes of call chunks that a node may send without waiting for credit. */
    private static final int WINDOW_BYTES = 4 * Limits.MIB;
    /** Bounds a write, because a new frame, however urgent, has to wait behind it. */
    private static final int BATCH_BYTES = 32 * 1024;
    private static final int FRAME_OVERHEAD_BYTES = 64;
    /**
     * The interval between the {@code Pong} frames that show that a large frame is still arriving. The
     * node's ping waits behind that frame, and a node considers a device silent after three seconds.
     */
    private static final long RECEIVING_INTERVAL = Limits.SECOND;

    final int id;
    final String server;

    // The worker's lock guards the fields in this group.
    final SendQueue queue = new SendQueue(Limits.CHUNK_BYTES);
    long dialDeadline = Limits.NEVER;
    /** The step to which {@link #dialDeadline} applies. */
    Connector.Step dialStep;
    /** The unacknowledged events, oldest first. */
    final List<ToNode.Event> events = new ArrayList<>();
    /** How many of them precede the pending {@code AckRequest}. */
    int requestedEvents;
    /** True while the writer has results that no longer count as calls, but have not been written. */
    boolean isWritingResults;
    private final Pacer pacer = new Pacer();
    private final Condition hasWork;
    private boolean isEnding;
    private boolean isClosed;
    /** The payload of a WebSocket ping that has not been answered. Only proxies send these. */
    private byte[] pendingPing;
    private Thread renewer;

    private final Worker worker;
    private final Connector connector;
    private final Thread reader;

    Link(Worker worker, int id, String server, Connector connector) {
        this.worker = worker;
        this.id = id;
        this.server = server;
        this.connector = connector;
        this.hasWork = worker.lock.newCondition();
        this.reader = worker.threads.create("reader", new Runnable() {
            @Override
            public void run() {
                dialAndRead();
            }
        });
    }

    void start(long heartbeat) {
        queue.pushFirst(0, new ToNode.Hello(Device.AGENT, WINDOW_BYTES, heartbeat));
        reader.start();
    }

    /** Wakes the writer after the queue has changed. */
    void wake() {
        hasWork.signal();
    }

    /** Passes a frame from the node to the pacer. Returns true if it needs no other handling. */
    boolean pace(FromNode frame) {
        if (frame instanceof FromNode.Ack && queue.size() > 0) {
            wake();
        }
        return pacer.receive(frame, System.nanoTime());
    }

    /** Closes the connection once the queue is empty. */
    void end() {
        isEnding = true;
        wake();
    }

    /** Aborts the connection and ends its threads. The session remains resumable. */
    void close() {
        isClosed = true;
        connector.abort();
        wake();
        reader.interrupt();
        if (renewer != null) {
            renewer.interrupt();
        }
    }

    /** Sends a new token. A failure to obtain one is retried for as long as the connection lasts. */
    void renew() {
        if (renewer == null) {
            renewer = worker.threads.create("renewer", new Runnable() {
                @Override
                public void run() {
                    try {
                        sendToken(obtainToken());
                    } catch (InterruptedException ignored) {
                        // The connection has been closed.
                    }
                }
            });
            renewer.start();
        }
    }

    private String obtainToken() throws InterruptedException {
        for (int failures = 0;; failures++) {
            try {
                return worker.credentials.token(null);
            } catch (DialException e) {
                Log.warn("failed to renew the token: " + e.getMessage(), null);
                TimeUnit.NANOSECONDS.sleep(Backoff.dial(failures, 1, Math.random()));
            }
        }
    }

    private void sendToken(String token) {
        worker.lock.lock();
        try {
            renewer = null;
            if (token != null) {
                queue.pushFirst(0, new ToNode.Credentials(token));
                wake();
            }
        } finally {
            worker.lock.unlock();
        }
    }

    private void dialAndRead() {
        Socket socket = null;
        String context = "failed to connect to ";
        try {
            worker.checkCleartext(connector.address);
            String token = worker.credentials.token(connector);
            Connector.Steps steps = new Connector.Steps() {
                @Override
                public void begin(Connector.Step step) {
                    worker.dialling(Link.this, step);
                }
            };
            // Selecting a proxy can block on a lookup, so it needs a deadline too.
            steps.begin(Connector.Step.DNS);
            socket = connector.open(steps);
            steps.begin(Connector.Step.WEBSOCKET);
            checkHandshake(WebSocket.handshake(socket, connector.address, Device.AGENT, token));
            context = "lost the connection to ";
            worker.connected(this);
            startWriter(new WebSocketWriter(socket.getOutputStream()));
            read(new WebSocketReader(socket.getInputStream()));
        } catch (DialException e) {
            worker.lost(this, e.toLoss());
        } catch (Throwable e) {
            boolean explainsItself =
                    e instanceof IOException && !(e instanceof UnknownHostException) && e.getMessage() != null;
            worker.lost(this, new Loss(context + server + ": " + (explainsItself ? e.getMessage() : Log.describe(e))));
        } finally {
            if (socket != null) {
                connector.release(socket);
            }
        }
    }

    private void checkHandshake(Http.Response response) throws DialException, InterruptedException {
        worker.credentials.handshakeAnswered(response);
        if (response.header("rollcall-key-revoked").equals("true")) {
            throw worker.credentials.revoked();
        }
        String message = server + " responded with HTTP " + response.status;
        switch (response.status) {
            case WebSocket.SWITCHING_PROTOCOLS: return;
            case 401: throw new DialException(CloseCode.UNAUTHENTICATED, message);
            case 403: throw new DialException(CloseCode.FORBIDDEN, message);
            default: throw new DialException(CloseCode.UNSPECIFIED, message + "; check that this is a device port");
        }
    }

    /** Passes the frames of each read to the worker together. Ends with an exception. */
    private void read(WebSocketReader in) throws IOException {
        List<FromNode> frames = new ArrayList<>();
        boolean isIncomplete = false;
        long incompleteSince = 0;
        while (true) {
            in.fill();
            try {
                for (WebSocketReader.Message message = in.poll(); message != null; message = in.poll()) {
                    handle(message, frames);
                }
            } finally {
                // A GoAway that explains a close frame arrives just before it.
                if (!frames.isEmpty()) {
                    worker.received(this, frames);
                }
            }
            if (frames.isEmpty() && !isIncomplete) {
                incompleteSince = System.nanoTime();
            } else if (frames.isEmpty() && System.nanoTime() - incompleteSince >= RECEIVING_INTERVAL) {
                incompleteSince = System.nanoTime();
                worker.receiving(this);
            }
            isIncomplete = frames.isEmpty() && in.isMidMessage();
            frames.clear();
        }
    }

    private void handle(WebSocketReader.Message message, List<FromNode> frames) throws IOException {
        if (message.opcode == WebSocket.BINARY) {
            FromNode frame = FromNode.decode(message.buffer, message.offset, message.length);
            if (frame != null) {
                frames.add(frame);
            }
        } else if (message.opcode == WebSocket.CLOSE) {
            // Do not echo the close frame, which would end the session instead of leaving it resumable.
            throw new EOFException("the WebSocket was closed with " + message.describeClose());
        } else if (message.opcode == WebSocket.PING) {
            worker.lock.lock();
            try {
                pendingPing = Arrays.copyOfRange(message.buffer, message.offset, message.offset + message.length);
                wake();
            } finally {
                worker.lock.unlock();
            }
        }
    }

    private void startWriter(final WebSocketWriter out) {
        worker.threads.create("writer", new Runnable() {
            @Override
            public void run() {
                try {
                    write(out);
                } catch (IOException ignored) {
                    // The reader reports the loss, after any GoAway that explains it.
                } catch (Throwable e) {
                    worker.lost(Link.this, new Loss("failed to write to " + server + ": " + Log.describe(e)));
                }
            }
        }).start();
    }

    private void write(WebSocketWriter out) throws IOException {
        ProtoWriter encoded = new ProtoWriter();
        List<SendQueue.Outgoing> batch = new ArrayList<>();
        while (takeBatch(batch, out)) {
            for (SendQueue.Outgoing outgoing : batch) {
                encoded.clear();
                outgoing.frame.encode(outgoing.slot, encoded);
                out.add(WebSocket.BINARY, encoded.buffer(), encoded.size());
            }
            batch.clear();
            out.flush();
        }
        // If the connection was aborted, the socket is closed and this fails.
        out.addClose();
        out.flush();
    }

    /** Waits for something to write. Returns false if the connection is over. */
    private boolean takeBatch(List<SendQueue.Outgoing> batch, WebSocketWriter out) {
        worker.lock.lock();
        try {
            worker.flushed(this);
            while (!isClosed) {
                long now = System.nanoTime();
                int bytes = 0;
                while (bytes < BATCH_BYTES) {
                    SendQueue.Outgoing next = isEnding ? queue.pop() : pacer.pop(queue, now);
                    if (next == null) {
                        break;
                    }
                    batch.add(next);
                    bytes += FRAME_OVERHEAD_BYTES + next.frame.payloadLength();
                }
                if (pendingPing != null) {
                    out.add(WebSocket.PONG, pendingPing, pendingPing.length);
                } else if (batch.isEmpty() && isEnding) {
                    return false;
                } else if (batch.isEmpty()) {
                    hasWork.awaitUninterruptibly();
                    continue;
                }
                pendingPing = null;
                worker.taken(this, batch);
                return true;
            }
            return false;
        } finally {
            worker.lock.unlock();
        }
    }
}
