"""Limits and timeouts of the device. Durations are in seconds."""

#: The only protocol version that this package supports.
PROTOCOL = 1

#: Timeout for the application's token function.
TOKEN_TIMEOUT = 60.0
#: Timeout for an enrolment request. The node itself waits up to 10 s for the commit.
ENROL_TIMEOUT = 20.0
#: Maximum size of an enrolment response or a token file.
ENROL_BYTES = 64 * 1024
#: The lifetime of a token that a device signs with its key.
SIGNED_TOKEN_LIFE = 600.0
#: A clock correction above this is assumed to explain why a signed token was rejected.
CLOCK_SKEW = 30.0
#: A `Reauth` within this time of the previous one means that the renewed token was not accepted.
RENEWAL_REPEAT = 60.0
#: How long opening a connection may make no progress.
DIAL_TIMEOUT = 5.0
#: Extends `DIAL_TIMEOUT` and `ENROL_TIMEOUT` for a proxy, which may wait for a DNS timeout before
#: it responds to `CONNECT`.
PROXY_TIMEOUT = 10.0
#: Replaces `DIAL_TIMEOUT` for a server that missed its heartbeats, if there are other servers. Its
#: host may be down, and the device must reach another node within the resume window. The duration of
#: the last successful dial is added, up to `DIAL_TIMEOUT`, to allow for a slow network.
SUSPECT_DIAL_TIMEOUT = 1.0
#: Timeout for the response to `Hello`.
WELCOME_TIMEOUT = 10.0
#: Timeout for the response to `Attach`. The node itself waits up to 10 s for the commit.
ATTACH_TIMEOUT = 15.0
#: Timeout for closing a connection after its last frame was queued.
CLOSE_TIMEOUT = 2.0

#: Initial reconnect backoff. Doubles after each round through all servers.
BACKOFF_MIN = 0.2
#: Maximum reconnect backoff.
BACKOFF_MAX = 30.0
#: Delay after `SUPERSEDED`, so that two processes with the same id do not keep displacing each
#: other. Also the maximum backoff after rejected credentials.
SUPERSEDED_WAIT = 60.0
#: Initial backoff after rejected credentials. Doubles with each rejection.
REFUSED_BACKOFF_MIN = 2.0
#: A session that lasts this long resets the backoff. A shorter one counts as a failure.
STABLE_SESSION = 5.0
#: A connection without a session stays open if the next attach is due within this time.
UNATTACHED_KEEP_OPEN = 5.0
#: How long a handler may run past its deadline. The node tracks the deadline more accurately, and
#: normally cancels the call first.
DEADLINE_SLACK = 0.5
#: A handler that runs longer than this may have blocked the event loop, so its action is marked as
#: slow. The device sends a `Pong` before it starts a slow action. Otherwise the node, which pings a
#: device that sends nothing for about a second after a call, could consider it unresponsive.
SLOW_HANDLER_THRESHOLD = 0.25
#: How long an action stays marked as slow after one of its handlers was slow.
SLOW_ACTION_TTL = 60.0
#: A connection that has received nothing for this long is idle. On an idle connection, the device
#: sends a `Pong` before it starts a handler, even if the action is not slow.
IDLE_THRESHOLD = 1.0
#: The interval between the `Pong` frames that show that a large frame is still arriving. The node's
#: ping waits behind that frame, and a node considers a device silent after three seconds.
RECEIVING_INTERVAL = 1.0
#: Replies above this size are compressed in a thread, so that they do not block the event loop.
#: Compressing this many bytes takes about a millisecond.
INLINE_COMPRESSION_BYTES = 64 * 1024
#: How long an async generator may produce pieces without awaiting before other tasks get a turn.
GENERATOR_TURN = 0.001
#: The minimum interval between two scans of all streams for expired reads.
STREAM_TIMER_RESOLUTION = 0.1
#: Maximum unsent bytes in the asyncio transport's buffer and, separately, in the kernel's socket
#: buffer. It is small because a new frame, however urgent, has to wait behind these bytes.
UNSENT_BYTES = 32 * 1024
#: By default, how long a stopping device serves streams and delivers replies after its last call.
STOP_GRACE = 10.0
#: How long a stopped device waits for aborted handlers to run their `finally` blocks.
CLEANUP_TIMEOUT = 2.0
#: The polling interval during that wait.
CLEANUP_POLL_INTERVAL = 0.005
#: Maximum number of addresses learned from nodes, in addition to the configured ones.
LEARNED_SERVERS = 32

#: Maximum bytes of unacknowledged events, at which `emit` fails.
KEPT_EVENT_BYTES = 8 * 1024 * 1024
#: What each event is charged in addition to its payload, so that small events are bounded too.
EVENT_OVERHEAD_BYTES = 1_024
#: The size of the sent events at which an acknowledgement is requested before the next heartbeat.
EVENT_ACK_BYTES = KEPT_EVENT_BYTES // 32

#: Maximum number of unsent results that are buffered for the next attach.
REPLAY_RESULTS = 4_096
#: Maximum total size of the buffered unsent results.
REPLAY_BYTES = 64 * 1024 * 1024
#: Minimum retention time of an unsent result.
REPLAY_RETENTION = 60.0
#: Maximum number of sent results that are retained in case the connection was already dead. They
#: are kept until a heartbeat timeout would have detected a dead connection.
SENT_RESULTS = 256
#: Maximum total size of the retained sent results.
SENT_BYTES = 16 * 1024 * 1024
#: The number of heartbeat intervals that a node needs to detect a dead connection: two without any
#: frame, plus one until its next periodic check.
DETECTION_INTERVALS = 3
#: Maximum number of finished calls whose tokens are remembered while a caller may still be waiting.
ENDED_CALLS = 65_536
#: A result of this size may be in transit for longer than the record of its call lasts.
LARGE_RESULT_BYTES = 64 * 1024
#: How many large results are tracked per connection. Covers a full replay and the socket's send buffer.
LARGE_RESULTS = 1_024

#: Maximum number of finished idempotent calls that are remembered. The oldest is evicted first.
IDEMPOTENT_CALLS = 4_096
#: Maximum total size of the cached results of idempotent calls. The oldest result is evicted first,
#: and duplicates of that call are then refused.
IDEMPOTENT_BYTES = 16 * 1024 * 1024
#: How long a finished device command is remembered. Matches the cluster's default TTL.
COMMAND_RETENTION = 24 * 3_600.0
#: Maximum total size of the cached results of device commands.
COMMAND_RESULT_BYTES = 4 * 1024 * 1024
