// Limits and timeouts of the package. Durations are in milliseconds. Protocol limits match
// proto/session/src/limits.rs.

/** Default payload limit, unless `Welcome` specifies one. */
export const PAYLOAD_BYTES = 16 * 1024 * 1024;
/** Default chunk size for large results, unless `Welcome` specifies one. */
export const CHUNK_BYTES = 64 * 1024;
/** The first part of a large result. It is small, so that the rest can be paced. */
export const FIRST_PART_BYTES = 1024;
/** Maximum small frames between two chunks, so that large payloads are never starved. */
export const SMALL_FRAMES_PER_CHUNK = 16;
/** Total credit for partially received payloads. */
export const RECEIVE_CREDIT_BYTES = 16 * 1024 * 1024;
/** Maximum bytes buffered in the socket. Kept low, because urgent frames wait behind this data. */
export const SEND_AHEAD_BYTES = 2 * CHUNK_BYTES;
/** The node's window: how many bytes of call chunks it may send without credit. */
export const WINDOW_BYTES = 4 * 1024 * 1024;
/** In Node.js, outgoing messages are combined into writes of about this size. */
export const WRITE_BYTES = 2 * CHUNK_BYTES;
/** Minimum size of a reply that is worth compressing. */
export const COMPRESSED_BYTES = 1_024;
/** Polling interval for a full socket, because browsers have no drain event. */
export const SEND_AGAIN = 5;

/** Maximum length of an integer in JSON, as in Python. Parsing takes more than linear time. */
export const INTEGER_DIGITS = 4_300;

/** Maximum size of an event's topic. */
export const TOPIC_BYTES = 128;
/** Maximum size of an event's payload. */
export const EVENT_BYTES = 64 * 1024;
/** Maximum size of a payload's media type. */
export const MEDIA_TYPE_BYTES = 512;
/**
 * Events are dropped while the socket has this many bytes buffered. The limit is above
 * `SEND_AHEAD_BYTES`, so that results alone do not reach it, but low enough for a slow network to
 * drain quickly.
 */
export const EVENT_AHEAD_BYTES = 8 * CHUNK_BYTES;
/** Maximum bytes of unacknowledged events, at which `emit` fails. */
export const KEPT_EVENT_BYTES = 8 * 1024 * 1024;
/** What each event is charged in addition to its payload, so that small events are bounded too. */
export const EVENT_OVERHEAD_BYTES = 1_024;
/** The size of the sent events at which an acknowledgement is requested before the next heartbeat. */
export const EVENT_ACK_BYTES = KEPT_EVENT_BYTES / 32;

/** Maximum size of an action's name, and of a label's key or value. */
export const NAME_BYTES = 128;
/** Maximum number of labels per device. */
export const LABELS = 32;
/** Maximum number of actions per device. */
export const ACTIONS = 256;
/** Maximum size of an action's description. */
export const DESCRIPTION_BYTES = 256;
/** Maximum total size of a device's descriptions. */
export const DESCRIPTIONS_BYTES = 16 * 1_024;
/** Maximum size of a handler's error code. */
export const ERROR_CODE_BYTES = 64;
/** Default limit on a device's concurrent calls. */
export const CAPACITY = 16;
/**
 * Maximum length of a handler's error message in UTF-8 bytes. Nodes drop the start of a message
 * that overflows their gRPC trailers, and this much always fits.
 */
export const ERROR_MESSAGE = 1_024;
/**
 * How long a handler may run past its deadline. The node tracks the deadline more accurately, and
 * normally cancels the call first.
 */
export const DEADLINE_SLACK = 500;
/** The maximum delay of `setTimeout`. */
export const DURATION_MAX = 2 ** 31 - 1;

/** Maximum number of calls that wait for one execution of an idempotent call. */
export const JOINED_CALLS = 64;
/** How long a finished idempotent call is remembered: enough for a deadline and retries. */
export const IDEMPOTENT_FOR = 120_000;
/** Maximum number of finished idempotent calls that are remembered. */
export const IDEMPOTENT_CALLS = 4_096;
/** Maximum total size of the cached results of idempotent calls. */
export const IDEMPOTENT_BYTES = 16 * 1024 * 1024;
/** How long a finished device command is remembered. Matches the cluster's default TTL. */
export const COMMANDS_KNOWN_FOR = 86_400_000;
/** Maximum total size of the cached results of device commands. */
export const COMMAND_RESULT_BYTES = 4 * 1024 * 1024;

/** Maximum number of finished calls whose tokens are kept while a caller may be waiting. */
export const ENDED_CALLS = 16_384;
/** Maximum number of results buffered for replay, both unsent and possibly lost in transit. */
export const KEPT_RESULTS = 4_096;
/** Maximum total size of the results buffered for replay. */
export const KEPT_BYTES = 16 * 1024 * 1024;
/** Minimum retention time of a result that could not be sent. */
export const KEPT_FOR = 60_000;
/** A result of this size may be in transit for longer than the record of its call lasts. */
export const LARGE_RESULT_BYTES = 64 * 1024;
/** How many large results are tracked per connection. Covers a full replay and the socket's send buffer. */
export const LARGE_RESULTS = 1_024;

/** Maximum size of a streamed reply's opening payload. It takes 2 s at 32 kbit/s. */
export const REPLY_OPENING_BYTES = 8 * 1024;
/** Maximum size of the first part that a caller reads. */
export const REPLY_FIRST_BYTES = 64 * 1024;
/** Maximum size of a part of a streamed reply. */
export const REPLY_PART_BYTES = 512 * 1024;
/** The smallest part size that a caller asks for, however slow the network is. */
export const REPLY_MIN_PART_BYTES = 4 * 1024;
/** How long the transfer of one part should take. */
export const REPLY_PART_TIME = 1_000;
/** The unacknowledged output of a streamed reply at which its handler is paused. */
export const REPLY_WINDOW_BYTES = 4 * 1024 * 1024;
/** How many parts beyond the acknowledged ones a caller may read. */
export const REPLY_PARTS_AHEAD = 16;
/** How long a device holds a read before it replies that there is no output yet. */
export const REPLY_HOLD = 5_000;
/** How long either end of a streamed reply waits for the other before it gives up. */
export const REPLY_IDLE = 60_000;
/** Interval between the `keep` requests of a caller that is not reading. */
export const REPLY_KEEP_INTERVAL = 15_000;
/** Timeout for one `read` or `keep` request. */
export const REPLY_REQUEST_TIMEOUT = 20_000;
/** Replaces that timeout for a `read` whose part has proved too large for the device's current network. */
export const REPLY_SLOW_READ_TIMEOUT = 300_000;
/** How long a streaming handler may produce pieces before the event loop gets to run. */
export const PRODUCER_SLICE = 5;

/** Default heartbeat interval, unless `Welcome` specifies one. */
export const HEARTBEAT_INTERVAL = 20_000;
/** Minimum value of the `heartbeat` option. A smaller value was probably meant in seconds. */
export const HEARTBEAT_MIN = 1_000;
/**
 * A handler that returns within this time is considered fast: it cannot delay a `Pong` long enough
 * for the node to consider the device unresponsive.
 */
export const FAST_HANDLER = 250;
/** How long an action that has blocked the event loop is expected to do so again. */
export const BLOCKING_KNOWN_FOR = 60_000;
/** Maximum age of the latest unsolicited `Pong` when a fast handler starts. */
export const ALIVE_INTERVAL = 1_000;
/**
 * After a handler has blocked the event loop for this long, results are written without batching.
 */
export const BATCH_DELAY = 1;
/** Heartbeat intervals of silence after which the connection is dropped. */
export const SILENT_INTERVALS = 2;
/** Delay before a silent connection is checked again, in case frames are waiting to be read. */
export const HEARTBEAT_RECHECK = 100;
/** Heartbeat intervals within which a node detects a dead connection. */
export const NOTICED_INTERVALS = 3;
/** Default time that calls wait for a disconnected device, unless `Welcome` specifies one. */
export const RESUME_WINDOW = 10_000;
/** Timeout for a device's token function. */
export const TOKEN_TIMEOUT = 60_000;
/** Timeout for an enrolment request. The node itself waits up to 10 s for the commit. */
export const ENROL_TIMEOUT = 20_000;
/** Maximum size of an enrolment response or a token file. */
export const ENROL_BYTES = 64 * 1024;
/** The lifetime of a token that a device signs with its key. */
export const SIGNED_TOKEN_LIFE = 600_000;
/** A clock correction above this is assumed to explain why a signed token was rejected. */
export const CLOCK_SKEW = 30_000;
/** A `Reauth` within this time of the previous one means that the renewed token was not accepted. */
export const RENEWAL_REPEAT = 60_000;
/** Timeout for opening a connection: enough for a TLS handshake on a mobile network. */
export const DIAL_TIMEOUT = 10_000;
/**
 * A WebSocket does not report the progress of its handshake, so `DIAL_TIMEOUT` doubles up to this
 * limit while all servers keep timing out.
 */
export const DIAL_TIMEOUT_MAX = 60_000;
/**
 * How long Node.js waits for one of a host's addresses before it abandons that attempt. Its default
 * of 250 ms is less than a round trip on a poor network.
 */
export const ADDRESS_TIMEOUT = 2_500;
/** How long a client waits for a TCP connection before it also tries the next address (RFC 8305). */
export const ADDRESS_DELAY = 250;
/** How many addresses with a stalled handshake are remembered, so that they are tried last. */
export const STALLED_ADDRESSES = 32;
/**
 * Replaces `DIAL_TIMEOUT` for a node that missed its heartbeats, if there are other nodes. That
 * node may be down, and the device must reach another one within the resume window. The duration of
 * the last successful dial is added, to allow for a slow network.
 */
export const SUSPECT_DIAL_TIMEOUT = 1_000;
/** The limit of that addition. */
export const SUSPECT_DIAL_EXTENSION = 5_000;
/** Timeout for the response to `Hello`. */
export const WELCOME_TIMEOUT = 10_000;
/** Timeout for the response to `Attach`. The node itself waits up to 10 s for the commit. */
export const ATTACH_TIMEOUT = 15_000;
/** Timeout for closing a connection. */
export const CLOSE_TIMEOUT = 2_000;
/** How long an old connection may deliver results after the device has moved to a new one. */
export const RETIRE_GRACE = 60_000;
/** A connection without a session stays open if the next attach is due within this time. */
export const UNATTACHED_KEEP_OPEN = 5_000;
/** A session that lasts this long resets the backoff. */
export const STABLE_SESSION = 5_000;
/** By default, how long a closing device serves streams and delivers replies after its last call. */
export const STOP_GRACE = 10_000;
/** How long `close()` waits for aborted handlers to run their `finally` blocks. */
export const CLEANUP_TIMEOUT = 2_000;
/**
 * How long to wait for a handler that called `close()` to return, before assuming that it is
 * awaiting `close()`.
 */
export const CLOSING_HANDLER_DELAY = 250;
/** Maximum number of addresses learned from nodes. */
export const LEARNED_SERVERS = 32;

/** Maximum size of an incoming message. Ample for a chunk, or a call's names and metadata. */
export const MESSAGE_BYTES = 8 * 1024 * 1024;
/**
 * Maximum queued frames for a node that does not read: four per call at the maximum device
 * capacity.
 */
export const QUEUED_FRAMES = 4 * 65_536;
/** Maximum size of a subscription message: the largest payload in Base64, with headroom. */
export const LINE_BYTES = 2 * PAYLOAD_BYTES;

/** Default timeout of a call. Matches the node's default. */
export const CALL_TIMEOUT = 30_000;
/**
 * Extra time after the deadline for the node's response, which reports the stage that timed out.
 */
export const ANSWER_TIMEOUT = 1_000;
/** Default timeout of a whole broadcast. */
export const BROADCAST_TIMEOUT = 600_000;
/** Extra time after that timeout for the node to send the remaining results. */
export const BROADCAST_END_TIMEOUT = 5_000;
/** The number of devices to request per page, which is the node's maximum. */
export const DEVICE_PAGE = 1_000;
/** Maximum attempts per call, including the first. */
export const ATTEMPTS = 4;
/**
 * Maximum attempts to reopen a subscription whose token is rejected. This allows about three
 * seconds for a cached token to be replaced.
 */
export const REAUTHENTICATIONS = 7;
/** Interval between probes of an unresponsive node. Other requests prefer other nodes. */
export const REDIAL_INTERVAL = 1_000;
/** Timeout for the first message of a stream or for a long poll, after which another node is tried. */
export const BEGIN_TIMEOUT = 10_000;
/** A subscription that lasted this long is reopened without backoff. */
export const STABLE_SUBSCRIPTION = 5_000;
/** How long following a rollout survives without a response. It covers a restart of all nodes. */
export const ROLLOUT_OUTAGE = 300_000;
/**
 * How long reads wait for the latest rollout revision that the client has seen. It is finite because
 * a cluster that is restored from a backup has lower revisions.
 */
export const REVISION_LIFETIME = 30_000;
/** The notice that a node gives before it ends a subscription, within which the next one must open. */
export const HANDOVER_TIMEOUT = 2_000;
/** Maximum number of events that are remembered during that time, to skip duplicates. */
export const HANDOVER_EVENTS = 1 << 20;
/** A subscriber that has waited this long for a message has no backlog. */
export const CAUGHT_UP_AFTER = 250;
/** How long any other subscriber waits for a duplicate that proves an overlap, before it reports a gap. */
export const OVERLAP_TIMEOUT = 2_000;
/** Idle time before the first TCP keepalive probe on a subscription. */
export const KEEPALIVE_INTERVAL = 20_000;
/** Size of the retry budget. Retries stop when half of the tokens are used. */
export const RETRY_TOKENS = 100;
/** Tokens added to the retry budget per successful call, so ten successes allow one retry. */
export const RETRY_EARNS = 0.1;

/**
 * The largest payload that a node can be configured to allow. Bounds replies received over HTTP.
 */
export const REPLY_BYTES = 256 * 1024 * 1024;
/** Maximum size of a message on a call stream: the largest reply, with headroom. */
export const REPLY_MESSAGE_BYTES = REPLY_BYTES + 1024 * 1024;
/**
 * Maximum size of a call on a stream. Larger calls use HTTP, because they would delay the other
 * calls on a stream.
 */
export const STREAM_CALL_BYTES = 1024 * 1024;
/** The node's limit on the calls in flight on one stream. */
export const STREAM_CALLS = 10_000;
/** Maximum total size of a stream's calls in flight, and of its socket's send buffer. */
export const STREAM_BYTES = 32 * 1024 * 1024;
/** A batch of calls is split into messages of about this size. */
export const PACKET_BYTES = 32 * 1024;
/** Maximum streams per node, including retired ones that are still finishing their calls. */
export const STREAMS = 16;
/** How long calls wait for a stream's handshake before they use another node or HTTP. */
export const HANDSHAKE_WAIT = 1_000;
/** Timeout for a stream's handshake, which continues after calls have stopped waiting for it. */
export const HANDSHAKE_TIMEOUT = 5_000;
/**
 * Minimum age of a stream before a token change causes it to be replaced, so that handshakes stay
 * rare.
 */
export const TOKEN_CHANGE_INTERVAL = 1_000;
/** A token must outlive a call on a stream by this much, to allow for clock skew. */
export const TOKEN_MARGIN = 5_000;
/** The longest request that is left to the `fetch` of Node.js, which gives up after five minutes. */
export const FETCH_LONGEST = 280_000;
/** Maximum WebSockets per node for a browser's HTTP requests. Chromium allows 255 in total. */
export const REQUEST_SOCKETS = 64;
/** Timeout for the handshake of such a WebSocket. It is long, because the request has no alternative. */
export const REQUEST_HANDSHAKE_TIMEOUT = 15_000;
/** A request body is sent on such a WebSocket in messages of this size. */
export const REQUEST_PART_BYTES = 64 * 1024;
/**
 * Maximum times that a call is resent on a stream without having run, before it falls back to HTTP.
 */
export const RESENDS = 3;
/** Interval at which a stream with calls in flight checks their deadlines and its liveness. */
export const STREAM_TICK = 250;
/** While an incoming message has been incomplete for longer than this, new calls use HTTP. */
export const STREAM_CONGESTED_AFTER = 100;
/** Time without incoming data after which a stream with calls in flight pings the node. */
export const STREAM_PING_AFTER = 2_000;
/** Time without incoming data after which a stream accepts no new calls. */
export const STREAM_SILENT_AFTER = 5_000;
/** Idle time after which a stream is closed. */
export const STREAM_IDLE = 30_000;
/**
 * Replaces `STREAM_IDLE` for the first stream to a node, so that a program that creates a client
 * for each call does not accumulate connections.
 */
export const FIRST_STREAM_IDLE = 2_000;

/** A request that starts this long after the previous one first lets the event loop poll. */
export const LOOP_PAUSE = 10;

/** Maximum number of warnings that are remembered, so that each is printed only once. */
export const WARNED_OPTIONS = 256;
