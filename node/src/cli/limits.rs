//! Timeouts and limits of the CLI.

use std::time::Duration;

/// How long `rollcall prestop` waits for an acknowledgement before it considers the node hung. The
/// Helm chart's termination grace period for a hung node covers this timeout plus the time needed
/// to drain.
pub(super) const PRESTOP_ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before `rollcall prestop` retries after losing its connection to the node.
pub(super) const PRESTOP_RETRY: Duration = Duration::from_secs(1);
/// How many consecutive DNS lookups must report a missing name before `rollcall prestop` treats the
/// pod's Kubernetes Service as deleted.
pub(super) const NAME_MISSED: u32 = 2;
/// How long `rollcall doctor` waits for one node. This exceeds the time that a node can take to run
/// its diagnostics.
pub(super) const DOCTOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of rounds of `rollcall rebalance`. Several may be needed, because devices
/// choose their new node themselves and can overload it.
pub(super) const REBALANCE_ROUNDS: u32 = 5;
/// How often `rollcall rebalance` polls for progress.
pub(super) const REBALANCE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long `rollcall rebalance` keeps waiting after the last scheduled device move. An agent needs
/// a few seconds to connect to its new node and leave the old one.
pub(super) const REBALANCE_SETTLE: Duration = Duration::from_secs(15);
/// The maximum number of attempts that `rollcall cluster shrink` makes to demote a node while other
/// membership changes are in progress. Each change takes a second or two.
pub(super) const SHRINK_TRIES: u32 = 30;
/// The timeout of `rollcall cluster shrink --best-effort`: enough for a few membership changes and
/// a leader change.
pub(super) const SHRINK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long connecting to one node may make no progress.
pub(super) const CLIENT_CONNECT: Duration = Duration::from_secs(3);
/// The maximum number of characters of a reply shown in a table.
pub(super) const TABLE_REPLY_CHARS: usize = 60;
/// The maximum length of `ROLLCALL_TOKEN`. Linux allows no longer variable.
pub(super) const TOKEN_VARIABLE_BYTES: usize = 128 * 1024;
/// How long a failed command may spend on finding the cause.
pub(super) const ADVICE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of groups or devices that are searched for a similar name.
pub(super) const ADVICE_NAMES: usize = 20_000;
/// The maximum number of names that a hint lists.
pub(super) const ADVICE_NAMES_SHOWN: usize = 8;
/// The number of concurrent requests of a command that changes many devices. The leader commits
/// concurrent changes together.
pub(super) const BATCH_IN_FLIGHT: usize = 128;
/// How long such a command retries one change that a node asks it to retry.
pub(super) const BATCH_RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a command repeats a read that an overloaded node refuses.
pub(super) const OVERLOAD_RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest delay before such a retry. It doubles with each refusal, up to the maximum.
pub(super) const OVERLOAD_BACKOFF_MIN: Duration = Duration::from_millis(100);
pub(super) const OVERLOAD_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How often `rollcall devices label` tries to update a record that others keep changing.
pub(super) const LABEL_ATTEMPTS: u32 = 10;
/// The maximum size of an imported file, which is enough for about a million rows.
pub(super) const IMPORT_BYTES: u64 = 256 * 1024 * 1024;
/// The maximum number of invalid rows that an import lists as text.
pub(super) const IMPORT_ERRORS_SHOWN: usize = 100;
/// The timeout of one sign-in request. It is generous, because abandoning a renewal that the
/// provider then completes loses the new refresh token.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a sign-in response. A node accepts tokens of up to 16 KiB.
pub(super) const LOGIN_RESPONSE_BYTES: usize = 256 * 1024;
/// How often a running command checks the age of its sign-in, and the minimum interval between
/// polls of the device flow.
pub(super) const LOGIN_POLL: Duration = Duration::from_secs(1);
/// The maximum backoff after a failed renewal.
pub(super) const LOGIN_RETRY_MAX: Duration = Duration::from_secs(8);
/// How long a renewal may delay a command before the user is told why.
pub(super) const LOGIN_NOTICE: Duration = Duration::from_secs(2);
/// How long to wait for another process's renewal. This exceeds [`LOGIN_TIMEOUT`].
pub(super) const LOGIN_LOCK_TIMEOUT: Duration = Duration::from_secs(25);
/// How often the lock of a sign-in is tried during that wait.
pub(super) const LOGIN_LOCK_POLL: Duration = Duration::from_millis(20);

/// How much of one response stream may arrive before it is read.
pub(super) const STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// h2 charges each unread frame the bytes by which it is shorter than 256, and closes the connection
/// once they exceed half of this window. A stream's window full of the shortest messages, of 5 bytes,
/// must stay below that, so that a reader can pause.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 128 * STREAM_WINDOW_BYTES;
