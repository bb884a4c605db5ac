"""Limits and timeouts of the clients. Durations are in seconds."""

#: Default timeout of a call. Matches the node's default.
TIMEOUT = 30.0
#: Extra time after the deadline to receive the node's response, which reports the stage that timed
#: out.
ANSWER_TIMEOUT = 1.0
#: Maximum timeout for connecting to a node.
CONNECT_TIMEOUT = 3.0
#: Minimum timeout for connecting before failing over: enough for TCP and TLS handshakes on a slow
#: network.
CONNECT_MIN = 0.5

#: Timeout for the first message of a stream, after which another node is tried.
BEGIN_TIMEOUT = 10.0
#: A stream that lasted this long is reopened without backoff.
STABLE_STREAM = 5.0
#: Idle time before the first TCP keepalive probe on a stream, and the interval between probes.
KEEPALIVE_INTERVAL = 20
#: Unanswered keepalive probes after which the connection is considered dead.
KEEPALIVE_PROBES = 3

#: Maximum attempts per call, including the first.
ATTEMPTS = 4
#: Initial retry backoff, used if the node sends no `retry_after`. Doubles with each attempt.
BACKOFF_MIN = 0.05
#: Maximum retry backoff.
BACKOFF_MAX = 2.0
#: Size of the retry budget. Retries stop when half of the tokens are used.
RETRY_TOKENS = 100.0
#: Tokens added to the retry budget per successful call, so ten successes allow one retry.
RETRY_EARNS = 0.1
#: How long an unreachable node is skipped, if there are other nodes.
REDIAL_INTERVAL = 1.0

#: Default limit on concurrent connections of an `AsyncClient`; further calls wait. A `Client` uses
#: one connection per calling thread.
CONNECTIONS = 100
#: Maximum idle connections in a pool.
IDLE_CONNECTIONS = 100
#: How long an idle connection is kept. Nodes close idle connections after ten minutes, and proxies
#: often after one minute.
IDLE_TIMEOUT = 50.0
#: Maximum size of response headers. Metadata is limited to 8 KiB, but grows when percent-encoded.
HEADER_BYTES = 64 * 1024
#: Maximum size of a response body or of one line of a stream: the largest payload that a node
#: allows, in Base64.
BODY_BYTES = 384 * 1024 * 1024
#: If the metadata headers would exceed this size, the fallback headers for older nodes are omitted.
METADATA_HEADER_BYTES = 16 * 1024
#: A longer `rollcall-metadata` header is split. By default, nginx rejects a header line of 8 KiB.
METADATA_LINE_BYTES = 4 * 1024
#: The fraction of an attempt's timeout that a token function may use, so that a timeout is
#: attributed to the function rather than to the node.
TOKEN_SHARE = 0.9
