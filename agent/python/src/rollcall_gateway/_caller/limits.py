"""Limits and timeouts of the clients. Durations are in seconds."""

#: Default timeout of a call. Matches the node's default.
TIMEOUT = 30.0
#: Extra time after the deadline to receive the node's response, which reports the stage that timed
#: out.
ANSWER_TIMEOUT = 1.0
#: How long connecting to a node may make no progress.
CONNECT_TIMEOUT = 3.0
#: Minimum timeout for connecting before failing over: enough for TCP and TLS handshakes on a slow
#: network.
CONNECT_MIN = 0.5

#: Timeout for the first message of a stream or for a long poll, after which another node is tried.
BEGIN_TIMEOUT = 10.0
#: A stream that lasted this long is reopened without backoff.
STABLE_STREAM = 5.0
#: The notice that a node gives before it ends a subscription, within which the next one must open.
HANDOVER_TIMEOUT = 2.0
#: Maximum number of events that are remembered during that time, to skip duplicates.
HANDOVER_EVENTS = 1 << 20
#: A subscriber that has waited this long for a message has no backlog.
CAUGHT_UP_AFTER = 0.25
#: How long any other subscriber waits for a duplicate that proves an overlap, before it reports a gap.
OVERLAP_TIMEOUT = 2.0
#: Idle time before the first TCP keepalive probe on a stream, and the interval between probes.
KEEPALIVE_INTERVAL = 20
#: Unanswered keepalive probes after which the connection is considered dead.
KEEPALIVE_PROBES = 3
#: How long following a rollout survives without a response. It covers a restart of all nodes.
ROLLOUT_OUTAGE = 300.0
#: How long reads wait for the latest rollout revision that the client has seen. It is finite because a
#: cluster that is restored from a backup has lower revisions.
REVISION_LIFETIME = 30.0

#: Default timeout of a whole broadcast.
BROADCAST_TIMEOUT = 600.0
#: Extra time after that timeout for the node to send the remaining results.
BROADCAST_END_TIMEOUT = 5.0
#: The number of devices to request per page, which is the node's maximum.
DEVICE_PAGE = 1_000

#: Maximum attempts per call, including the first.
ATTEMPTS = 4
#: Initial retry backoff, used if the node sends no `retry_after`. Doubles with each attempt.
BACKOFF_MIN = 0.05
#: Maximum retry backoff.
BACKOFF_MAX = 2.0
#: Size of the retry budget. Retries stop when half of the tokens are used.
RETRY_TOKENS = 100.0
#: Tokens added to the retry budget per successful call, so ten successes allow one retry.
RETRY_TOKEN_RATIO = 0.1
#: How long an unreachable node is skipped, if there are other nodes.
REDIAL_INTERVAL = 1.0

#: Default limit on concurrent calls of an `AsyncClient`; further calls wait. A `Client` uses one
#: connection per calling thread.
CONNECTIONS = 100
#: Maximum idle connections in a pool.
IDLE_CONNECTIONS = 100
#: How long an idle connection is kept. Nodes close idle connections after ten minutes, and proxies
#: often after one minute. It is measured on the wall clock, which includes a suspension of the machine.
IDLE_TIMEOUT = 50.0
#: Maximum size of response headers. Metadata is limited to 8 KiB, but grows when percent-encoded.
HEADER_BYTES = 64 * 1024
#: Maximum size of a response body or of one line of a stream. It fits the largest payload that a
#: node allows, encoded in Base64.
BODY_BYTES = 384 * 1024 * 1024
#: A longer `rollcall-metadata` header is split. By default, nginx rejects a header line of 8 KiB.
METADATA_LINE_BYTES = 4 * 1024
#: The fraction of an attempt's timeout that a token function may use, so that a timeout is
#: attributed to the function rather than to the node.
TOKEN_SHARE = 0.9

#: The initial and the minimum size to request for a part of a streamed reply.
REPLY_PART_BYTES = 64 * 1024
REPLY_PART_BYTES_MIN = 4 * 1024
#: Timeout for one attempt to read a part. The device holds a read for up to 5 s.
REPLY_READ_TIMEOUT = 20.0
#: Replaces that timeout once a part has proved too large for the device's current network.
REPLY_SLOW_READ_TIMEOUT = 300.0
#: The interval between `keep` requests while the program is not reading.
REPLY_KEEP_INTERVAL = 15.0
#: Timeout for one attempt to send `keep`.
REPLY_KEEP_TIMEOUT = 10.0
#: Replaces that timeout while the reply has to wait behind a part.
REPLY_SLOW_KEEP_TIMEOUT = 40.0
#: How long closing a streamed reply waits for the device's confirmation.
REPLY_CLOSE_TIMEOUT = 2.0

#: Maximum size of a decompressed reply: the largest payload that a node can be set to allow.
DECOMPRESSED_BYTES = 256 * 1024 * 1024
#: An `AsyncClient` decompresses a reply in a thread if its compressed or decompressed size exceeds
#: these limits. Decompressing that much data takes about a millisecond.
INLINE_COMPRESSED_BYTES = 64 * 1024
INLINE_DECOMPRESSED_BYTES = 512 * 1024

#: Timeout for the WebSocket handshake of a call stream, including the node's `ready` message.
HANDSHAKE_TIMEOUT = 5.0
#: How long after the start of a handshake calls wait for it. After that, they use HTTP while the
#: handshake continues.
HANDSHAKE_WAIT = 1.0
#: The fraction of its remaining time that a call may wait for a handshake.
HANDSHAKE_SHARE = 0.25
#: How long calls use HTTP after a handshake has shown that the node or a proxy does not support
#: call streams.
HANDSHAKE_UNSUPPORTED_RETRY = 60.0
#: How long calls use HTTP after a handshake failed for a temporary reason.
HANDSHAKE_RETRY = 2.0
#: Minimum interval between replacements of a stream because the token has changed.
STREAM_REPLACE_INTERVAL = 5.0
#: A call uses a stream only if the token is valid for at least this long after the deadline of the
#: call, to allow for clock skew.
TOKEN_MARGIN = 10.0
#: How many times a call is resent, without counting as a retry, if its stream was ending and did
#: not execute it.
RESENDS = 4
#: The node's limit on calls in flight on one stream.
STREAM_CALLS = 10_000
#: Larger calls go by HTTP, so that they do not delay small ones.
STREAM_CALL_BYTES = 1024 * 1024
#: While a stream has this many unsent bytes, new calls go by HTTP.
STREAM_BUFFER_BYTES = 4 * 1024 * 1024
#: While an incoming message has been incomplete for longer than this, new calls go by HTTP.
CONGESTED_AFTER = 0.1
#: A batch is sent when it reaches either limit, so that the node can work while the next one fills.
BATCH_BYTES = 64 * 1024
BATCH_FRAMES = 32
#: The interval at which a stream with pending calls checks their deadlines and whether the node is
#: still responding.
STREAM_CHECK_INTERVAL = 0.25
#: A stream with pending calls pings the node after receiving nothing for this long.
PING_AFTER = 2.0
#: If nothing arrives for this long after the ping, the stream accepts no new calls.
PONG_TIMEOUT = 3.0
