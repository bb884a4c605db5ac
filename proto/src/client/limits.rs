//! The client's limits, timeouts and defaults.

use std::time::Duration;

/// The default timeout of a call, which matches the node's default.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The default timeout of a broadcast.
pub const BROADCAST_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the client waits beyond the deadline for the node's error, which reports the stage in
/// which the call timed out.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a stream checks for overdue calls. A call may fail up to this long after it is
/// overdue. One shared timer is cheaper than one per call.
pub const LATE_CALLS_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum time allowed for connecting to a node before a call tries the next one. It covers
/// the TCP, TLS and HTTP/2 handshakes on a slow network.
pub const CONNECT_MIN: Duration = Duration::from_millis(500);
/// The cap on the timeout of a call or broadcast, which keeps deadlines from overflowing. Nodes
/// wait for at most an hour regardless.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
/// How long connecting to a node may make no progress, up to the exchange of HTTP/2 settings.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between HTTP/2 keepalive pings, which detect dead nodes if the network reports no
/// error.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Compressed replies up to this size are decompressed in the calling task. Larger ones take more
/// than a millisecond, and use a blocking thread.
pub const INLINE_DECOMPRESSION_BYTES: usize = 32 * 1024;
/// The timeout for a keepalive ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The default maximum message size: a node's default `max_payload` plus 64 KiB for the other
/// fields.
pub const MESSAGE_BYTES: usize = 16 * 1024 * 1024 + 64 * 1024;
/// The HTTP/2 flow control window of a connection and of a stream, large enough for several large
/// replies in parallel.
pub const WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// The maximum size of an incoming HTTP/2 frame. Each frame of a large reply costs the node a write.
pub const HTTP2_FRAME_BYTES: u32 = 64 * 1024;

/// The default maximum number of attempts per call, including the first. gRFC A6 allows up to five.
pub const ATTEMPTS: u32 = 4;
/// The maximum number of transparent retries for a call whose connection closed before the node
/// read it. They do not count against the attempts or the retry budget.
///
/// One retry is enough when a connection reaches its maximum age; the additional retries are a
/// safety margin. gRFC A6 sets no limit.
pub const UNSENT_RETRIES: u32 = 5;
/// The backoff before the second attempt if the node specifies no delay. It doubles with each
/// attempt.
pub const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff between attempts.
pub const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The capacity of the retry budget in tokens. Retries stop when half of them are used.
pub const RETRY_TOKENS: u32 = 100;
/// The amount that each successful call adds to the retry budget, in thousandths of a token. Ten
/// successes allow one retry.
pub const RETRY_EARNS_MILLI: u32 = 100;
/// The interval between connection attempts to an unreachable node. Calls use the other nodes in
/// the meantime, if there are any.
pub const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// A suggested number of concurrent calls on one [`super::CallStream`].
pub const STREAM_CREDITS: usize = 1_000;
/// The maximum number of concurrent calls on one stream. Nodes refuse calls beyond it.
pub const STREAM_CREDITS_MAX: usize = 10_000;

/// The maximum number of frames packed into one message (a packet). Larger packets are no more
/// efficient.
pub const PACKET_FRAMES: usize = 128;
/// The size at which a packet accepts no more frames, which bounds the delay for the calls behind
/// it.
pub const PACKET_BYTES: usize = 32 * 1024;

/// The timeout of a streamed reply's reads and a tunnel's writes. It is long because parts that were
/// sized for a fast network may have to cross a slow one. A node fails a request as soon as its device's
/// connection makes no progress, and keepalives detect lost nodes.
pub const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of reads, and of writes, that a stream has in flight.
pub const PARTS_IN_FLIGHT: usize = 8;
/// The stream requests on one connection. Proxies allow at least 100 streams, and calls need some of them.
pub const STREAM_REQUESTS_PER_CONNECTION: usize = 64;
/// The interval between the requests that keep a stream open.
pub const KEEP_INTERVAL: Duration = Duration::from_secs(12);
/// The timeout of those requests, whose replies may wait behind parts. Together with the interval, it
/// is less than the time after which the device gives the stream up.
pub const KEEP_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a client tries to close a stream. After that, the device closes it when it expires.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(STREAM_CREDITS <= STREAM_CREDITS_MAX);
