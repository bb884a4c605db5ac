//! All limits of `rollcall bench`, each with its reason.

use std::time::Duration;

/// Calls a second that need no `--yes`: a cluster on one small machine takes several times as many beside its usual work.
pub const CALM_RATE: f64 = 1_000.0;
/// Calls in flight without a rate that need no `--yes`. Each may be followed by another within half a millisecond.
pub const CALM_IN_FLIGHT: usize = 8;
/// Simulated devices that need no `--yes`: each is a record that stays for a day.
pub const CALM_DEVICES: u64 = 1_000;

/// The highest rate: one machine sends less.
pub const RATE: f64 = 1_000_000.0;
/// The most calls in flight: a task and some KiB each.
pub const IN_FLIGHT: usize = 100_000;
/// Calls in flight at a rate, unless `--in-flight` says otherwise: a second of 10,000 calls, each of which takes that long.
pub const IN_FLIGHT_AT_RATE: usize = 10_000;
/// The same by HTTP, where each has a connection.
pub const IN_FLIGHT_BY_HTTP: usize = 500;
/// Bytes of the payloads that calls in flight may have together, and of their replies.
pub const IN_FLIGHT_BYTES: usize = 1024 * 1024 * 1024;
/// Connections to each node: a node's own limits are lower.
pub const CONNECTIONS: u16 = 1_000;
/// Open files beside connections.
pub const OTHER_FILES: u64 = 100;

/// How long after its end a measurement still sends calls that found no room before.
pub const CATCH_UP: Duration = Duration::from_secs(1);
/// How long a due call may be on its way to be sent, at an interrupt: a busy machine needs that. Older ones found no room.
pub const SENDING: Duration = Duration::from_millis(100);
/// Ended calls that wait to be counted.
pub const ENDED_CALLS: usize = 16_384;
/// Ended calls that are counted in one step.
pub const ENDED_BATCH: usize = 1_024;
/// How often the progress is shown.
pub const SHOWN: Duration = Duration::from_millis(250);

/// Actions of groups with figures of their own, in a file of calls and in a replay; further ones count together.
pub const TARGETS: usize = 1_000;
/// Reasons of failures that are counted apart: nodes have about thirty.
pub const REASONS: usize = 100;
/// Moments of a measurement with figures of their own: as many as a curve on a screen can show.
pub const MOMENTS: usize = 300;
/// The largest file that is read, of any kind: it is in memory as a whole.
pub const FILE_BYTES: u64 = 256 * 1024 * 1024;

/// Simulated devices of one process: some KiB each.
pub const DEVICES: u32 = 200_000;
/// Simulated devices that share a connection, unless `--device-connections` says otherwise. Nodes take 1,024 on each by default.
pub const DEVICES_OF_CONNECTION: u32 = 500;
/// Connections of simulated devices that are opened in a second: no storm for the nodes.
pub const CONNECTIONS_PER_SECOND: f64 = 500.0;
/// How long all simulated devices may take to attach, beside the time in which their connections are opened.
pub const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long they may take to leave.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time that a simulated device takes, stays or is away.
pub const LONGEST_TIME: Duration = Duration::from_secs(24 * 3_600);

/// Machines that measure together.
pub const MACHINES: u64 = 100;
/// How long after all of them are there they begin: each has to hear of it.
pub const BEGIN_DELAY: Duration = Duration::from_secs(2);
/// How far their clocks may be apart.
pub const CLOCKS_APART: Duration = Duration::from_millis(500);
/// How long a machine may be away from the cluster, and how long one waits for others to ask or to take its report.
pub const MACHINE_AWAY: Duration = Duration::from_secs(10);
/// How much later than this machine another one may be done.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(600);

const _: () = assert!(IN_FLIGHT_AT_RATE <= IN_FLIGHT);
