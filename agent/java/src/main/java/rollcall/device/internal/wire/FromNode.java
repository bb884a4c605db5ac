package rollcall.device.internal.wire;

import java.net.ProtocolException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A frame from the node: the message {@code AttachResponse}. {@code device.proto} documents the
 * fields. Durations are in nanoseconds, or {@link #UNSET}.
 */
public abstract class FromNode {
    /** The value of a duration that the node omitted. */
    public static final long UNSET = -1;
    private static final byte[] EMPTY = {};

    public long slot;

    /** Decodes a frame. Returns null if it is of a kind that this version does not know. */
    public static FromNode decode(byte[] buffer, int offset, int length) throws ProtocolException {
        long slot = 0;
        FromNode frame = null;
        for (ProtoReader in = new ProtoReader(buffer, offset, length); in.next();) {
            FromNode body = create(in.field());
            if (body != null) {
                frame = body;
                for (ProtoReader fields = in.message(); fields.next();) {
                    body.read(fields);
                }
            } else if (in.field() == 1) {
                slot = in.number();
            }
        }
        if (frame != null) {
            frame.slot = slot;
        }
        return frame;
    }

    private static FromNode create(int field) {
        switch (field) {
            case 2: return new Welcome();
            case 3: return new Attached();
            case 4: return new Closed(); // AttachRefused
            case 5: return new Call();
            case 6: return new Chunk();
            case 7: return new Credit();
            case 8: return new Cancel();
            case 9: return new Ping();
            case 10: return new Superseded();
            case 11: return new Reauth();
            case 12: return new GoAway();
            case 13: return new Closed();
            case 14: return new Updated();
            case 15: return new Window();
            case 16: return new Ack();
            case 17: return new Resend();
            case 18: return new AckRequest();
            default: return null;
        }
    }

    /** Stores the current field of {@code in}, unless it is unknown. */
    abstract void read(ProtoReader in) throws ProtocolException;

    /** Accepts the connection. */
    public static final class Welcome extends FromNode {
        public String node = "";
        public long heartbeatInterval = UNSET;
        public int maxPayloadBytes;
        public int chunkBytes;
        public final List<String> deviceAddrs = new ArrayList<>();
        public long resumeWindow = UNSET;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            switch (in.field()) {
                case 2: node = in.string(); break;
                case 4: heartbeatInterval = in.duration(); break;
                case 5: maxPayloadBytes = in.size(); break;
                case 6: chunkBytes = in.size(); break;
                case 8: deviceAddrs.add(in.string()); break;
                case 9: resumeWindow = in.duration(); break;
                default: break;
            }
        }
    }

    /** Confirms a session. */
    public static final class Attached extends FromNode {
        public String clusterId = "";
        public long epoch;
        public byte[] resumeToken = EMPTY;
        public boolean resumed;
        public boolean replay;
        public long nextEvent;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            switch (in.field()) {
                case 1: clusterId = in.string(); break;
                case 2: epoch = in.number(); break;
                case 3: resumeToken = in.bytes(); break;
                case 4: resumed = in.flag(); break;
                case 5: replay = in.flag(); break;
                case 6: nextEvent = in.number(); break;
                default: break;
            }
        }
    }

    /** Refuses or ends a session: {@code AttachRefused} and {@code Closed} have the same fields. */
    public static final class Closed extends FromNode {
        public CloseCode code = CloseCode.UNSPECIFIED;
        public String message = "";
        public long retryAfter = UNSET;
        public final List<String> tryAddrs = new ArrayList<>();

        @Override
        void read(ProtoReader in) throws ProtocolException {
            switch (in.field()) {
                case 1: code = CloseCode.of(in.number()); break;
                case 2: message = in.string(); break;
                case 3: retryAfter = in.duration(); break;
                case 4: tryAddrs.add(in.string()); break;
                default: break;
            }
        }
    }

    /** Requests that the device run a handler. */
    public static final class Call extends FromNode {
        public long tag;
        public byte[] token = EMPTY;
        public long epoch;
        public String action = "";
        public String requestId = "";
        public long remaining = UNSET;
        public byte[] payload = EMPTY;
        public int payloadBytes;
        public String contentType = "";
        public final Map<String, String> metadata = new LinkedHashMap<>();
        public boolean idempotent;
        public String group = "";
        public boolean reportStart;
        public boolean acceptGzip;
        public String caller = "";

        @Override
        void read(ProtoReader in) throws ProtocolException {
            switch (in.field()) {
                case 1: tag = in.number(); break;
                case 2: token = in.bytes(); break;
                case 3: epoch = in.number(); break;
                case 4: action = in.string(); break;
                case 5: requestId = in.string(); break;
                case 6: remaining = in.duration(); break;
                case 7: payload = in.bytes(); break;
                case 8: payloadBytes = in.size(); break;
                case 9: contentType = in.string(); break;
                case 10: in.entry(metadata); break;
                case 11: idempotent = in.flag(); break;
                case 12: group = in.string(); break;
                case 13: reportStart = in.flag(); break;
                case 14: acceptGzip = in.flag(); break;
                case 15: caller = in.string(); break;
                default: break;
            }
        }
    }

    /** The next part of a call's payload. */
    public static final class Chunk extends FromNode {
        public long tag;
        public byte[] data = EMPTY;
        public boolean last;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            switch (in.field()) {
                case 1: tag = in.number(); break;
                case 2: data = in.bytes(); break;
                case 3: last = in.flag(); break;
                default: break;
            }
        }
    }

    /** Allows the device to send more of a result. */
    public static final class Credit extends FromNode {
        public long tag;
        public int bytes;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                tag = in.number();
            } else if (in.field() == 2) {
                bytes = in.size();
            }
        }
    }

    /** Requests that the device stop a handler. */
    public static final class Cancel extends FromNode {
        public long tag;
        public byte[] token = EMPTY;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                tag = in.number();
            } else if (in.field() == 2) {
                token = in.bytes();
            }
        }
    }

    /** The node's heartbeat or liveness probe. */
    public static final class Ping extends FromNode {
        public long number;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                number = in.number();
            }
        }
    }

    /** Reports that a newer session has replaced this one. */
    public static final class Superseded extends FromNode {
        public long winnerEpoch;
        public boolean sameInstance;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                winnerEpoch = in.number();
            } else if (in.field() == 2) {
                sameInstance = in.flag();
            }
        }
    }

    /** Requests a new token. */
    public static final class Reauth extends FromNode {
        @Override
        void read(ProtoReader in) {
            // The device responds immediately, so it does not need the deadline.
        }
    }

    /** Confirms that the node has processed all frames that preceded an {@code AckRequest}. */
    public static final class Ack extends FromNode {
        public long clockMillis;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                clockMillis = in.number();
            }
        }
    }

    /** Asks the device to acknowledge all earlier frames. */
    public static final class AckRequest extends FromNode {
        @Override
        void read(ProtoReader in) {
            // The frame has no fields.
        }
    }

    /** Asks for acknowledged results whose callers are still waiting. */
    public static final class Resend extends FromNode {
        public final List<byte[]> tokens = new ArrayList<>();
        public long epoch;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                tokens.add(in.bytes());
            } else if (in.field() == 2) {
                epoch = in.number();
            }
        }
    }

    /** Announces the end of the connection. */
    public static final class GoAway extends FromNode {
        public CloseCode code = CloseCode.UNSPECIFIED;
        public long reconnectAfter = UNSET;
        public final List<String> preferAddrs = new ArrayList<>();
        public String message = "";

        @Override
        void read(ProtoReader in) throws ProtocolException {
            switch (in.field()) {
                case 1: code = CloseCode.of(in.number()); break;
                case 2: reconnectAfter = in.duration(); break;
                case 3: preferAddrs.add(in.string()); break;
                case 4: message = in.string(); break;
                default: break;
            }
        }
    }

    /** Confirms a changed profile. */
    public static final class Updated extends FromNode {
        public long updateNumber;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                updateNumber = in.number();
            }
        }
    }

    /** Sets how many bytes of chunks the device may send without credit. */
    public static final class Window extends FromNode {
        public int bytes;

        @Override
        void read(ProtoReader in) throws ProtocolException {
            if (in.field() == 1) {
                bytes = in.size();
            }
        }
    }
}
