//! The limits and timeouts of this crate.

use std::time::Duration;

/// The maximum size of a file with certificates, keys or access rules. A bundle of all public CAs
/// is about a quarter of this.
pub const FILE_BYTES: u64 = 1024 * 1024;
/// The maximum number of concurrent TLS handshakes per listener, beyond which the oldest is
/// evicted. Each takes about 20 KiB.
pub const MAX_CONCURRENT_HANDSHAKES: usize = 20_000;
/// The capacity of the queue of established connections between a listener and its server.
pub const ESTABLISHED_QUEUE: usize = 256;
/// The delay after a failed `accept`, such as when the process is out of file descriptors.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a closing listener keeps draining the kernel's accept backlog.
pub const BACKLOG_DRAIN_TIME: Duration = Duration::from_millis(10);
/// The maximum number of connections that it takes from the backlog after that: a node's whole backlog.
pub const BACKLOG_DRAIN_CONNECTIONS: usize = 4_096;
/// The minimum interval between a client's checks for changed files, which new connections trigger.
pub const CLIENT_REREAD: Duration = Duration::from_secs(1);
/// The minimum interval between reads of a token file. It spares a busy client a read per request.
pub const TOKEN_REREAD: Duration = Duration::from_millis(10);
/// The lifetime of a token that a device signs with its key. The token is used immediately and is
/// renewed before it expires.
pub const PROOF_LIFETIME: Duration = Duration::from_secs(600);
/// The clock skew above which a device assumes that skew caused its token to be rejected.
pub const CLOCK_OFF: Duration = Duration::from_secs(30);
/// The default connect timeout. It must exceed [`QUEUE_WAIT`], for which a node may queue a
/// connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a DNS lookup. By default, the resolver tries up to three servers twice, for 5
/// seconds each.
pub const DNS_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit for a connection attempt that keeps making progress.
pub const CONNECT_MAX: Duration = Duration::from_secs(60);
/// The timeout for opening a tunnel through an HTTP proxy, in addition to the connect timeout. It
/// allows for a proxy whose first DNS server does not answer.
pub const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the head of a proxy's response to `CONNECT`.
pub const TUNNEL_RESPONSE_BYTES: usize = 16 * 1024;
/// The delay before the next address of a host is tried in parallel, as recommended by RFC 8305.
pub const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// The idle time before TCP keepalive probes, which keep NAT mappings alive.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(20);
/// The burst allowance of the per-address rate limit: an address may open this period's worth of
/// connections at once, because all devices of a site tend to reconnect together.
pub const CONNECT_BURST: Duration = Duration::from_secs(10);
/// How long the rate limit may queue a connection. Clients time out after a few seconds, so a
/// connection that would wait longer is closed immediately.
pub const QUEUE_WAIT: Duration = Duration::from_secs(3);
/// The burst allowance of the accept queue, which compensates for a timer resolution of 1 to 2 ms.
pub const QUEUE_BURST: Duration = Duration::from_millis(10);
/// Replaces [`QUEUE_BURST`] while connections are waiting, because a saturated node serves the queue
/// late and would otherwise fall below its rate.
pub const QUEUE_CATCH_UP: Duration = Duration::from_millis(100);
/// The share of the runtime's time up to which the connect rate rises. Calls start to queue long
/// before the CPUs are saturated, and the kernel and the Raft log need time outside the runtime.
pub const CONNECT_UTILIZATION: f64 = 0.3;
/// Like [`CONNECT_UTILIZATION`], while the node serves no calls.
pub const IDLE_CONNECT_UTILIZATION: f64 = 0.8;
/// The interval between adjustments of the connect rate. It spans a few Raft entries.
pub const CONNECT_RATE_PERIOD: Duration = Duration::from_millis(50);
/// The time without waiting devices after which the connect rate returns to its minimum.
pub const CONNECT_RATE_MEMORY: Duration = Duration::from_secs(2);
/// The number of connections that a listener queues before it lets other tasks run.
pub const ACCEPTS_PER_TURN: usize = 16;
/// The size of the per-address limit table below which idle entries are not removed. Each entry
/// takes about 60 bytes.
pub const MIN_ADDRESSES_SWEPT: usize = 1_024;
/// The number of bytes that a new client must send before the handshake timeout. It is the length
/// of the HTTP/2 preface. Any legitimate HTTP/1.1 request is longer.
pub const PREFACE_BYTES: usize = 24;
/// The assumed size of a read that does not complete a TLS record: the default TCP segment size.
pub const SEGMENT_BYTES: usize = 536;
/// The first byte of a TLS connection (RFC 8446, section 5.1). No text protocol starts with it.
pub const TLS_HANDSHAKE: u8 = 22;
/// The default timeout for the TLS handshake, and again for the first bytes after it. It allows
/// three round trips on a lossy mobile network.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests and replies below this size are not charged to a connection's memory budget. Ten
/// thousand of them take 40 MB.
pub const UNCOUNTED_BYTES: usize = 4 * 1024;
/// The memory limit for replies as a multiple of the limit for requests, so that running calls can
/// finish when no new ones may start.
pub const RESPONSE_LIMIT_FACTOR: u64 = 2;
/// The maximum number of concurrent unauthenticated requests (health checks and enrolment) per
/// connection. A probe needs one, and a proxy that multiplexes health checks needs several.
pub const UNAUTHENTICATED_REQUESTS: u32 = 100;
/// The number of authentication failures after which a connection without any success is throttled,
/// because each attempt may cost a signature verification. High enough that retrying a mistyped
/// token does not reach it.
pub const BAD_CREDENTIALS: u32 = 20;
/// The interval between authentication attempts on a throttled connection.
pub const BAD_CREDENTIALS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client may stop reading while data is waiting for it. It exceeds any transient
/// network stall; heartbeats detect lost devices and peers much sooner.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection that was shut down waits for the client to close its side: a few round
/// trips.
pub const LINGERING: Duration = Duration::from_secs(2);
/// The same wait for an HTTP/2 connection that has carried a streamed reply. Its client sends window
/// updates while it reads the megabytes in the socket buffers, and a closed socket would answer them
/// with a reset. It also applies once the listener has closed.
pub const STREAM_LINGERING: Duration = Duration::from_secs(60);
/// The maximum size of a PROXY header: the addresses, plus details of a TLS connection that the
/// proxy terminated, including its certificate.
pub const PROXY_HEADER_BYTES: usize = 4 * 1024;
/// The minimum interval between log lines about invalid headers from trusted proxies.
pub const PROXY_ERRORS_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The rate limit for refusals in the audit log, so that a port scan cannot fill the disk.
pub const LOGGED_REFUSALS_PER_SECOND: u32 = 20;
/// How long each end of a tunnel keeps delivering the bytes that preceded a reset.
pub const RESET_GRACE: Duration = Duration::from_secs(5);
/// The maximum number of closed tunnel connections that are still delivering such bytes. Further
/// ones are reset immediately.
pub const DELAYED_RESETS: usize = 64;
/// The minimum interval between log lines about one connection limit of one listener.
pub const LIMIT_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum interval between log lines about the file descriptor limit.
pub const OPEN_FILES_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum interval between log lines about rejected certificates of other nodes.
pub const CERTIFICATE_REFUSALS_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of subject alternative names read from a certificate. Node certificates have
/// only a few.
pub const CERTIFICATE_NAMES: usize = 64;
/// How long a connection to a known peer waits for DNS before it uses the previous addresses. A healthy
/// name server responds sooner, and the delay is a small part of an election timeout.
pub const STALE_ADDRESS_DELAY: Duration = Duration::from_millis(50);
/// The number of peers whose addresses a node remembers, far more than a cluster has.
pub const CACHED_HOSTS: usize = 4_096;
/// Reads and writes of at least this size, which about fills a packet, count as a transfer. Smaller ones
/// could add up to a high rate even on a network that loses many packets.
pub const TRANSFER_BYTES: usize = 1_200;
/// How often a reader that waits for the node's memory budget checks it again.
pub const MEMORY_RECHECK: Duration = Duration::from_millis(10);
/// A request must leave this multiple of its size free in the node's memory budget, but at most an eighth.
pub const CALL_HEADROOM_FACTOR: u64 = 64;
/// The number of concurrent small calls that a node serves even though its memory budget is in use.
pub const RESERVED_CALLS: usize = 256;
