package rollcall.device;

import java.io.IOException;
import java.io.OutputStream;
import java.util.Collections;
import java.util.concurrent.atomic.AtomicLong;
import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.wire.Outcome;

/**
 * The output of {@link Call#stream}, which is either streamed or collected into one reply.
 *
 * <p>A failed write also fails the call, even if the handler returns normally. Wrappers such as
 * {@code PrintWriter} swallow exceptions, and incomplete output must not look complete.
 */
final class ReplyStream extends OutputStream {
    /** A larger write waits for room repeatedly, so that it exceeds the window by at most this much. */
    private static final int SLICE_BYTES = 64 * 1024;
    private static final byte[] EMPTY = {};

    final String contentType;
    private final OutputQueue queue;
    /** Notifies the state machine of output. Null if the output is collected. */
    private final Runnable listener;
    /** The limit for collected output. */
    private final int maxPayload;
    private final AtomicLong collectedBytes = new AtomicLong();
    private volatile boolean hasBegun;
    private volatile boolean isClosed;
    private volatile IOException failure;

    private ReplyStream(String contentType, OutputQueue queue, Runnable listener, int maxPayload) {
        this.contentType = contentType;
        this.queue = queue;
        this.listener = listener;
        this.maxPayload = maxPayload;
    }

    static ReplyStream streamed(String contentType, OutputQueue queue, Runnable listener) {
        return new ReplyStream(contentType, queue, listener, 0);
    }

    static ReplyStream collected(String contentType, int maxPayload) {
        return new ReplyStream(contentType, new OutputQueue(Long.MAX_VALUE), null, maxPayload);
    }

    @Override
    public void write(int value) throws IOException {
        write(new byte[] {(byte) value}, 0, 1);
    }

    @Override
    public void write(byte[] bytes, int offset, int length) throws IOException {
        if (offset < 0 || length < 0 || length > bytes.length - offset) {
            throw new IndexOutOfBoundsException(length + " bytes at " + offset + " in an array of " + bytes.length);
        }
        if (isClosed) {
            IOException closed = new IOException("the stream is closed");
            // A PrintWriter swallows the exception, and the output would look complete without these bytes.
            if (length > 0) {
                failure = closed;
            }
            throw closed;
        }
        if (!hasBegun) {
            hasBegun = true;
        }
        try {
            if (isCollected() && collectedBytes.addAndGet(length) > maxPayload) {
                throw new IOException(tooLarge().error);
            }
            int written = 0;
            do {
                int count = Math.min(length - written, SLICE_BYTES);
                if (queue.write(bytes, offset + written, count) && !isCollected()) {
                    listener.run();
                }
                written += count;
            } while (written < length);
        } catch (IOException e) {
            // Fail later writes too, which would otherwise leave a gap in the output.
            queue.close(e.getMessage());
            failure = e;
            throw e;
        }
    }

    @Override
    public void flush() throws IOException {
        // Some wrappers flush whenever they are closed.
        if (!isClosed) {
            write(EMPTY, 0, 0);
        }
    }

    @Override
    public void close() {
        isClosed = true;
    }

    /** Makes current and later writes fail with {@code reason}. */
    void stop(String reason) {
        queue.close(reason);
    }

    /** Ends the output after the handler has returned or thrown. */
    void end() {
        stop("the handler has ended");
        // Another thread may have written, and not notified the state machine yet.
        if (hasBegun && !isCollected()) {
            listener.run();
        }
    }

    boolean hasBegun() {
        return hasBegun;
    }

    boolean isTooLarge() {
        return collectedBytes.get() > maxPayload;
    }

    Outcome tooLarge() {
        return Outcome.tooLarge("the collected reply exceeds the node's limit of " + maxPayload
                + " bytes; ask for a stream", (int) Math.min(collectedBytes.get(), Integer.MAX_VALUE));
    }

    /** Returns the outcome of a handler that has returned {@code reply}, which may be null. */
    Outcome outcome(Reply reply) throws IOException {
        if (failure != null) {
            throw failure;
        }
        if (reply == null || reply.isEmpty()) {
            byte[] payload = isCollected() ? queue.take(maxPayload) : EMPTY;
            return Outcome.reply(payload, contentType, Collections.<String, String>emptyMap());
        }
        if (hasBegun) {
            throw new IllegalStateException("the handler has used its stream, so it must return null or Reply.empty()");
        }
        return reply.outcome();
    }

    private boolean isCollected() {
        return listener == null;
    }
}
