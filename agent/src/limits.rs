//! Every bound of this crate, with its reason. Bounds that the node has as well are the protocol's.

mod deprecated;

use std::time::Duration;

pub use rollcall_session::limits::{
    ACTIONS, CAPACITY, CHUNK_BYTES, DURATION_MAX, ERROR_MESSAGE_BYTES, EVENT_BYTES, GROUPS,
    HEARTBEAT_INTERVAL, IDEMPOTENT_FOR, JOINED_CALLS, LABELS, NAME_BYTES, PAYLOAD_BYTES,
    RECEIVE_CREDIT_BYTES, RESUME_WINDOW, RETIRE_GRACE, SILENT_INTERVALS, SMALL_FRAMES_PER_CHUNK,
    UNSENT_BYTES,
};

pub use self::deprecated::*;

/// The oldest protocol the agent speaks.
pub const PROTOCOL_MIN: u32 = 1;
/// The newest protocol the agent speaks.
pub const PROTOCOL_MAX: u32 = 1;

/// The largest frame that is decoded: a chunk, or a call's names and metadata, with room.
pub const FRAME_BYTES: usize = 8 * 1024 * 1024;

/// The largest HTTP/2 frame that is taken: a chunk with what belongs to it. By default it is a quarter of a chunk, and each costs a read.
pub const HTTP2_FRAME_BYTES: u32 = 2 * CHUNK_BYTES as u32;

/// Frames that wait for one connection. More than every call's answer at full capacity: a node that lets it fill
/// does not read, and the connection is dropped.
pub const OUTBOX_FRAMES: usize = 2 * CAPACITY as usize;
/// Bytes of frames that are made ready while the transport waits for them.
pub const READY_BYTES: usize = 128 * 1024;
/// The same while it is busy. Results among them count as sent.
pub const WRITTEN_TOGETHER_BYTES: usize = 32 * 1024;
/// Kibibytes of events that wait for one connection. Each event takes one at least, so that these are 4,096 events at most.
pub const EVENTS_WAITING_KIB: usize = 4_096;

/// Frames that the worker handles before other tasks have their turn on its thread: a tenth of a millisecond.
pub const FRAMES_A_TURN: usize = 128;
/// How often somebody looks for handlers that hold up the worker. After two looks within one turn another thread goes on with it.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Handlers that hold their thread for longer, on average, run on all threads: to wake another one costs some microseconds.
pub const LONG_HANDLER: Duration = Duration::from_micros(50);
/// Handlers that run beside the worker after others have held it up: such handlers rarely come alone.
pub const HANDLERS_APART: u32 = 1_000;

/// How long a connection may take to be dialled, its RPC to be accepted included.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// As [`DIAL_TIMEOUT`], for a server that fell silent while others are known: its host may be lost, and callers
/// wait for the device no longer than the resume window, which must leave time for a dial elsewhere.
pub const SUSPECT_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an enrolment may take: a dial, and the commit that the node waits for.
pub const ENROL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a node may take to answer Hello.
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may take to answer Attach. It waits up to 10 s for its own commit.
pub const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// HTTP/2 keepalive: finds a dead network path even where no heartbeat is due.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long an HTTP/2 keepalive may stay unanswered.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after the first failed round of servers; it doubles with each round.
pub const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// The longest pause between two dials.
pub const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The wait after `SUPERSEDED`: two agents with one id must not take the device from each other. Also the longest after a refusal of credentials.
pub const SUPERSEDED_WAIT: Duration = Duration::from_secs(60);
/// The wait after the first refusal of credentials; it doubles with each further one.
pub const REFUSED_BACKOFF_MIN: Duration = Duration::from_secs(2);
/// An attachment that lasted this long starts the back-off afresh; a shorter one counts as a failure.
pub const STABLE_SESSION: Duration = Duration::from_secs(5);
/// A connection without any session is kept while the next attach is nearer than this.
pub const IDLE_CONNECTION: Duration = Duration::from_secs(5);
/// How long a connection may take to end after the last frame was handed to it.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long past its deadline a handler may run: the node cancels it at the deadline, and knows the caller's clock better.
pub const DEADLINE_SLACK: Duration = Duration::from_millis(500);
/// How long running handlers may go on after `shutdown`.
pub const STOP_GRACE: Duration = Duration::from_secs(10);
/// Addresses learned from nodes that are kept, beside the configured ones.
pub const LEARNED_SERVERS: usize = 32;

/// Results of one connection's devices that could not be sent and wait for the next attach.
pub const REPLAY_RESULTS: usize = 4_096;
/// Bytes of all kept results.
pub const REPLAY_BYTES: u64 = 64 * 1024 * 1024;
/// How long an unsent result is kept: callers rarely wait longer.
pub const REPLAY_FOR: Duration = Duration::from_secs(60);
/// Results that were sent, but perhaps into a dead connection: kept until silence would have shown that.
pub const SENT_RESULTS: usize = 256;
/// Heartbeat intervals within which a node has noticed a dead connection: after two, and it looks a little later. A sent
/// result is kept so long and the node's resume window beyond, because its caller waits that long.
pub const NOTICED_INTERVALS: u32 = 3;
/// Payloads up to this size are copied where they are kept: a copy costs less than the memory around them, which they would keep.
pub const COPIED_PAYLOAD_BYTES: usize = 1_024;
/// The memory that results share: some dozens of small ones.
pub const RESULT_BLOCK_BYTES: usize = 4 * 1_024;
/// Bytes of all sent results that are kept: some dozens of half a megabyte. At the bound the oldest is given up.
pub const SENT_BYTES: u64 = 16 * 1024 * 1024;
/// Calls that have run and are remembered by their tokens for as long as they may be waited for, 100 bytes each: 2,000 a
/// second for half a minute.
pub const ENDED_CALLS: usize = 65_536;

/// Idempotent calls that are remembered after they ran; beyond it the oldest is forgotten.
pub const IDEMPOTENT_CALLS: usize = 4_096;
/// Bytes of their results; beyond it the oldest is given up, and the same call again is refused as `REPLY_LOST`.
pub const IDEMPOTENT_BYTES: u64 = 16 * 1024 * 1024;
/// How long a device command is remembered after it ran: as long as the cluster keeps one by default.
pub const COMMANDS_KNOWN_FOR: Duration = Duration::from_secs(24 * 3_600);
/// Bytes of the results of device commands: those of 64 KiB are kept at least as long as 64 more come.
pub const COMMAND_RESULT_BYTES: u64 = 4 * 1024 * 1024;

/// The longest that the handler `block` blocks: a drill that was forgotten ends by itself.
pub const BLOCK_MAX: Duration = Duration::from_secs(600);
/// Threads that the binary's handlers run on. Only `block` blocks them, and nodes are to notice that.
pub const HANDLER_THREADS: usize = 1;

/// Bytes of standard error that an `exec:` handler's failure shows.
pub const STDERR_TAIL_BYTES: usize = 4 * 1024 - 256;

/// Pipes that an `exec:` handler keeps open for processes that its programs have started, two for each that writes to both. Further
/// processes get an error when they write.
pub const OPEN_PIPES: usize = 256;
/// Lines of standard input that are read before the device can emit them.
pub const LINES_AHEAD: usize = 64;
/// Log lines that wait to be written; more are dropped.
pub const LOG_LINES: usize = 4_096;

const _: () = assert!(SENT_RESULTS <= REPLAY_RESULTS);
const _: () = assert!(COPIED_PAYLOAD_BYTES < RESULT_BLOCK_BYTES);
const _: () = assert!(WRITTEN_TOGETHER_BYTES < READY_BYTES);
const _: () = assert!(CHUNK_BYTES * 2 <= FRAME_BYTES);
const _: () = assert!(STDERR_TAIL_BYTES < ERROR_MESSAGE_BYTES);
const _: () = assert!(BACKOFF_MIN.as_millis() < BACKOFF_MAX.as_millis());
