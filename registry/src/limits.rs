//! Limits and timeouts of this crate, each with its rationale.

use std::time::Duration;

/// Maximum number of changes in a batch. Larger batches take more than a few milliseconds to apply.
/// Smaller ones need more appends, flushes and round trips, which cost about a millisecond
/// regardless of entry size.
pub const BATCH_CHANGES: usize = 2_000;
/// Maximum size of a batch, as estimated by [`crate::commands::SessionChange::encoded_bytes`]. The
/// packed encoding is several times smaller.
pub const BATCH_BYTES: usize = 448 * 1024;
/// Minimum sleep of the batcher's task. It adds no latency to an idle batcher, which proposes a
/// change immediately unless other batches have just completed.
pub const BATCH_TICK: Duration = Duration::from_millis(1);
/// After a batch of at least this many changes, the next batch waits up to [`BATCH_REGROUP`] to
/// reach the same size. When a batch completes, its submitters send their next changes one by one.
/// Without the delay, the first change would form a batch by itself, and the remaining changes
/// would have to wait for that batch.
pub const BATCH_REGROUP_FROM: usize = 128;
/// How long to wait for more changes after a large batch.
pub const BATCH_REGROUP: Duration = Duration::from_millis(1);
/// How long a small batch waits for the next change while changes arrive continuously.
pub const BATCH_LINGER: Duration = Duration::from_millis(10);
/// The longest interval between such batches. An entry costs the cluster as much CPU time as several TLS
/// handshakes, and a device needs longer than this for its own.
pub const BATCH_LINGER_MAX: Duration = Duration::from_millis(50);
/// The number of changes that ends this wait. The entry is then a small part of their cost, and
/// completing more of them at once would delay calls.
pub const BATCH_LINGER_CHANGES: usize = 32;
/// Maximum number of queued changes. Further changes are rejected with a retry delay.
pub const BATCH_QUEUE: usize = 20_000;
/// Maximum number of queued closes. Larger than the number of sessions that a node can hold, so
/// that no close is dropped. Memory is allocated only for closes that are queued.
pub const CLOSE_QUEUE: usize = 4 * 1024 * 1024;
/// Delay before a batch is proposed again after a failed proposal.
pub const BATCH_RETRY: Duration = Duration::from_millis(50);
/// Retry delay suggested to a device that was rejected because there was no leader or the queue was
/// full.
pub const BATCH_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Timeout for committing a change.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of low bits of an epoch that hold the position within a batch.
pub const EPOCH_POSITION_BITS: u32 = 12;
/// Number of independently locked shards in the device table. A write blocks the readers of one
/// shard for microseconds, and at a million rows, growing a shard takes about a millisecond.
pub const ROW_SHARDS: usize = 256;
/// Number of rows prefetched together. Each row costs one cache miss, and a CPU core can have about
/// 10 to 16 misses outstanding.
pub const LOOKUP_BATCH: usize = 16;
/// Maximum number of actions reported per group when listing groups. Keeps tables readable and
/// bounds the page size.
pub const GROUP_ACTIONS: usize = 100;
/// A device listing reads ahead `1 / LIST_AHEAD_SHARE` of all ids. A complete listing therefore
/// scans the table about 16 times, regardless of the number of pages.
pub const LIST_AHEAD_SHARE: usize = 16;
/// Maximum number of listings with a read-ahead buffer. At the limit, a new listing can only evict
/// an idle buffer. Each buffer costs 2 bytes per row, or 5 if ids are longer than 24 bytes, and
/// twice that while many devices are being created.
pub const LISTS_AHEAD: usize = 4;
/// One in this many row chunks (see [`ROW_CHUNK`]) is sampled to estimate the length and id
/// distribution of a listing. Rows are placed by hash, so every chunk is an unbiased sample.
pub const LIST_SAMPLE: usize = 256;
/// Maximum size of a group that is listed through the group index. The apply loop is blocked during
/// the read, which takes about a millisecond at this size. Larger groups are listed by scanning all
/// rows.
pub const GROUP_INDEX_LIST_ROWS: usize = 10_000;
/// Maximum number of attempts to read a group's member list. A read is retried if rows moved
/// meanwhile, for example because a shard grew, since it may then have missed members.
pub const MEMBERS_TRIES: usize = 4;
/// Number of rows per chunk. Modifying a row that a snapshot still shares copies its chunk, which
/// takes about a microsecond. With its reference counts a chunk occupies 8 KiB, an allocator size
/// class; one more row would make jemalloc allocate 10 KiB.
pub const ROW_CHUNK: usize = 127;
/// Number of chunks that a snapshot sorts as one run before merging the runs. A run of 512 KiB fits
/// in the CPU cache, whereas a single sort of ten million rows would fetch each row from memory ten
/// times.
pub const SORTED_CHUNKS: usize = 64;
/// Number of empty device classes (sets of devices with the same profile and holder) retained for
/// devices that reconnect. Each adds a few nanoseconds to lookups in its groups.
pub const EMPTY_CLASSES: usize = 256;
/// Maximum size of a snapshot record. A profile is bounded by [`BATCH_BYTES`], and a node record
/// holds at most 4,096 refusals of about 20 bytes. A longer record is treated as corrupt before any
/// memory is allocated for it.
pub const SNAPSHOT_RECORD_BYTES: usize = 1024 * 1024;
/// Number of events retained for watches. A watcher with an older cursor must list the devices
/// again.
pub const WATCH_HISTORY: usize = 65_536;
/// Number of sessions of failed nodes retained for watches, in addition to the events, at about 48
/// bytes each. Beyond this the oldest history is dropped. If a single failed node held more
/// sessions than this, watchers must list the devices again.
pub const WATCH_LOST_SESSIONS: u64 = 1 << 20;
/// Number of events that a watch copies from the history per lock acquisition.
pub const WATCH_AHEAD: usize = 256;

/// Default time for which a device-owned record is kept after its last session. A device that is
/// off overnight keeps its record, and one that changes its id hourly leaves at most 24 records.
pub const RECORD_TTL: Duration = Duration::from_secs(24 * 3_600);
/// Minimum record TTL. Node clocks may differ by a second.
pub const MIN_RECORD_TTL: Duration = Duration::from_secs(1);
/// Maximum record TTL.
pub const MAX_RECORD_TTL: Duration = Duration::from_secs(365 * 24 * 3_600);
/// Maximum number of stored enrolment tokens. Enough for a shipment of devices that is enrolled
/// within days.
pub const ENROLMENT_TOKENS: usize = 10_000;
/// Maximum number of enrolled devices, at about 230 bytes each. Matches the design size of a
/// registry. Revocations that are remembered for reusable tokens count towards it.
pub const ENROLMENTS: usize = 1_000_000;
/// Number of shards in a copy-on-write map. A change copies one shard, which for enrolments is at
/// most 4,000 entries and takes a fraction of a millisecond.
pub const MAP_SHARDS: usize = 256;
/// Maximum number of device commands per device, including ended ones. Commands are meant to queue
/// work while a device is offline, not to log every call. Reading all commands of a device at this
/// limit takes microseconds.
///
/// This limit and the next two determine which commands the state machine accepts, so they must be
/// identical in all versions.
pub const COMMANDS_OF_DEVICE: usize = 256;
/// Memory charged per device command in addition to its request and result: the struct itself and
/// its entries in four indexes.
pub const DEVICE_COMMAND_HEAD_BYTES: u64 = 320;
/// Memory limit for all device commands, including payloads and results: half a million small
/// commands, or 4,000 payloads of 64 KiB. Every node and every snapshot holds all of them.
pub const DEVICE_COMMAND_BYTES: u64 = 256 * 1024 * 1024;
/// Maximum number of device commands changed by one entry. Like a batch, such an entry takes a few
/// milliseconds to apply.
pub const COMMANDS_PER_ENTRY: usize = 2_000;
/// Retention period of an ended device command, unless it is evicted earlier. Long enough for a
/// service that was down overnight to collect the results.
pub const ENDED_COMMAND_RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// Memory charged for the key of an evicted device command. Must be identical in all versions, and
/// below [`DEVICE_COMMAND_HEAD_BYTES`], so that an eviction frees memory.
pub const SPENT_KEY_BYTES: u64 = 192;
/// How long the handler of a device command may run if its sender sets no timeout: enough for an
/// install over a slow link, while a handler that hangs does not block its device for the whole day.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Maximum number of rollouts, at about a kilobyte each. This limit and the next two must be identical
/// in all versions.
pub const ROLLOUTS: usize = 4_096;
/// Maximum number of rollouts in a namespace, which fit in one response.
pub const ROLLOUTS_OF_NAMESPACE: usize = 256;
/// How long too many of a rollout's devices may be disconnected before it pauses. Enough to reconnect
/// after a node failure.
pub const ROLLOUT_RETURN_GRACE: Duration = Duration::from_secs(30);
/// Maximum size of the stored access rules, enough for about a thousand roles. Every update writes
/// the whole text to every node's log.
pub const ACCESS_RULES_BYTES: usize = 64 * 1024;
/// Maximum number of stored static tokens. Every change makes each node rebuild its access rules.
/// Devices should enrol instead.
pub const STORED_TOKENS: usize = 1_000;
/// Maximum number of group policies. An update copies all policies, which takes a millisecond at
/// this limit.
pub const GROUP_POLICIES: usize = 10_000;
/// Minimum timeout in a group policy.
pub const MIN_GROUP_TIMEOUT: Duration = Duration::from_millis(1);
/// Maximum timeout in a group policy. The maximum call timeout in a node's configuration is usually
/// lower.
pub const MAX_GROUP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// Maximum number of rows per garbage collection entry. Such an entry applies in a fraction of a
/// millisecond, and uses an eighth of the maximum entry size if all names are 128 bytes long.
pub const GC_ROWS: usize = 500;
/// Number of entries that garbage collection writes before yielding to the leader's other tasks.
pub const GC_ENTRIES: usize = 20;
/// A garbage collection scan collects up to `1 / GC_FOUND_SHARE` of all rows, or [`GC_ROWS`] times
/// [`GC_ENTRIES`] rows if that is more. Removing any number of rows thus takes a few scans rather
/// than one per ten thousand rows. The list of collected rows takes 3 bytes of memory per row in
/// the table.
pub const GC_FOUND_SHARE: u64 = 16;
/// Minimum interval between full scans by the garbage collector.
pub const GC_SCAN_EVERY: Duration = Duration::from_secs(30);
/// Maximum size of a sled value. sled stores larger values in blob files that it never fsyncs
/// (measured: no blob files at 8 KB, some at 20 KB).
pub const LOG_VALUE_BYTES: usize = 6 * 1024;
/// Maximum number of entries per log chunk, which is one sled value.
pub const LOG_CHUNK_ENTRIES: usize = 32;
/// Size of sled's page cache, whose default is 1 GiB.
pub const LOG_CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// Maximum number of appends in flight to the log writer. With two, openraft coalesces writes
/// (measured with 1,024 clients: 131,000 writes/s, compared with 84,000 with one).
pub const LOG_APPENDS_IN_FLIGHT: usize = 2;

/// An append waits this long for one of the [`LOG_APPENDS_IN_FLIGHT`] before it joins the backlog.
/// Raft sends and processes no heartbeat meanwhile, so this is well below the heartbeat interval.
pub const LOG_APPEND_WAIT: Duration = Duration::from_millis(50);
/// Maximum size of the appends that queue for a slow disk, beyond which Raft blocks. Holds several
/// seconds of changes at the maximum rate.
pub const LOG_BACKLOG_BYTES: u32 = 64 * 1024 * 1024;
/// Minimum number of bytes that an append counts towards [`LOG_BACKLOG_BYTES`], for its bookkeeping.
pub const LOG_BACKLOG_APPEND_BYTES: u32 = 1024;
/// Maximum number of votes, truncations and purges queued for the log writer. Further requests wait
/// for a slot.
pub const LOG_CONTROLS_QUEUED: usize = 64;
/// Maximum size of a log entry. At least twice [`BATCH_BYTES`], and small enough that an entry
/// always fits in an append RPC.
pub const LOG_ENTRY_BYTES: usize = 1024 * 1024;
/// Encoding overhead of an entry beyond its command: the log id and length prefixes.
pub const LOG_ENTRY_HEAD_BYTES: usize = 64;
/// Maximum length of a member's name or address. A DNS name has at most 253 bytes.
pub const MEMBER_TEXT_BYTES: usize = 1024;
/// Maximum entry bytes per flush. Bounds how long the first entry of a flush waits for the last.
pub const LOG_FLUSH_BYTES: usize = 8 * 1024 * 1024;
/// Maximum size of one write to sled. A larger append is split into several writes that share one
/// flush.
pub const LOG_WRITE_BYTES: usize = 2 * 1024 * 1024;
/// Maximum number of keys deleted per write during a purge or truncation. Readers block during the
/// write.
pub const LOG_WRITE_DELETES: usize = 1_024;
/// Number of purged keys deleted with each flush, or twice the number of keys that the flush adds
/// if that is larger. Deletion thus outpaces new entries, needs no fsync of its own, and delays
/// appends by a few milliseconds at most.
pub const LOG_SWEEP_KEYS: usize = 64;
/// Maximum entry bytes returned by one log read, unless a single entry is larger. Keeps an append
/// RPC below 2 MiB.
pub const LOG_READ_BYTES: usize = 1024 * 1024;
/// Entry bytes between two size marks. A mark records the cumulative size of the log at an index,
/// and is used to estimate the size of a range of entries.
pub const LOG_SIZE_STEP_BYTES: u64 = 1024 * 1024;
/// Maximum number of size marks, at 16 bytes each. A typical log needs fewer; for a larger log the
/// estimate becomes coarser.
pub const LOG_SIZE_MARKS: usize = 1_024;
/// Size of the cache of decoded entries awaiting apply and replication: about fifty batches of
/// [`BATCH_CHANGES`].
pub const LOG_RECENT_BYTES: usize = 16 * 1024 * 1024;
/// Interval at which the log's watermark, the file that records its last acknowledged write, is
/// synced. An idle log stores the committed index at the same interval.
pub const LOG_MARK_INTERVAL: Duration = Duration::from_secs(1);
/// How long opening the log waits for the threads of a log that this process has just closed to
/// exit.
pub const LOG_RELEASE_WAIT: Duration = Duration::from_secs(5);
/// Maximum size of a backup manifest. Even a manifest with thousands of nodes is far smaller, so a
/// larger one is treated as corrupt.
pub const BACKUP_MANIFEST_BYTES: usize = 1024 * 1024;
/// Maximum number of concurrent backups per node. Each reads a whole snapshot twice.
pub const CONCURRENT_BACKUPS: usize = 2;
/// How long a backup waits for this node to apply the leader's read index.
pub const BACKUP_APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a backup waits for its snapshot to be built.
pub const BACKUP_BUILD_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval at which a backup repeats its snapshot request, because a build that was already in
/// progress may be too old.
pub const BACKUP_RETRY: Duration = Duration::from_millis(100);
/// The gap between the last log index of a backup and the first index of the restored cluster. It
/// keeps the new indexes above those of the old cluster even if the old cluster keeps running.
pub const INDEX_LEAP: u64 = 1 << 32;
/// The equivalent of [`INDEX_LEAP`] for epochs, which embed the log index. After 500 restores,
/// epochs are still below 2^53, the largest integer that every JSON parser represents exactly.
pub const EPOCH_LEAP: u64 = INDEX_LEAP << EPOCH_POSITION_BITS;
/// Maximum size of the identity file.
pub const IDENTITY_BYTES: u64 = 1024 * 1024;

/// Duration of a node's lease. The node measures it from when it sends the heartbeat.
pub const LEASE_TTL: Duration = Duration::from_secs(4);
/// Interval between a node's heartbeats to the leader.
pub const LEASE_HEARTBEAT: Duration = Duration::from_millis(1_000);
/// If more than this time passes between two of the leader's checks for lapsed leases (see
/// [`LEASE_TICK`]), it renews all leases, because its machine may have been suspended.
pub const LEASE_TICK_LATE: Duration = Duration::from_millis(500);
/// A node stops using its lease this long before it expires.
pub const LEASE_MARGIN: Duration = Duration::from_millis(500);

/// Retry interval for a node that is leaving the cluster. A conflicting membership change takes a
/// second or two.
pub const LEAVE_RETRY: Duration = Duration::from_millis(250);

const _: () = assert!(BATCH_BYTES < LOG_ENTRY_BYTES);
const _: () = assert!(LOG_ENTRY_BYTES <= LOG_READ_BYTES);
const _: () = assert!(BATCH_CHANGES <= 1 << EPOCH_POSITION_BITS);
const _: () = assert!(COMMANDS_PER_ENTRY <= 1 << EPOCH_POSITION_BITS);
const _: () = assert!(LEASE_HEARTBEAT.as_millis() * 3 <= LEASE_TTL.as_millis());
const _: () = assert!(LEASE_MARGIN.as_millis() < LEASE_HEARTBEAT.as_millis());

/// Timeout for connecting to another node. With TLS that takes three round trips, which is 900 ms for
/// the most distant learner.
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Interval of HTTP/2 keepalive pings between nodes, which detect a host that vanished without
/// closing its connections.
pub const PEER_KEEPALIVE: Duration = Duration::from_secs(5);
/// Timeout for the response to a keepalive ping.
pub const PEER_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Replaces [`PEER_KEEPALIVE_TIMEOUT`] for appends and snapshots, behind which a ping may queue. A lack
/// of progress reveals the failure of their connections sooner.
pub const BULK_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit on the unsent bytes in the socket of such a connection, which delay its pings.
pub const BULK_UNSENT_BYTES: u32 = 256 * 1024;
/// HTTP/2 flow control window between nodes. Large enough to send a 2 MiB append without waiting
/// for a window update.
pub const PEER_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Maximum message size between nodes. Appends and snapshot parts are smaller.
pub const PEER_MESSAGE_BYTES: usize = 16 * 1024 * 1024;
/// An append stream is closed after this long without a response or a report of progress.
pub const APPEND_PROGRESS: Duration = Duration::from_secs(2);
/// Replaces [`APPEND_PROGRESS`] while the follower reports a slow disk.
pub const APPEND_PROGRESS_SLOW_DISK: Duration = Duration::from_secs(30);
/// A follower reports the progress of an append once it has been arriving for this long.
pub const APPEND_SLOW: Duration = Duration::from_millis(250);
/// The snapshot timeout in openraft's configuration. openraft leaves its enforcement to the transport, which
/// applies [`SNAPSHOT_PROGRESS`] instead.
pub const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(300);
/// A snapshot transfer fails after this long without progress. Allows for a slow disk on the sender.
pub const SNAPSHOT_PROGRESS: Duration = Duration::from_secs(10);
/// Size of the parts in which a snapshot is transferred.
pub const SNAPSHOT_PART_BYTES: usize = 256 * 1024;
/// Timeout for a request to the leader, after which it is retried.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Extends [`LEADER_TIMEOUT`] for a proposal, whose retry would add to the load of a slow link. Allows
/// for sending it to the leader, and from there to the followers, at 1 Mbit/s.
pub const PROPOSAL_TIME_PER_KIB: Duration = Duration::from_millis(16);

/// Retry interval for a request to a new leader that a quorum has not confirmed yet. About one
/// round trip.
pub const LEADER_READY_EVERY: Duration = Duration::from_millis(5);
/// How long shutdown waits for Raft to stop, so that a hung disk cannot keep the process alive.
pub const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between the leader's Raft heartbeats.
pub const RAFT_HEARTBEAT: Duration = Duration::from_millis(100);
/// Timeout for the response to a Raft heartbeat. A later response would no longer confirm the leader.
pub const RAFT_HEARTBEAT_TIMEOUT: Duration = RAFT_ELECTION_MAX;
/// A follower acknowledges a heartbeat ahead of its unfinished writes after this long.
pub const RAFT_HEARTBEAT_DISK_WAIT: Duration = Duration::from_millis(20);
/// Timeout for the response to a vote request, which the voter must first write to its disk. A
/// pending request does not delay the next election.
pub const RAFT_VOTE_TIMEOUT: Duration = Duration::from_secs(30);
/// After writing a vote, a node takes part in no new election for this many times the duration of
/// the write. The election needs up to three more writes, on other nodes.
pub const ELECTION_HOLD_FACTOR: u32 = 4;
/// Upper bound for that time, which would otherwise be minutes after a disk has hung.
pub const ELECTION_HOLD_MAX: Duration = Duration::from_secs(12);
/// The longest silence of its leader that a voter with a slow disk waits out. The first leases end
/// after this time, whether or not there is an election.
pub const MAX_SILENT_LEADER_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Minimum election timeout.
///
/// openraft adds the timeout to the leader lease, which lasts [`RAFT_ELECTION_MAX`], so a follower
/// starts an election after 1.05 to 1.3 s without a message from the leader. That is longer than
/// ten appends on a slow disk, yet device connects stall for at most 1.5 s when a leader fails.
pub const RAFT_ELECTION_MIN: Duration = Duration::from_millis(400);
/// Maximum election timeout.
pub const RAFT_ELECTION_MAX: Duration = Duration::from_millis(650);
/// For how many checks, [`LEADER_TASKS_EVERY`] apart, a leader without a quorum keeps sending
/// heartbeats. Covers a heartbeat that times out, and the round trip of the next.
pub const QUORUM_RETRY_CHECKS: u32 = 5;
/// For how many checks it then suspends them, so that followers that can reach each other elect a new
/// leader. Covers [`MAX_SILENT_LEADER_TIMEOUT`] and an election timeout.
pub const QUORUM_QUIET_CHECKS: u32 = 13;
/// Number of entries that triggers a snapshot when the state is small. See
/// [`SNAPSHOT_BYTES_PER_ENTRY`].
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 20_000;
/// Scales `SNAPSHOT_EVERY_ENTRIES` and `SNAPSHOT_KEEP_ENTRIES` with the size of the state: each is
/// raised to the newest snapshot's size divided by this value, if that is larger. Replaying one
/// entry at startup takes about as long as restoring this many snapshot bytes.
///
/// Without scaling, a cluster of ten million devices would write a gigabyte for every 20,000
/// connects or disconnects, and a follower would fall behind the retained log while installing such
/// a snapshot.
pub const SNAPSHOT_BYTES_PER_ENTRY: u64 = 1024;
/// Log growth in bytes that triggers a snapshot. The size of the newest snapshot is used instead if
/// it is larger, so that snapshots never write more than the log does. At the maximum rate of
/// changes this takes about 15 seconds.
pub const SNAPSHOT_EVERY_BYTES: u64 = 256 * 1024 * 1024;
/// Number of entries retained behind a snapshot for slightly lagging followers, when the state is
/// small.
pub const SNAPSHOT_KEEP_ENTRIES: u64 = 5_000;
/// Bytes of entries retained behind a snapshot, or the snapshot's size if that is larger. A
/// follower needs the entries that are appended while it receives a snapshot. Together with
/// [`SNAPSHOT_EVERY_BYTES`], this bounds the size of the log.
pub const SNAPSHOT_KEEP_BYTES: u64 = 128 * 1024 * 1024;
/// Delay before retrying a failed snapshot, unless one is requested explicitly.
pub const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);
/// Free disk space that a snapshot must leave for the log, which grows in steps of 512 KiB. A
/// snapshot can be postponed, but a failed log write stops the node.
pub const SNAPSHOT_RESERVE_BYTES: u64 = 2 * 1024 * 1024;
/// A snapshot checks the free disk space after every this many bytes.
pub const SNAPSHOT_RESERVE_STEP: u64 = 256 * 1024;
/// Interval at which a node checks whether a snapshot is due. At the maximum rate of changes, the
/// log grows by a few MiB in this time.
pub const COMPACT_EVERY: Duration = Duration::from_millis(200);
/// The supported numbers of voters, which tolerate one and two failures. An even number tolerates
/// no more failures than the odd number below it, and more than 5 voters make each commit wait for
/// more disks.
pub const VOTERS: [usize; 2] = [3, 5];
/// Maximum replication lag, in entries, of a learner that is eligible for promotion.
pub const PROMOTE_LAG_ENTRIES: u64 = 100;
/// How long a learner must be up and caught up before it is promoted. A flapping voter would
/// endanger the quorum.
pub const PROMOTE_STABLE: Duration = Duration::from_secs(3);
/// The leader considers a nearby node reachable if it has responded to a message sent within this time,
/// which covers the slowest heartbeat that Raft accepts. A distant node gets one round trip more.
pub const REACHABLE_WITHIN: Duration = RAFT_HEARTBEAT.saturating_add(RAFT_HEARTBEAT_TIMEOUT);
/// Timeout for a membership change, including a leadership transfer and two commits.
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a membership change waits for earlier ones before it is refused. This leaves most of
/// [`MEMBERSHIP_TIMEOUT`] for the change itself.
pub const MEMBERSHIP_QUEUE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a leadership transfer, which is an election that skips the election timeout.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a leadership transfer is requested again until a new leader emerges. Allows
/// for a few round trips and vote writes.
pub const HAND_OVER_RETRY: Duration = Duration::from_millis(100);
/// Interval at which a restarted node asks its peers again to confirm that its disk was not rolled
/// back to an older state.
pub const ROLLBACK_CHECK_EVERY: Duration = Duration::from_millis(200);

const _: () = assert!(RAFT_HEARTBEAT.as_millis() * 4 <= RAFT_ELECTION_MIN.as_millis());
const _: () = assert!(RAFT_ELECTION_MAX.as_millis() < LEASE_TTL.as_millis());
const _: () = assert!(
    MAX_SILENT_LEADER_TIMEOUT.as_millis() + RAFT_ELECTION_MAX.as_millis()
        <= LEADER_TASKS_EVERY.as_millis() * QUORUM_QUIET_CHECKS as u128
);
// The last lease granted by a deposed leader must expire before a new leader can end that
// incarnation. A leader grants full leases only if a quorum has responded within an election timeout,
// and a node measures its lease from when it sent the heartbeat. `LEASE_MARGIN` must therefore
// cover that election timeout, plus clock drift during one lease.
const _: () = assert!(RAFT_ELECTION_MIN.as_millis() <= LEASE_MARGIN.as_millis());
const _: () = assert!((LEASE_MARGIN.as_millis() + RAFT_ELECTION_MAX.as_millis()) * 2 < LEASE_TTL.as_millis());
const _: () = assert!(SNAPSHOT_PROGRESS.as_millis() * 2 < SNAPSHOT_DEADLINE.as_millis());
const _: () = assert!(LOG_ENTRY_HEAD_BYTES + BATCH_BYTES < LOG_ENTRY_BYTES / 2);
/// Interval at which the leader checks for lapsed leases.
pub const LEASE_TICK: Duration = Duration::from_millis(200);
/// Maximum number of heartbeats queued for the lease table. Excess heartbeats are dropped, since
/// nodes soon send the next one.
pub const LEASE_HEARTBEAT_QUEUE: usize = 1_024;
/// Interval of the leader's background tasks, such as promotion and garbage collection.
pub const LEADER_TASKS_EVERY: Duration = Duration::from_millis(250);
/// Interval at which a node checks whether its zone has been recorded. Short enough for the zone to
/// be recorded before the first learner is promoted.
pub const ZONE_RETRY: Duration = Duration::from_millis(250);
/// Interval at which a node without a cluster polls the `join` addresses.
pub const JOIN_EVERY: Duration = Duration::from_millis(300);
/// Maximum number of nodes that are recorded as admitted or removed. They fill at most half of the
/// snapshot record that stores them.
pub const ADMISSIONS: usize = 1_000;
/// Maximum length of a name or host in an admission, which is that of a DNS name.
pub const ADMISSION_NAME_BYTES: usize = 253;
/// Minimum interval at which a node that has fallen behind asks its peers for the current members.
pub const MEMBERS_LOOKUP_EVERY: Duration = Duration::from_secs(1);
/// Timeout for the response from one `join` address.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(LEASE_TICK.as_millis() * 2 < LEASE_TICK_LATE.as_millis());
const _: () = assert!(ROW_SHARDS == 256, "a row's number keeps its shard in the low 8 bits");
const _: () = assert!(BATCH_BYTES <= SNAPSHOT_RECORD_BYTES / 2);
const _: () = assert!(ACCESS_RULES_BYTES < BATCH_BYTES / 2);

/// Interval at which a node probes each other member.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a probe. Covers a TLS connection to another region.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of probes of which the fastest gives the round-trip time. The slower ones include
/// connecting or queueing.
pub const PROBE_ROUND_TRIPS_KEPT: usize = 8;
/// A connection counts as broken after this long without a probe or its response. It also exceeds
/// [`LEASE_HEARTBEAT`], because a version without probes sends only heartbeats.
pub const PEER_SILENT: Duration = Duration::from_millis(1_500);
/// After this much silence on a path, a leader yields even to a voter with signs of packet loss. It
/// exceeds [`PEER_SILENT`], because a shorter silence may be only the backoff of TCP.
pub const PATH_BROKEN: Duration = Duration::from_secs(4);
/// How long late probes and interruptions count against the path to a peer. A node that has given up
/// its lease for them serves again at most this long after the fault.
pub const FLAP_WINDOW: Duration = Duration::from_secs(15);
/// A probe is late if it takes this much longer than others. TCP's retransmission timeout is at least
/// 200 ms.
pub const PROBE_LATE: Duration = Duration::from_millis(150);
/// Interval of the timer with which a node that awaits a probe's response measures its own load.
pub const PROBE_BUSY_CHECK: Duration = Duration::from_millis(50);
/// If that timer is this late, the interval is not blamed on the network. A probe passes through
/// several tasks, whose delays together must stay below [`PROBE_LATE`].
pub const PROBE_BUSY_LAG: Duration = Duration::from_millis(20);
/// While it exchanges large payloads, entries or a snapshot at this rate, a node does not blame its network
/// for late probes. It is half of the slowest supported bandwidth, and far more than TCP achieves at 30%
/// packet loss.
pub const TRANSFER_BYTES_PER_SECOND: u64 = 64_000;
/// Shorter frames of Raft requests, such as heartbeats, do not count towards that rate.
pub const TRANSFER_FRAME_BYTES: usize = 1_024;
/// A transfer explains a late probe if half of those within this distance have queued. Not all do, because
/// the pacer lets the path drain at times.
pub const NEARBY_PROBES: usize = 3;
/// A probe has queued if it takes this much longer than on an idle path.
pub const PROBE_QUEUED: Duration = Duration::from_millis(50);
/// A path is faulty at this many late probes, of the 30 in a [`FLAP_WINDOW`]. That takes about five
/// seconds at 30% packet loss, and is rare below 5%.
pub const PATH_FAULTY_PENALTY: usize = 5;
/// An interruption counts as this many late probes, so that one is tolerated and two are not.
pub const INTERRUPTION_PENALTY: usize = 3;
/// Calls avoid a path with this many late probes, if a detour is clear.
pub const PATH_AVOIDED_LATE_PROBES: usize = 3;
/// Maximum number of late probes on a clear path.
pub const PATH_CLEAR_LATE_PROBES: usize = 1;
/// A node that has blamed its own network serves again only after this many consecutive probes without a
/// delay. They take eight seconds, and rarely occur by chance at 15% packet loss.
pub const PATH_CALM_PROBES: usize = 16;
/// Maximum size of the TCP segments between nodes, which fills an Ethernet frame. A connection keeps the size
/// with which it began, so probes could not show that larger ones arrive. Padded probes are exempt, because
/// callers and devices may use jumbo frames.
pub const PEER_SEGMENT_BYTES: u32 = 1_460;
/// Maximum size of a padded probe, which fills a jumbo frame.
pub const PROBE_PADDING_BYTES: usize = 9_000;
/// Minimum size of a padded probe. It fills an Ethernet frame, because the response may travel in larger
/// segments than the request, if only the sender has discovered a smaller MTU on the path.
pub const PROBE_PADDING_MIN_BYTES: usize = 1_500;
/// The round trips that a padded probe needs on a new connection with TLS.
pub const PADDED_PROBE_ROUND_TRIPS: u32 = 4;
/// Interval between padded probes. It is the longest with which devices still leave within 15 s.
pub const PADDED_PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// A path is faulty once this many consecutive padded probes are lost. The first may have used a
/// connection that an earlier outage broke.
pub const PADDED_PROBES_LOST: u32 = 2;
/// How long a peer's report that it is serving counts as proof of a quorum.
pub const PEER_REPORT_FRESH: Duration = Duration::from_secs(1);
/// A node reports that it is serving only while this much of its lease remains, which means that it
/// has not missed a renewal.
pub const LEASE_FRESH: Duration = Duration::from_secs(2);
/// How long a node with packet loss continues to renew its lease while it has sessions. The router sends
/// all devices away in this time, and the rest of the lease covers their reconnects.
pub const LEASE_KEPT_FOR_MOVES: Duration = Duration::from_secs(5);
/// A node is impaired after this long without a message from a leader, if its peers are serving.
/// Longer than an election and than [`MAX_SILENT_LEADER_TIMEOUT`].
pub const LEADER_SILENT: Duration = Duration::from_secs(3);
/// A node is impaired if a write has waited this long, while a majority has healthy disks.
pub const DISK_STALLED: Duration = Duration::from_secs(5);
/// A leader counts as having no quorum once it has committed none of its pending entries for this
/// long, although the disks are healthy. Allows for an append stream that is reopened.
pub const COMMITS_STALLED: Duration = Duration::from_secs(3);
/// A follower with a healthy disk is impaired once it has received heartbeats, but none of the committed
/// entries that it lacks, for this long.
pub const APPENDS_STALLED: Duration = Duration::from_secs(4);
/// The longest time between two observations that counts towards either stall.
pub const STALL_GAP: Duration = Duration::from_millis(500);
/// A disk is healthy if its writes take less than this. The gap to [`DISK_STALLED`] keeps equally
/// slow nodes from each finding the others healthy.
pub const DISK_HEALTHY: Duration = Duration::from_millis(500);
/// How long a majority must have been unable to reach the leader, beyond [`PEER_SILENT`], before it
/// steps down. Allows for one more probe, and still precedes the lapse of their leases.
pub const STEP_DOWN_AFTER: Duration = Duration::from_millis(500);
/// Replaces [`STEP_DOWN_AFTER`] for a leader that a majority can still use.
pub const STEP_DOWN_OPTIONAL_AFTER: Duration = Duration::from_secs(3);
/// Interval at which a node checks that its data directory still exists.
pub const DATA_DIR_CHECK: Duration = Duration::from_secs(1);
/// How long the last clock reading of an unreachable voter still counts towards the cluster's time.
pub const CLOCK_SAMPLE_LIFETIME: Duration = Duration::from_secs(60);
/// A node uses its own wall clock while that is this close to the median of the voters' clocks.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

const _: () = assert!(PEER_CONNECT_TIMEOUT.as_millis() <= PROBE_TIMEOUT.as_millis());
const _: () = assert!(LEASE_HEARTBEAT.as_millis() < PEER_SILENT.as_millis());
const _: () = assert!(MAX_SILENT_LEADER_TIMEOUT.as_millis() < LEADER_SILENT.as_millis());
