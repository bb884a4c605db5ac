//! The protocol limits and defaults that agents and nodes share.

use std::time::Duration;

/// The maximum length of a namespace, device id, group, action, label key or label value.
pub const NAME_BYTES: usize = 128;
/// The maximum number of groups per device.
pub const GROUPS: usize = 16;
/// The maximum number of labels per device.
pub const LABELS: usize = 32;
/// The maximum number of actions per device.
pub const ACTIONS: usize = 256;
/// The maximum number of concurrent calls per device.
pub const CAPACITY: u32 = 65_536;
/// The maximum length of a handler's error message. Longer ones are truncated at the front, because
/// programs usually print the cause last.
pub const ERROR_MESSAGE_BYTES: usize = 4 * 1024;
/// The maximum length of a handler's name for an error.
pub const ERROR_CODE_BYTES: usize = 64;
/// The maximum length of an action's description, which is one line in a table.
pub const DESCRIPTION_BYTES: usize = 256;
/// The maximum length of all descriptions of a device, which every node keeps in memory.
pub const DESCRIPTIONS_BYTES: usize = 16 * 1024;

/// The maximum payload of an event, which may be queued for many slow subscribers. Larger data
/// belongs in the reply to a call.
pub const EVENT_BYTES: usize = 64 * 1024;
/// The event rate limit per device, which keeps a runaway device from affecting others.
pub const EVENTS_PER_SECOND: u32 = 100;
/// The burst allowance of the event rate limit: a device may send this period's worth of events at
/// once. It absorbs short spikes and the backlog after a reconnect.
pub const EVENT_BURST: Duration = Duration::from_secs(10);
/// For rate limiting, each multiple of this payload size counts as one additional event.
pub const EVENT_UNIT_BYTES: usize = 4 * 1024;
/// The maximum length of an event's media type. RFC 6838 allows 127 bytes each for the type and the
/// subtype, and parameters need some more.
pub const EVENT_TYPE_BYTES: usize = 512;

/// The default maximum payload. Larger data belongs in an object store.
pub const PAYLOAD_BYTES: u64 = 16 * 1024 * 1024;
/// The chunk size for large payloads. At 1 Gbit/s, one chunk delays a small frame by 0.5 ms.
pub const CHUNK_BYTES: usize = 64 * 1024;
/// The chunk size on a link that is not known to be fast. It takes 0.25 s at 256 kbit/s.
pub const SLOW_CHUNK_BYTES: usize = 8 * 1024;
/// The first part of a large payload. It is small, so that the rest can be paced.
pub const FIRST_PART_BYTES: usize = 1024;
/// The limit on unsent bytes in the HTTP/2 buffer of a device connection or a link, and separately in its
/// socket.
///
/// Small frames must wait behind buffered bytes. The default buffers hold megabytes, which take
/// seconds to send on a phone's uplink. Bytes in flight do not count, so a fast link stays
/// saturated.
pub const UNSENT_BYTES: u32 = 32 * 1024;
/// The number of small frames sent between two chunks, so that large payloads are never starved.
pub const SMALL_FRAMES_PER_CHUNK: u32 = 16;
/// The total size of partially received payloads for which a receiver grants credit. A larger
/// payload is admitted only while no other payload is being received.
pub const RECEIVE_CREDIT_BYTES: u64 = 16 * 1024 * 1024;
/// How many bytes of large payloads an agent lets its node send without waiting for credit. This
/// keeps a 300 Mbit/s link with a round-trip time of 100 ms busy until credit arrives.
pub const CALL_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The maximum number of metadata entries in a call or reply.
pub const METADATA_ENTRIES: usize = 64;
/// The minimum size of a reply to compress. Smaller replies are not compressed, because they
/// already fit into one packet.
pub const MIN_COMPRESSED_BYTES: usize = 1024;
/// The maximum number of calls waiting for one execution of an idempotent call.
pub const JOINED_CALLS: usize = 64;
/// How long a completed idempotent call is retained, enough to cover a caller's deadline and
/// retries.
pub const IDEMPOTENT_FOR: Duration = Duration::from_secs(120);

/// The largest part of a stream. Each part costs a call, so larger parts save CPU time.
pub const STREAM_PART_BYTES: usize = 512 * 1024;
/// The unacknowledged output of a stream at which its handler is paused. With a round-trip time of
/// 100 ms, it allows 40 MB/s.
pub const STREAM_WINDOW_BYTES: usize = 4 * 1024 * 1024;
/// How many parts beyond the acknowledged ones a caller may read or write.
pub const STREAM_PARTS_AHEAD: u64 = 16;
/// The number of stream requests in flight per unit of a device's capacity: reads, writes, and some
/// that are being repeated.
pub const STREAM_REQUESTS: u32 = 2 * STREAM_PARTS_AHEAD as u32;
/// The largest tunnel capacity of a device. All their requests must fit into [`CAPACITY`].
pub const TUNNEL_CAPACITY: u16 = 1024;
/// How long a device holds a read before it replies that there is no output yet. A node's drain
/// waits for calls in flight, so this is short.
pub const STREAM_WAIT: Duration = Duration::from_secs(5);
/// The idle time after which the TCP connections at both ends of a tunnel send keepalive probes, and
/// the interval between probes. A vanished peer would otherwise hold the device's capacity forever.
pub const TUNNEL_KEEPALIVE: Duration = Duration::from_secs(15);
/// How long either end of a stream waits for the other before it gives the stream up.
pub const STREAM_IDLE: Duration = Duration::from_secs(60);

/// The default interval between a node's `Ping` frames.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The number of heartbeat intervals without data after which either side closes the connection.
pub const SILENT_INTERVALS: u32 = 2;
/// The default time that calls wait for a device whose connection was lost.
pub const RESUME_WINDOW: Duration = Duration::from_secs(10);
/// How long a device's old connection may still deliver results after it has moved to a new one.
pub const RETIRE_GRACE: Duration = Duration::from_secs(60);
/// The cap on durations read from messages, which keeps time arithmetic from overflowing.
pub const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

const _: () = assert!(CHUNK_BYTES as u64 <= PAYLOAD_BYTES);
// An event is sent as one frame, so it must not delay other frames more than a chunk does.
const _: () = assert!(EVENT_BYTES <= CHUNK_BYTES);
