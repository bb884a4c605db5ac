package rollcall.device.internal.wire;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** A frame from the device: the message {@code AttachRequest}. {@code device.proto} documents the fields. */
public abstract class ToNode {
    private final int field;

    ToNode(int field) {
        this.field = field;
    }

    public final void encode(long slot, ProtoWriter out) {
        out.number(1, slot);
        int start = out.begin(field);
        write(out);
        out.end(start);
    }

    /** Returns how many bytes of payload this frame carries. */
    public int payloadLength() {
        return 0;
    }

    abstract void write(ProtoWriter out);

    /** Starts the handshake. */
    public static final class Hello extends ToNode {
        private static final int PROTOCOL = 1;

        private final String agent;
        private final int windowBytes;
        private final long heartbeatInterval;

        /** A {@code heartbeatInterval} of 0 selects the node's default. */
        public Hello(String agent, int windowBytes, long heartbeatInterval) {
            super(2);
            this.agent = agent;
            this.windowBytes = windowBytes;
            this.heartbeatInterval = heartbeatInterval;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, PROTOCOL);
            out.number(2, PROTOCOL);
            out.string(3, agent);
            out.flag(4, true);
            out.number(5, windowBytes);
            if (heartbeatInterval > 0) {
                out.duration(6, heartbeatInterval);
            }
            out.flag(7, true); // streams
            out.flag(8, true); // resends
            out.flag(9, true); // acks
        }
    }

    /** Opens or resumes a session. */
    public static final class Attach extends ToNode {
        public String namespace;
        public String deviceId;
        public long instance;
        public long attachNumber;
        public Profile profile;
        public String clusterId;
        public long newestEpoch;
        public byte[] resumeToken;
        public final List<byte[]> running = new ArrayList<>();
        public final List<byte[]> finished = new ArrayList<>();
        public final List<byte[]> gone = new ArrayList<>();
        public boolean listsAll;
        public boolean stopping;

        public Attach() {
            super(3);
        }

        @Override
        void write(ProtoWriter out) {
            out.string(1, namespace);
            out.string(2, deviceId);
            out.number(3, instance);
            out.number(4, attachNumber);
            profile.write(out, 5);
            out.string(6, clusterId);
            out.number(7, newestEpoch);
            out.bytes(8, resumeToken);
            writeTokens(out, 9, running);
            writeTokens(out, 10, finished);
            writeTokens(out, 11, gone);
            out.flag(12, listsAll);
            out.flag(13, stopping);
        }

        /** Returns those of {@code tokens} that are in none of the lists. */
        public List<byte[]> unlisted(List<byte[]> tokens) {
            Set<ByteBuffer> listed = new HashSet<>();
            for (List<byte[]> list : Arrays.asList(running, finished, gone)) {
                for (byte[] token : list) {
                    listed.add(ByteBuffer.wrap(token));
                }
            }
            List<byte[]> unlisted = new ArrayList<>();
            for (byte[] token : tokens) {
                if (!listed.contains(ByteBuffer.wrap(token))) {
                    unlisted.add(token);
                }
            }
            return unlisted;
        }

        private static void writeTokens(ProtoWriter out, int field, List<byte[]> tokens) {
            for (byte[] token : tokens) {
                out.bytes(field, token);
            }
        }
    }

    /** Changes the profile of a live session. */
    public static final class Update extends ToNode {
        private final long number;
        private final Profile profile;

        public Update(long number, Profile profile) {
            super(4);
            this.number = number;
            this.profile = profile;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, number);
            profile.write(out, 2);
        }
    }

    /** Ends the session. */
    public static final class Detach extends ToNode {
        private final String reason;

        public Detach(String reason) {
            super(5);
            this.reason = reason;
        }

        @Override
        void write(ProtoWriter out) {
            out.string(1, reason);
        }
    }

    /** The result of a call, with its whole payload or only the first part. */
    public static final class Result extends ToNode {
        public final long tag;
        public final byte[] token;
        public final long epoch;
        public final Outcome outcome;
        private final int firstBytes;

        public Result(long tag, byte[] token, long epoch, Outcome outcome) {
            this(tag, token, epoch, outcome, outcome.payload.length);
        }

        public Result(long tag, byte[] token, long epoch, Outcome outcome, int firstBytes) {
            super(6);
            this.tag = tag;
            this.token = token;
            this.epoch = epoch;
            this.outcome = outcome;
            this.firstBytes = firstBytes;
        }

        @Override
        public int payloadLength() {
            return firstBytes;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, tag);
            out.bytes(2, token);
            out.number(3, epoch);
            out.bytes(4, outcome.payload, 0, firstBytes);
            out.number(5, outcome.payloadBytes);
            out.string(6, outcome.contentType);
            out.map(7, outcome.metadata);
            if (outcome.error != null) {
                int start = out.begin(8);
                out.string(1, outcome.error);
                out.string(2, outcome.errorCode);
                out.flag(3, outcome.isRejected);
                out.end(start);
            }
        }
    }

    /** The next part of a result's payload. */
    public static final class Chunk extends ToNode {
        public final long tag;
        public final boolean last;
        private final byte[] payload;
        private final int offset;
        private final int length;

        public Chunk(long tag, byte[] payload, int offset, int length) {
            super(7);
            this.tag = tag;
            this.payload = payload;
            this.offset = offset;
            this.length = length;
            this.last = offset + length == payload.length;
        }

        @Override
        public int payloadLength() {
            return length;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, tag);
            out.bytes(2, payload, offset, length);
            out.flag(3, last);
        }
    }

    /** Allows the node to send more of a call's payload. */
    public static final class Credit extends ToNode {
        public final long tag;
        public final int bytes;

        public Credit(long tag, int bytes) {
            super(8);
            this.tag = tag;
            this.bytes = bytes;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, tag);
            out.number(2, bytes);
        }
    }

    /** Reports that a cancelled call's handler has stopped. */
    public static final class Cancelled extends ToNode {
        public final long tag;
        public final boolean executed;
        public final byte[] token;

        public Cancelled(long tag, boolean executed, byte[] token) {
            super(9);
            this.tag = tag;
            this.executed = executed;
            this.token = token;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, tag);
            out.flag(2, executed);
            out.bytes(3, token);
        }
    }

    /** Reports that a call was not started. */
    public static final class Refused extends ToNode {
        public final long tag;
        public final RefusedReason reason;
        private final String message;

        public Refused(long tag, RefusedReason reason, String message) {
            super(10);
            this.tag = tag;
            this.reason = reason;
            this.message = message;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, tag);
            out.number(2, reason.ordinal());
            out.string(3, message);
        }
    }

    /** Responds to a ping. */
    public static final class Pong extends ToNode {
        public final long number;

        public Pong(long number) {
            super(11);
            this.number = number;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, number);
        }
    }

    /** Publishes an event. */
    public static final class Event extends ToNode {
        /** Tells subscribers that earlier events may not have arrived. */
        public static final Event GAP = new Event("", new byte[0], "");

        public final byte[] payload;
        public final long number;
        private final String topic;
        private final String contentType;

        public Event(String topic, byte[] payload, String contentType) {
            this(topic, payload, contentType, 0);
        }

        private Event(String topic, byte[] payload, String contentType, long number) {
            super(12);
            this.topic = topic;
            this.payload = payload;
            this.contentType = contentType;
            this.number = number;
        }

        /** Returns a copy with another number. */
        public Event numbered(long next) {
            return new Event(topic, payload, contentType, next);
        }

        public boolean isGap() {
            return topic.isEmpty();
        }

        @Override
        public int payloadLength() {
            return payload.length;
        }

        @Override
        void write(ProtoWriter out) {
            out.string(1, topic);
            out.bytes(2, payload);
            out.string(3, contentType);
            out.number(4, number);
            out.flag(5, isGap());
        }
    }

    /** Replaces the connection's token. */
    public static final class Credentials extends ToNode {
        private final String token;

        public Credentials(String token) {
            super(13);
            this.token = token;
        }

        @Override
        void write(ProtoWriter out) {
            out.string(1, token);
        }
    }

    /** Reports that a call's handler has started. */
    public static final class Started extends ToNode {
        public final long tag;

        public Started(long tag) {
            super(14);
            this.tag = tag;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, tag);
        }
    }

    /** Reports how many streams use the device's capacity. */
    public static final class Streams extends ToNode {
        public final int open;

        public Streams(int open) {
            super(15);
            this.open = open;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, open);
        }
    }

    /** Asks the node to acknowledge all earlier frames. */
    public static final class AckRequest extends ToNode {
        public AckRequest() {
            super(16);
        }

        @Override
        void write(ProtoWriter out) {
            // The frame has no fields.
        }
    }

    /** Responds to the node's {@code AckRequest}. */
    public static final class Ack extends ToNode {
        private final long clockMillis;

        public Ack(long clockMillis) {
            super(19);
            this.clockMillis = clockMillis;
        }

        @Override
        void write(ProtoWriter out) {
            out.number(1, clockMillis);
        }
    }

    /** Names the calls of a {@code Resend} of which the device has no record. */
    public static final class Missing extends ToNode {
        public final List<byte[]> tokens;
        public final long epoch;

        public Missing(List<byte[]> tokens, long epoch) {
            super(18);
            this.tokens = tokens;
            this.epoch = epoch;
        }

        @Override
        void write(ProtoWriter out) {
            for (byte[] token : tokens) {
                out.bytes(1, token);
            }
            out.number(2, epoch);
        }
    }

    /** Asks the node to send the device no more calls. */
    public static final class Stopping extends ToNode {
        public Stopping() {
            super(17);
        }

        @Override
        void write(ProtoWriter out) {
            // The frame has no fields.
        }
    }
}
