//! Limits and timeouts of `rollcall bench`.

use std::time::Duration;

/// The highest rate, in calls per second, that does not require `--yes`. A cluster on one small
/// machine can handle several times this on top of its usual load.
pub const CALM_RATE: f64 = 1_000.0;
/// The highest closed-loop concurrency that does not require `--yes`. It is low because each
/// concurrent caller can complete a call every half millisecond.
pub const CALM_IN_FLIGHT: usize = 8;
/// The maximum number of simulated devices that does not require `--yes`. Each device leaves a
/// registry record that is kept for a day.
pub const CALM_DEVICES: u64 = 1_000;

/// The maximum rate, which is more than one machine can send.
pub const RATE: f64 = 1_000_000.0;
/// The maximum number of calls in flight. Each costs a task and a few KiB.
pub const IN_FLIGHT: usize = 100_000;
/// The default of `--in-flight` in an open-loop test: enough for 10,000 calls per second that each
/// take a second.
pub const IN_FLIGHT_AT_RATE: usize = 10_000;
/// The default of `--in-flight` in an open-loop test over HTTP, where each call needs a connection.
pub const IN_FLIGHT_BY_HTTP: usize = 500;
/// The memory budget for the payloads of calls in flight, and likewise for their replies.
pub const IN_FLIGHT_BYTES: usize = 1024 * 1024 * 1024;
/// The maximum number of connections to each node. A node's own limits are lower.
pub const CONNECTIONS: u16 = 1_000;
/// File descriptors reserved for uses other than connections.
pub const OTHER_FILES: u64 = 100;

/// The grace period after a test's scheduled end, during which calls that were delayed by the
/// in-flight limit may still be sent.
pub const CATCH_UP: Duration = Duration::from_secs(1);
/// When a test is interrupted, unsent calls that became due less than this long ago are not counted
/// as failures, because a busy machine can take this long to send them. Calls that became due
/// earlier were blocked by the in-flight limit, and do count as failures.
pub const SENDING: Duration = Duration::from_millis(100);
/// The capacity of the channel of completed calls.
pub const ENDED_CALLS: usize = 16_384;
/// The maximum number of completed calls recorded in one batch.
pub const ENDED_BATCH: usize = 1_024;
/// How often progress is updated.
pub const SHOWN: Duration = Duration::from_millis(250);

/// The maximum number of targets (group and action) with separate statistics. Further targets are
/// aggregated.
pub const TARGETS: usize = 1_000;
/// The maximum number of failure reasons counted separately. Nodes report about thirty.
pub const REASONS: usize = 100;
/// The maximum number of intervals in a time series, which is about what a chart can show.
pub const MOMENTS: usize = 300;
/// The maximum size of any input file. Files are read into memory whole.
pub const FILE_BYTES: u64 = 256 * 1024 * 1024;

/// The maximum number of simulated devices per process. Each costs a few KiB.
pub const DEVICES: u32 = 200_000;
/// The default maximum number of simulated devices per connection. Nodes accept 1,024 by default.
pub const DEVICES_OF_CONNECTION: u32 = 500;
/// The rate at which simulated devices open connections, to avoid a connection storm.
pub const CONNECTIONS_PER_SECOND: f64 = 500.0;
/// The timeout for all simulated devices to attach, in addition to the time taken to open their
/// connections.
pub const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for simulated devices to detach.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The cap on a simulated device's service, online and offline times.
pub const LONGEST_TIME: Duration = Duration::from_secs(24 * 3_600);

/// The maximum number of machines in a distributed test.
pub const MACHINES: u64 = 100;
/// The delay between the last machine joining a distributed test and the start of the test. It lets
/// every machine receive the start time before that time arrives.
pub const BEGIN_DELAY: Duration = Duration::from_secs(2);
/// The maximum clock skew between machines.
pub const CLOCKS_APART: Duration = Duration::from_millis(500);
/// In a distributed test, how long a call to another machine waits for that machine to reconnect to
/// the cluster. Also the timeout for each request to join the test, and for the other machines to
/// fetch this machine's report.
pub const MACHINE_AWAY: Duration = Duration::from_secs(10);
/// How long to wait for another machine's report after this machine has finished.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(600);

const _: () = assert!(IN_FLIGHT_AT_RATE <= IN_FLIGHT);
