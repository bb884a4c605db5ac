//! Timeouts and limits of `rollcall dev`.

use std::{ops::Range, time::Duration};

/// The timeout for forming the cluster. It normally takes a second or two; the margin is for slow
/// disks.
pub(super) const FORM_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the devices to attach, and for their sessions to reach every node.
pub(super) const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a demo call.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a status request, which is short because the node may be dead.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The polling interval while waiting for a condition.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often an unchanged reason for waiting is printed again.
pub(super) const STILL_WAITING: Duration = Duration::from_secs(2);
/// The nodes' `drain_grace`, which is short because demo calls are not worth waiting for.
pub(super) const DRAIN_GRACE: &str = "2s";
/// Allows web pages served from this machine to call the nodes.
pub(super) const ALLOWED_ORIGINS: &str = "http://localhost:*,http://127.0.0.1:*";
/// How long a node may take to stop before it is killed.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// The number of lines of each node's log shown after a failure.
pub(super) const LOG_TAIL_LINES: usize = 12;
/// The number of random base ports to try.
pub(super) const PORT_TRIES: usize = 200;
/// The range searched for free ports. It lies below Linux's ephemeral range, so that outgoing
/// connections cannot take a chosen port.
pub(super) const FREE_PORTS: Range<u16> = 12_000..20_000;
/// How long a killed node stays down, which is long enough to watch the cluster work without it.
pub(super) const RESTART_DELAY: Duration = Duration::from_secs(10);
/// The connections per port on the local network. This keeps all seven ports together below
/// the common limit of 1,024 open files.
pub(super) const LAN_CONNECTIONS: usize = 64;
/// The idle time after which TCP probes a device on the local network.
pub(super) const LAN_KEEPALIVE: Duration = Duration::from_secs(60);
/// The lifetime of a connection to the page for phones, so that idle ones free their slots.
pub(super) const PAGE_CONNECTION_AGE: Duration = Duration::from_secs(20);
