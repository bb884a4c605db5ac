//! Limits and intervals of the simulation. All times are simulated.

use std::time::Duration;

/// The number of machines in a run.
pub const MACHINES: usize = 3;
/// The maximum number of machines in a cluster.
pub const MAX_MACHINES: usize = 5;
/// The length of one time step. It is shorter than every registry timer except the batcher's 1 ms.
pub const STEP: Duration = Duration::from_millis(2);
/// The maximum number of steps by which time advances in one go while no message or write is due.
pub const MAX_STEPS_PER_ADVANCE: u32 = 5;
/// The number of steps between checks of the nodes' status, which are expensive.
pub const STEPS_PER_CHECK: u64 = 10;
/// Time allowed for a cluster to bootstrap without faults.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
/// The duration of the fault injection phase.
pub const FAULTS_LAST: Duration = Duration::from_secs(24);
/// Time allowed for recovery after the last fault. It covers detecting a broken connection (up to 8
/// s), an election (1.3 s), a lease period (4 s), and the disk rollback check of a restarted node.
pub const HEALING_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the cluster must stay healthy before the run ends, because a change may still be in
/// progress.
pub const SETTLED: Duration = Duration::from_millis(500);

/// The interval of heartbeats to devices under random faults. It is short so that the timeouts derived
/// from it expire within a run.
pub const HEARTBEAT: Duration = Duration::from_secs(1);

/// The number of devices whose sessions the simulated registry clients open, close and read. It is
/// small so that the clients contend for the same devices.
pub const DEVICES: usize = 4;
/// The maximum interval between requests of the registry clients.
pub const CLIENT_PAUSE: Duration = Duration::from_millis(120);

/// The number of devices that are connected and called.
pub const CONNECTED: usize = 4;
/// The capacity of each connected device.
pub const CAPACITY: u32 = 2;
/// The maximum interval between calls.
pub const CALL_PAUSE: Duration = Duration::from_millis(100);
/// The maximum interval between device faults.
pub const DEVICE_FAULT_PAUSE: Duration = Duration::from_millis(2_000);
/// The maximum latency of a frame between a device and its node.
pub const DEVICE_DELAY: Duration = Duration::from_millis(20);
/// The maximum delay before a device reconnects.
pub const DIAL_PAUSE: Duration = Duration::from_millis(400);
/// A device's timeout for an attach.
pub const ATTACH_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for connecting to an unreachable machine, matching the registry's.
pub const DIAL_TIMEOUT: Duration = rollcall_registry::limits::PEER_CONNECT_TIMEOUT;
/// The time to detect a broken connection, matching the registry's keepalive.
pub const KEEPALIVE: Duration = Duration::from_secs(8);
/// The largest message that passes a link which drops large packets.
pub const SMALL_PACKET_BYTES: usize = 1_400;
/// The retransmission timeout for a lost packet.
pub const RESEND_AFTER: Duration = Duration::from_millis(200);
/// The maximum latency of a message on a healthy network.
pub const LINK_DELAY: Duration = Duration::from_millis(2);
/// The maximum latency of a write to a healthy disk.
pub const DISK_DELAY: Duration = Duration::from_millis(4);
/// The maximum latency of a write to a slow disk.
pub const SLOW_DISK_DELAY: Duration = Duration::from_millis(600);

/// The maximum latency of a write to a throttled cloud volume.
pub const THROTTLED_DISK_DELAY: Duration = Duration::from_secs(5);
/// The latency of a write to a hung disk, which is longer than any run.
pub const HUNG_DISK_DELAY: Duration = Duration::from_secs(3_600);
/// The maximum one-way latency between regions: half of the supported round trip between voters.
pub const LONG_LINK_LATENCY: Duration = Duration::from_millis(75);
/// The time after a partial failure from which every device must be callable again.
pub const CALLABLE_WITHIN: Duration = Duration::from_secs(15);
/// How long a partial failure lasts.
pub const PARTIAL_FAULT_LASTS: Duration = Duration::from_secs(22);

/// The log size that triggers a snapshot. The registry clients write this much in a few seconds.
pub const SNAPSHOT_EVERY_BYTES: u64 = 3 * 1024;
/// The log bytes retained after a snapshot. The value is small so that a node that was down needs
/// the snapshot to catch up.
pub const KEEP_BYTES: u64 = 512;
