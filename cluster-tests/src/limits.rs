//! Limits and timeouts of the harness.

use std::{ops::Range, time::Duration};

/// Number of clusters that may always run concurrently, across all test processes. Two clusters do
/// not starve each other on two CPUs.
pub(crate) const CONCURRENT_CLUSTERS: usize = 2;
/// Maximum number of concurrent clusters while the CPUs are idle. Three unoptimized nodes use a
/// quarter of a CPU even without load.
pub(crate) const CLUSTERS_AT_MOST: usize = 6;
/// How long CPU usage is measured before starting an extra cluster. The previous cluster does most
/// of its startup work in this time.
pub(crate) const CPU_SAMPLE_TIME: Duration = Duration::from_secs(1);
/// The idle share of CPU time required for an extra cluster, about the cost of starting one.
pub(crate) const IDLE_FOR_ANOTHER: f64 = 0.4;
/// Maximum number of tests that use one shared cluster concurrently.
pub(crate) const TESTS_PER_SHARED_CLUSTER: usize = 5;
/// How long an unused shared cluster keeps running for its next test. Running it for this long takes
/// about as much CPU time as starting it again.
pub(crate) const SHARED_CLUSTER_LINGER: Duration = Duration::from_secs(5);
/// Ports for nodes. They are below Linux's ephemeral range, so that outgoing connections cannot
/// take them.
pub(crate) const PORTS: Range<u16> = 20_000..32_000;
/// Ports reserved per cluster: eight nodes with four listeners each.
pub(crate) const PORTS_PER_BLOCK: u16 = 32;
/// Third address octets of the virtual networks, shared by all test processes.
pub(crate) const NETWORKS: Range<u8> = 100..120;
/// The polling interval for conditions.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The longest polling interval, for conditions that are expensive to check. Optimized builds do not
/// back off, because `torture` and the benchmarks measure recovery times by polling.
pub(crate) const MAX_POLL_INTERVAL: Duration =
    if cfg!(debug_assertions) { Duration::from_millis(500) } else { POLL_INTERVAL };
/// The harness's maximum message size. It exceeds every limit of the product, so that those can be
/// tested.
pub(crate) const MESSAGE_BYTES: usize = 256 * 1024 * 1024;
/// The batch size for reading a node's Raft log.
pub(crate) const LOG_PART_BYTES: usize = 1024 * 1024;
/// Log lines included in a failure message.
pub(crate) const LOG_TAIL_LINES: usize = 15;

/// Timeout for a new cluster to become ready, sized for a debug build on two busy cores.
pub const FORM_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for recovery after a node fails or returns. Covers lease expiry, an election and
/// reconnects.
pub const HEAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a change to reach every node of a healthy cluster.
pub const SPREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a graceful shutdown.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for acquiring one of the slots that limit the number of concurrent clusters. Other test
/// processes can hold them for a long time.
pub(crate) const SLOT_TIMEOUT: Duration = Duration::from_secs(45 * 60);
/// A result within this time counts as immediate rather than caused by a timeout. A stall can
/// exceed it; see [`crate::retry_if_stalled`].
pub const IMMEDIATE: Duration = Duration::from_millis(1_500);
/// Timeout for one HTTP or gRPC request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one browser command, which may load a page on a busy machine.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
