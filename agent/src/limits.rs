//! The agent's limits and timeouts. Those shared with nodes are re-exported from
//! `rollcall-session`.

use std::time::Duration;

pub use rollcall_session::limits::{
    ACTIONS, CALL_WINDOW_BYTES, CAPACITY, CHUNK_BYTES, DURATION_MAX, ERROR_MESSAGE_BYTES, EVENT_BYTES,
    GROUPS, HEARTBEAT_INTERVAL, IDEMPOTENT_FOR, JOINED_CALLS, LABELS, NAME_BYTES, PAYLOAD_BYTES,
    RECEIVE_CREDIT_BYTES, RESUME_WINDOW, RETIRE_GRACE, SILENT_INTERVALS, SMALL_FRAMES_PER_CHUNK,
    UNSENT_BYTES,
};

/// The oldest supported protocol version.
pub const PROTOCOL_MIN: u32 = 1;
/// The newest supported protocol version.
pub const PROTOCOL_MAX: u32 = 1;

/// The maximum size of an incoming frame. Ample for a chunk, or for a call's names and metadata.
pub const FRAME_BYTES: usize = 8 * 1024 * 1024;

/// The maximum HTTP/2 frame size, large enough for a chunk and its framing. The HTTP/2 default
/// would split a chunk into four frames, each of which costs a read.
pub const HTTP2_FRAME_BYTES: u32 = 2 * CHUNK_BYTES as u32;

/// The HTTP/2 flow control window, which holds a call of the default maximum size. It costs no
/// memory, because the agent reads continuously, and the device protocol's own flow control bounds
/// the payloads in transit.
pub const HTTP2_WINDOW_BYTES: u32 = 2 * PAYLOAD_BYTES as u32;
/// Replies up to this size are compressed in their handler's task, which takes a fraction of a
/// millisecond. Larger ones use a blocking thread.
pub const INLINE_COMPRESSION_BYTES: usize = 16 * 1024;
/// The longest heartbeat interval that an agent requests, which is also the longest that a node can
/// be configured to grant.
pub const MAX_HEARTBEAT: Duration = Duration::from_secs(30 * 60);

/// The maximum number of frames queued for one connection. It is more than a device needs to queue
/// a result for every call at the maximum capacity. If the queue fills, the node is not reading and
/// the connection is dropped.
pub const OUTBOX_FRAMES: usize = 2 * CAPACITY as usize;
/// The size of the send buffer while the transport is waiting for data.
pub const READY_BYTES: usize = 128 * 1024;
/// The size of the send buffer while the transport is busy. A result in the buffer is treated as
/// sent, so its call no longer uses the device's capacity.
pub const WRITTEN_TOGETHER_BYTES: usize = 32 * 1024;
/// The memory for the unacknowledged events of an agent's devices, at which `emit` fails.
pub const KEPT_EVENT_BYTES: usize = 8 * 1024 * 1024;
/// The memory that an event takes besides its strings and payload. It also limits their number.
pub const EVENT_OVERHEAD_BYTES: usize = 256;
/// The size of the sent events at which an acknowledgement is requested before the next heartbeat.
pub const EVENT_ACK_BYTES: usize = KEPT_EVENT_BYTES / 32;

/// The number of frames that the worker handles before yielding to other tasks, about 0.1 ms of
/// work.
pub const FRAMES_A_TURN: usize = 128;
/// How often the watchdog checks for blocked workers. If a worker is still in the same poll of its
/// task at two consecutive checks, another thread takes it over.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// The average poll time above which handlers are spawned as separate tasks. Below it, waking
/// another thread, which takes several microseconds, is not worthwhile.
pub const LONG_HANDLER: Duration = Duration::from_micros(50);
/// The number of handlers spawned as separate tasks after a slow one is detected. Slow handlers
/// tend to come in bursts.
pub const HANDLERS_APART: u32 = 1_000;

/// How long connecting to a node may make no progress, and the timeout for the acceptance of the
/// `Attach` RPC.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces [`DIAL_TIMEOUT`] for a server that missed its heartbeats, if other servers are known.
/// Its host may be down, and the agent must reach another node within the resume window, after
/// which callers stop waiting. The duration of the last successful dial is added, up to
/// [`DIAL_TIMEOUT`], to allow for a slow network.
pub const SUSPECT_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for the response to an enrolment request, which covers the node's Raft commit.
pub const ENROL_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for the node's response to `Hello`.
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the node's response to `Attach`. The node waits up to 10 seconds for its Raft
/// commit.
pub const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// The bytes that count as progress of a frame that is still arriving. Pings do not add up to this
/// within a heartbeat timeout, and 32 kbit/s carry it in half a second.
pub const RECEIVING_BYTES: usize = 2 * 1024;
/// How long bytes may keep arriving without a response from the agent, before it sends a `Pong` to show
/// that it is alive. A node considers a device silent after three seconds.
pub const RECEIVING_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of HTTP/2 keepalive pings, which detect a dead network path even when no heartbeat
/// is due. An agent that requests a heartbeat interval uses at least twice that interval.
/// It exceeds the default heartbeat intervals of nodes, so that it normally causes no traffic.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout for the response to an HTTP/2 keepalive ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The initial reconnect backoff. It doubles after each failed round of servers.
pub const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// The maximum reconnect backoff.
pub const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The minimum delay after `SUPERSEDED`, which keeps two agents with the same device id from
/// constantly displacing each other. Also the maximum backoff after rejected credentials.
pub const SUPERSEDED_WAIT: Duration = Duration::from_secs(60);
/// The initial backoff after rejected credentials. It doubles with each further rejection.
pub const REFUSED_BACKOFF_MIN: Duration = Duration::from_secs(2);
/// How long a session must last to reset the backoff. A shorter one counts as a failure.
pub const STABLE_SESSION: Duration = Duration::from_secs(5);
/// A connection without sessions is kept open if the next attach is due within this time.
pub const IDLE_CONNECTION: Duration = Duration::from_secs(5);
/// How long to wait for a connection to close after its last frame was queued.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a handler may overrun its deadline. The node, which has the more accurate deadline,
/// normally cancels the call first.
pub const DEADLINE_SLACK: Duration = Duration::from_millis(500);
/// The minimum interval between two scans of all streams for expired timers.
pub const STREAM_SWEEP: Duration = Duration::from_millis(100);
/// The output in the reply that opens a stream. It counts towards the call's timeout, and takes 2 s
/// at 32 kbit/s.
pub const STREAM_OPENING_BYTES: usize = 8 * 1024;
/// The size of the buffer into which a streaming handler reads from a socket or pipe.
pub const STREAM_READ_BYTES: usize = 512 * 1024;
/// How long a streamed `exec:` call waits for output before it opens the stream without any. A
/// process that fails sooner than this, and silently, fails the call itself.
pub const SILENT_PROCESS: Duration = Duration::from_secs(1);
/// The longest wait for the target of a `tcp:` action. It allows for three lost SYN segments, or for
/// one DNS server that is down.
pub const TARGET_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping agent serves streams and delivers results after its last call has ended.
pub const STOP_GRACE: Duration = Duration::from_secs(10);
/// The maximum number of addresses learned from nodes, in addition to the configured ones.
pub const LEARNED_SERVERS: usize = 32;

/// The maximum number of results buffered for replay, over all devices of a connection.
pub const REPLAY_RESULTS: usize = 4_096;
/// The maximum total size of the results buffered for replay.
pub const REPLAY_BYTES: u64 = 64 * 1024 * 1024;
/// How long an unsent result is buffered. Callers rarely wait longer.
pub const REPLAY_FOR: Duration = Duration::from_secs(60);
/// The maximum number of sent results retained in case their connection was already dead.
pub const SENT_RESULTS: usize = 256;
/// The number of heartbeat intervals within which a node detects a dead connection: two without a
/// frame, plus one for the node's periodic check. A sent result is retained for this long plus the
/// resume window, because its caller may wait that long.
pub const NOTICED_INTERVALS: u32 = 3;
/// Payloads up to this size are copied rather than sliced, because a slice would keep a much larger
/// buffer alive.
pub const COPIED_PAYLOAD_BYTES: usize = 1_024;
/// The size of the memory blocks into which results are encoded. Each holds dozens of small
/// results.
pub const RESULT_BLOCK_BYTES: usize = 4 * 1_024;
/// The maximum total size of the retained sent results, enough for 32 results of 512 KiB. The
/// oldest are evicted first.
pub const SENT_BYTES: u64 = 16 * 1024 * 1024;
/// The maximum number of tokens of executed calls, which are retained while their callers may be
/// waiting. Enough for 2,000 calls per second over 30 seconds. Each entry takes about 100 bytes.
pub const ENDED_CALLS: usize = 65_536;

/// The maximum number of finished idempotent calls retained for deduplication. The oldest are
/// evicted first.
pub const IDEMPOTENT_CALLS: usize = 4_096;
/// The maximum total size of the stored results of idempotent calls. The oldest are evicted first,
/// and a retry of such a call is refused with `REPLY_LOST`.
pub const IDEMPOTENT_BYTES: u64 = 16 * 1024 * 1024;
/// The maximum number of finished device commands retained for deduplication. The cluster relies on these
/// records, so there are enough for several rollouts to the devices of a large site.
pub const COMMANDS_KNOWN: usize = 65_536;
/// How long an executed device command is retained for deduplication. Matches the cluster's default
/// retention.
pub const COMMANDS_KNOWN_FOR: Duration = Duration::from_secs(24 * 3_600);
/// The maximum total size of the stored results of device commands, enough for 64 results of 64
/// KiB.
pub const COMMAND_RESULT_BYTES: u64 = 4 * 1024 * 1024;

/// The maximum time for which the `block` handler blocks, so that the device recovers even if a
/// test is left running.
pub const BLOCK_MAX: Duration = Duration::from_secs(600);
/// The number of handler threads in `rollcall-agent`. One is enough, because only the `block`
/// handler blocks its thread, and its purpose is to make the device unresponsive.
pub const HANDLER_THREADS: usize = 1;

/// The number of trailing bytes of a program's output that its error includes.
pub const STDERR_TAIL_BYTES: usize = 4 * 1024 - 256;
/// How long the output of a program that has exited may be silent before it counts as complete. A filter such
/// as `tee` keeps writing until it closes the pipe, whereas a daemon keeps the pipe open and is mostly silent.
pub const OUTPUT_SILENCE: Duration = Duration::from_secs(2);
/// The time that it takes to read what a program has left in its pipe.
pub const OUTPUT_BUFFERED: Duration = Duration::from_millis(20);

/// The maximum number of pipes that an `exec:` handler keeps open for background processes.
/// Standard output and standard error count separately. Beyond the limit, writes by such processes
/// fail.
pub const OPEN_PIPES: usize = 256;
/// How long the processes of a cancelled `exec:` call have between SIGTERM and SIGKILL. Docker allows
/// the same.
pub const TERMINATION_GRACE: Duration = Duration::from_secs(10);
/// The number of lines that `--emit-lines` reads ahead.
pub const LINES_AHEAD: usize = 64;
/// The number of buffered log lines. Further lines are dropped.
pub const LOG_LINES: usize = 4_096;
/// The number of concurrent streams that a node allows on a connection to its device port.
pub const CALLS_PER_CONNECTION: usize = 4;
/// The maximum number of calls that a device makes concurrently. Others wait within their timeouts.
pub const SERVICE_CALLS: usize = 64;
/// The maximum number of open connections to `--call-port`, half of the usual limit on open files. Others wait
/// in the listener's backlog.
pub const LOCAL_CALL_CONNECTIONS: usize = 512;
/// How long a program may take to send its request to `--call-port`.
pub const LOCAL_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = assert!(SENT_RESULTS <= REPLAY_RESULTS);
const _: () = assert!(COPIED_PAYLOAD_BYTES < RESULT_BLOCK_BYTES);
const _: () = assert!(WRITTEN_TOGETHER_BYTES < READY_BYTES);
const _: () = assert!(CHUNK_BYTES * 2 <= FRAME_BYTES);
const _: () = assert!(STDERR_TAIL_BYTES < ERROR_MESSAGE_BYTES);
const _: () = assert!(BACKOFF_MIN.as_millis() < BACKOFF_MAX.as_millis());
