package rollcall.device.internal.core;

/** Limits and timeouts of the protocol. Durations are in nanoseconds. */
public final class Limits {
    public static final long SECOND = 1_000_000_000L;
    /** A time that is never reached. */
    public static final long NEVER = Long.MAX_VALUE;
    public static final int MIB = 1024 * 1024;

    /** The chunk size, until the node specifies one. */
    public static final int CHUNK_BYTES = 64 * 1024;
    /** The payload limit, until the node specifies one. */
    static final int PAYLOAD_BYTES = 16 * MIB;
    static final long HEARTBEAT_INTERVAL = 5 * SECOND;
    static final long RESUME_WINDOW = 10 * SECOND;
    /** Heartbeat intervals of silence after which either end drops the connection. */
    static final int SILENT_INTERVALS = 2;
    /** A node detects a dead connection with its first periodic check after the silent intervals. */
    static final int DETECTION_INTERVALS = SILENT_INTERVALS + 1;

    /**
     * The dial timeout for a server that missed its heartbeats, if there are others. Its host may
     * be down, and the device must reach another node within the resume window.
     */
    static final long SUSPECT_DIAL_TIMEOUT = SECOND;
    /** The duration of the last successful dial is added to that timeout, up to this limit. */
    static final long SUSPECT_DIAL_EXTENSION = 5 * SECOND;
    static final long WELCOME_TIMEOUT = 10 * SECOND;
    /** The node itself waits up to 10 s for the commit. */
    static final long ATTACH_TIMEOUT = 15 * SECOND;
    static final long CLOSE_TIMEOUT = 2 * SECOND;
    /** How long an old connection may deliver results after the device has moved to a new one. */
    static final long RETIRE_TIMEOUT = 60 * SECOND;
    /** A session that lasts this long resets the backoff. */
    static final long STABLE_SESSION = 5 * SECOND;
    /** A connection without a session stays open if the next attach is due within this time. */
    static final long UNATTACHED_KEEP_OPEN = 5 * SECOND;
    /** By default, how long a stopping device serves streams and delivers replies after its last call. */
    static final long STOP_GRACE = 10 * SECOND;
    public static final int LEARNED_SERVERS = 32;

    /** The total credit for partially received payloads. */
    static final int RECEIVE_CREDIT_BYTES = 16 * MIB;
    /** Bounds on the results that could not be sent, and wait for the next attach. */
    static final int UNSENT_RESULTS = 4_096;
    static final int UNSENT_BYTES = 32 * MIB;
    static final long UNSENT_RETENTION = 60 * SECOND;
    /** Bounds on the sent results that are kept in case the connection was already dead. */
    static final int SENT_RESULTS = 256;
    static final int SENT_BYTES = 16 * MIB;
    /** How many tokens of finished calls are remembered while their callers may be waiting. */
    static final int ENDED_CALLS = 65_536;
    /** A result of this size may be in transit for longer than the record of its call lasts. */
    static final int LARGE_RESULT_BYTES = 64 * 1024;
    /** How many large results a connection tracks. Covers a full replay and the socket's send buffer. */
    static final int LARGE_RESULTS = 1_024;

    /** How many calls may wait for one execution of an idempotent call, including the first. */
    static final int CALLERS_PER_EXECUTION = 65;
    static final int IDEMPOTENT_CALLS = 4_096;
    static final int IDEMPOTENT_BYTES = 16 * MIB;
    static final long IDEMPOTENT_RETENTION = 120 * SECOND;
    static final int COMMAND_BYTES = 4 * MIB;
    /** Matches the cluster's default TTL of a device command. */
    static final long COMMAND_RETENTION = 24 * 3_600 * SECOND;

    /** The most output that the opening reply of a stream carries. It takes 2 s at 32 kbit/s. */
    static final int STREAM_OPENING_BYTES = 8 * 1024;
    static final int STREAM_PART_BYTES = 512 * 1024;
    /** The unacknowledged output of a stream at which its handler is paused. */
    static final int STREAM_WINDOW_BYTES = 4 * MIB;
    /** A stream is closed after this long without a request. */
    static final long STREAM_IDLE = 60 * SECOND;

    private Limits() {
    }
}
