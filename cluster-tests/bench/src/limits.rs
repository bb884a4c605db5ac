//! The benchmarks' sizes, rates and durations, with the reasons for their values.

use std::time::Duration;

/// Number of measurement rounds. Rounds are interleaved so that machine noise affects both sides of
/// a comparison.
pub(crate) const ROUNDS: usize = 5;
/// Duration of one sample, long enough to span several heartbeats and flushes.
pub(crate) const SAMPLE: Duration = Duration::from_millis(1_500);
/// Warm-up before each sample, during which connections are opened and tables grow.
pub(crate) const WARM_UP: Duration = Duration::from_millis(300);
/// Duration of one trial when tuning the number of connections.
pub(crate) const TUNING: Duration = Duration::from_millis(500);
/// Number of interleaved trials per connection count. Several are needed because the noise between
/// trials exceeds the difference between connection counts.
pub(crate) const TUNING_PASSES: usize = 4;
/// Time allowed for callers to finish after a sample. A call that takes longer is considered lost.
pub(crate) const END_TIMEOUT: Duration = Duration::from_secs(35);
/// Timeout for a line from a child process, long enough to open a million sessions on a shared
/// machine.
pub(crate) const CHILD_TIMEOUT: Duration = Duration::from_secs(300);

/// Number of concurrent closed-loop callers.
pub(crate) const CALLERS: usize = 256;
/// Maximum number of calls in flight when callers pipeline their calls on streams.
pub(crate) const PIPELINED: usize = 1_024;
/// Connection counts to try. Each side of a comparison uses its best one.
pub(crate) const CONNECTIONS: [usize; 3] = [1, 2, 4];
/// The payload of an ordinary call, in bytes.
pub(crate) const PAYLOAD_BYTES: usize = 100;
/// The payload of a large reply, in bytes.
pub(crate) const LARGE_BYTES: usize = 500_000;
/// Number of callers that request large replies.
pub(crate) const LARGE_CALLERS: usize = 8;
/// Rate of small calls, per second, in latency measurements.
pub(crate) const SMALL_RATE: f64 = 500.0;
/// Maximum message size, which leaves ample headroom for a large reply.
pub(crate) const MESSAGE_BYTES: usize = 16 * 1024 * 1024;
pub(crate) const DEVICES_PER_NODE: usize = 4;
/// Capacity of each device. It covers all calls in flight, so that capacity is never the
/// bottleneck.
pub(crate) const DEVICE_CAPACITY: u32 = 4_096;
/// Number of concurrent calls through one node in the in-flight benchmark.
pub(crate) const IN_FLIGHT: usize = 100_000;
/// Number of streams that carry the `IN_FLIGHT` calls. One stream carries at most 10,000.
pub(crate) const IN_FLIGHT_STREAMS: usize = 16;
/// Time allowed until all `IN_FLIGHT` calls have started.
pub(crate) const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(15);
/// Duration of a long call, matching the longest calls of real workloads.
pub(crate) const CALL_LASTS: Duration = Duration::from_secs(20);
/// Capacity of the devices in the in-flight benchmark: the maximum that a device may declare.
pub(crate) const WIDE_CAPACITY: u32 = 65_536;
/// Number of idle device connections in memory measurements.
pub(crate) const IDLE_CONNECTIONS: usize = 4_000;
/// Number of connections shared by many devices in memory measurements.
pub(crate) const SHARED_CONNECTIONS: usize = 8;
/// Number of connections opened concurrently.
pub(crate) const CONNECTING: usize = 64;
/// Minimum number of calls in the short callgrind run. The long run has four times as many.
pub(crate) const COUNTED_CALLS: usize = 256;
/// Time allowed for a node to become ready under callgrind.
pub(crate) const COUNTED_START: Duration = Duration::from_secs(120);
/// Number of devices that emit events.
pub(crate) const EMITTING_DEVICES: usize = 10_000;
/// Number of connections shared by the emitting devices or NATS publishers. It divides evenly over
/// three servers, and keeps the devices per connection within the node's limit.
pub(crate) const EVENT_CONNECTIONS: usize = 24;
/// Approximate number of events in flight: half of a node's buffer for one subscriber.
pub(crate) const EVENTS_OUTSTANDING: u64 = 8_192;
/// Number of events requested from the emitters in one command.
pub(crate) const EVENTS_PER_COMMAND: u64 = 1_024;
/// Number of devices on the node that is killed in `bench storm`.
pub(crate) const STORM_DEVICES: usize = 10_000;
/// Number of `bench storm` devices that connect concurrently during setup.
pub(crate) const STORM_OPENING: usize = 256;
/// Duration of the latency measurement before the node is killed.
pub(crate) const STORM_CALM: Duration = Duration::from_secs(10);
/// Duration of the latency measurement afterwards. It is repeated until all devices have reconnected.
pub(crate) const STORM_CALLS: Duration = Duration::from_secs(15);
/// Number of workers in the baseline that dispatches calls under a Redis lock, as in Rollcall's
/// predecessor.
pub(crate) const DISPATCHERS: usize = 20;
/// Retry delays to try for a contended lock. The benchmark uses the best one.
pub(crate) const LOCK_RETRIES: [Duration; 3] =
    [Duration::from_millis(1), Duration::from_millis(5), Duration::from_millis(20)];
/// Expiry time of a lock, which frees it if its holder dies.
pub(crate) const LOCK_LEASE: Duration = Duration::from_secs(5);
/// HTTP/2 stream window of all clients, sized to transfer a large reply in one round trip.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2 connection window of all clients.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// Total number of outstanding session changes on each side of a comparison, as in a reconnect
/// storm.
pub(crate) const OUTSTANDING: usize = 3_072;
/// Connections per node for sending device commands, the same as per etcd member.
pub(crate) const COMMAND_CONNECTIONS: usize = 2;
/// A deeper backlog of session changes that still fits comfortably in the queues of three nodes.
pub(crate) const OUTSTANDING_DEEP: usize = 24_000;
/// Number of nodes that bootstrap the measured cluster.
pub(crate) const FOUNDERS: usize = 3;
/// Concurrent session opens per node while filling the cluster: half of the queue's capacity.
pub(crate) const FILL_OUTSTANDING: usize = 10_000;
/// First device number used to fill a node, above those of the devices that open and close
/// sessions.
pub(crate) const FILL_FIRST: u64 = 1 << 24;
/// Keys per etcd transaction, which is etcd's limit.
pub(crate) const TXN_KEYS: usize = 128;
/// Session changes per second in the open-loop measurement.
pub(crate) const CHANGE_RATE: usize = 1_000;
/// Duration of the open-loop measurement of session changes, long enough for a meaningful p99.
pub(crate) const CHANGE_WINDOW: Duration = Duration::from_secs(3);
/// Devices per shared connection: the maximum that a node accepts.
pub(crate) const SLOTS: u32 = 1_024;
/// Number of sessions in the measured registry.
pub(crate) const SESSIONS: u64 = 1_000_000;

/// Number of groups in `bench growth` while another dimension varies.
pub(crate) const GROWTH_GROUPS: u64 = 100;
/// Connections per node on which devices attach concurrently.
pub(crate) const ATTACHING_CONNECTIONS: usize = 2;
/// Delay before refused devices retry, measured from the last frame received on their connection.
pub(crate) const ATTACH_AGAIN: Duration = Duration::from_secs(1);
/// Devices registered per command to the child process. One such command takes at most a tenth of
/// [`CHILD_TIMEOUT`].
pub(crate) const RECORDS_PER_COMMAND: usize = 1_000_000;
/// Memory used by one connected device, in its node and the simulating process together.
pub(crate) const SESSION_BYTES: u64 = 3 * 1024;
/// Connected devices may use at most the free memory divided by this value. Snapshots and listings
/// need the rest.
pub(crate) const FREE_MEMORY_SHARE: u64 = 2;
/// How long a cluster must be idle before it is measured. A node still considers itself overloaded
/// for one second after the load ends.
pub(crate) const GROWTH_SETTLED: Duration = Duration::from_secs(3);
/// Duration of the slow start, which ramps reconnected devices up to their full share of calls.
/// Nodes update each device several times during the ramp.
pub(crate) const GROWTH_SLOW_START: Duration = Duration::from_secs(10);
/// Combined CPU usage, in cores, below which a cluster counts as idle. Writing a snapshot exceeds
/// it.
pub(crate) const GROWTH_REST: f64 = 0.5;
/// Duration of the call measurement, long enough for a meaningful p99.
pub(crate) const GROWTH_CALLS: Duration = Duration::from_secs(5);
/// Page size for listing devices: the maximum allowed.
pub(crate) const GROWTH_PAGE: i32 = 1_000;
/// Time allowed for a node to become ready or a cluster to replicate all devices, sized for ten
/// million devices on a busy machine.
pub(crate) const GROWTH_TIMEOUT: Duration = Duration::from_secs(600);
