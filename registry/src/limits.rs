//! The limits and intervals of this crate, each with its reason.

use std::time::Duration;

/// The most changes in one batch. More would take longer than a few milliseconds to apply; fewer
/// would cost more appends, flushes and round trips, which take a millisecond whatever the entry's
/// size.
pub const BATCH_CHANGES: usize = 2_000;
/// The most bytes of changes in one batch, by [`crate::commands::SessionChange::encoded_bytes`]: a
/// few times what they take once packed.
pub const BATCH_BYTES: usize = 448 * 1024;
/// The batcher's shortest sleep. With no batch in flight a change is proposed at once, unless a
/// large batch was just completed; while a batch is in flight, changes are gathered for the next
/// one.
pub const BATCH_TICK: Duration = Duration::from_millis(1);
/// After a batch of this many changes the next one waits for as many, at most for
/// [`BATCH_REGROUP`]. Callers of the batch send their next changes one after another: without the
/// wait the first one would be a batch of its own, and the others would wait for it.
pub const BATCH_REGROUP_FROM: usize = 128;
/// How long a batch waits for more changes after a large one.
pub const BATCH_REGROUP: Duration = Duration::from_millis(1);
/// The most changes that wait for a batch. More are refused with a time to retry after.
pub const BATCH_QUEUE: usize = 20_000;
/// The most closes that wait for a batch: more than a node can have sessions, so that none is lost.
/// They take memory only while they wait.
pub const CLOSE_QUEUE: usize = 4 * 1024 * 1024;
/// How long after a failed proposal a batch is proposed again.
pub const BATCH_RETRY: Duration = Duration::from_millis(50);
/// When a device may try again that was refused because there was no leader or the queue was full.
pub const BATCH_RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a change waits for its commit before it fails.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The bits of an epoch that count the positions in a batch.
pub const EPOCH_POSITION_BITS: u32 = 12;
/// The shards of the table of rows, each with its own lock: a write blocks the readers of one shard
/// for microseconds, and with a million rows it takes about a millisecond to grow a shard.
pub const ROW_SHARDS: usize = 256;
/// Rows that are looked up at the same time. A processor core handles some ten to sixteen cache
/// misses at once, and each row is one.
pub const LOOKUP_BATCH: usize = 16;
/// Actions that the list of groups names of each: more do not fit into a table, and pages have a
/// size.
pub const GROUP_ACTIONS: usize = 100;
/// The ids that a list of devices reads ahead: this part of all. So its pages read all rows some
/// sixteen times together, however many pages there are.
pub const LIST_AHEAD_SHARE: usize = 16;
/// Lists that read ahead at the same time; a further one takes the place of the oldest. Each takes
/// 2 bytes a row, or 5 where ids are longer than 24 bytes; twice that if many devices are created.
pub const LISTS_AHEAD: usize = 4;
/// One of so many chunks of rows is looked at for how long a list is, and where its ids lie. A hash
/// decides where a row is, so any chunk is a fair sample.
pub const LIST_SAMPLE: usize = 256;
/// The most devices of a group that are read with the next entry held up, for about a millisecond.
/// Devices of larger groups are found among all rows.
pub const GROUP_ROWS_AT_ONCE: usize = 10_000;
/// How often the list of a group's members is read again because rows have moved meanwhile, as when
/// a shard grows: then some members may be missing in it.
pub const MEMBERS_TRIES: usize = 4;
/// Rows in a chunk. When a row changes that a snapshot still shares, its chunk is copied, in about
/// a microsecond. With its reference counts a chunk has 8 KiB, which is a size class of allocators;
/// with one more row jemalloc would take 10 KiB.
pub const ROW_CHUNK: usize = 127;
/// Chunks whose rows a snapshot sorts together, before it merges all of them: half a MiB, which stays
/// in the processor's cache. One sort of ten million rows would fetch each from memory ten times.
pub const SORTED_CHUNKS: usize = 64;
/// Empty device classes that are kept, as devices that reconnect need them again. Each costs a
/// look-up by its group a few nanoseconds.
pub const EMPTY_CLASSES: usize = 256;
/// The largest record of a snapshot. A profile came in a batch of at most [`BATCH_BYTES`], and a
/// node's record has at most 4,096 refusals of some 20 bytes. A longer record is damaged, and no
/// memory is allocated for it.
pub const SNAPSHOT_RECORD_BYTES: usize = 1024 * 1024;
/// Events that are kept for watches. A watch with an older cursor must list the devices again.
pub const WATCH_HISTORY: usize = 65_536;
/// Sessions of nodes that went down, kept for watches beside the events: some 48 bytes each. With
/// more, the oldest changes are dropped. If a single node held more, watches must list the devices
/// again.
pub const WATCH_LOST_SESSIONS: u64 = 1 << 20;
/// Events that a watch copies from the history at a time.
pub const WATCH_AHEAD: usize = 256;

/// How long a device's record stays after its last session, unless an administrator owns it or the
/// policy says otherwise: a device that is off over night keeps its record, and one that changes
/// its id every hour leaves 24 records.
pub const RECORD_TTL: Duration = Duration::from_secs(24 * 3_600);
/// The shortest time that it may be set to: the clocks of nodes may differ by a second.
pub const MIN_RECORD_TTL: Duration = Duration::from_secs(1);
/// The longest time that it may be set to.
pub const MAX_RECORD_TTL: Duration = Duration::from_secs(365 * 24 * 3_600);
/// The most unused enrolment tokens: enough for a delivery of devices that is enrolled within days.
pub const ENROLMENT_TOKENS: usize = 10_000;
/// The most devices with keys of their own, some 200 bytes each: as many as a registry is designed
/// for.
pub const ENROLMENTS: usize = 1_000_000;
/// The shards of the map of those devices. A change copies one shard: 4,000 entries at most, in a
/// fraction of a millisecond.
pub const MAP_SHARDS: usize = 256;
/// The most commands of one device, those that have ended included. They are for a device that is
/// off for a while, not a log of all calls to it; reading them takes microseconds.
///
/// This and the next two must be the same in all versions: they decide which commands are accepted.
pub const COMMANDS_OF_DEVICE: usize = 256;
/// What a device command takes in memory beside its request and result: itself, and its place in
/// four indexes.
pub const DEVICE_COMMAND_HEAD_BYTES: u64 = 320;
/// The memory of all device commands, with their payloads and results: half a million short
/// commands, or 4,000 payloads of 64 KiB. Each node has it, and each snapshot.
pub const DEVICE_COMMAND_BYTES: u64 = 256 * 1024 * 1024;
/// Device commands that one entry changes: it takes a few milliseconds to apply, as a batch does.
pub const COMMANDS_AT_ONCE: usize = 2_000;
/// How long a device command can be read after it has ended, unless it gives way to new ones
/// before: a service that was down over night learns the results.
pub const ENDED_COMMANDS_KEPT: Duration = Duration::from_secs(24 * 3_600);
/// The longest text of stored access rules: some thousand roles. Each change writes the whole text
/// to every log.
pub const ACCESS_RULES_BYTES: usize = 64 * 1024;
/// The most groups with a policy. A change copies the policies of all groups, which takes a
/// millisecond for this many.
pub const GROUP_POLICIES: usize = 10_000;
/// The shortest time-out in a group's policy.
pub const MIN_GROUP_TIMEOUT: Duration = Duration::from_millis(1);
/// The longest time-out in a group's policy. The maximum of the nodes is usually shorter.
pub const MAX_GROUP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// Rows in one entry of the leader's garbage collection: it takes a fraction of a millisecond to
/// apply, and an eighth of the largest entry if all names have 128 bytes.
pub const GC_ROWS: usize = 500;
/// Entries that the garbage collection writes before other tasks of the leader have their turn.
pub const GC_ENTRIES: usize = 20;
/// A scan finds as many rows as it may remove at once, or this part of all rows if that is more. So
/// it takes a few scans to remove any number of rows, not one for each ten thousand; what was found
/// takes 3 bytes a row meanwhile.
pub const GC_FOUND_SHARE: u64 = 16;
/// The shortest time between two scans of all rows by the garbage collection.
pub const GC_SCAN_EVERY: Duration = Duration::from_secs(30);
/// The largest value in sled: larger ones go to blob files that are never fsynced (measured: 8 KB
/// none, 20 KB some).
pub const LOG_VALUE_BYTES: usize = 6 * 1024;
/// The most entries in one log chunk.
pub const LOG_CHUNK_ENTRIES: usize = 32;
/// sled's page cache. The default is 1 GiB.
pub const LOG_CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// Appends in flight to the log's writer: with two, openraft merges writes (131k/s instead of 84k/s
/// at 1,024 clients).
pub const LOG_APPENDS_IN_FLIGHT: usize = 2;

/// Votes, truncations and purges that wait for the log's writer. Further ones wait for a free
/// place.
pub const LOG_CONTROLS_QUEUED: usize = 64;
/// The largest log entry. A batch of [`BATCH_BYTES`] fits twice; one entry always fits an append
/// RPC.
pub const LOG_ENTRY_BYTES: usize = 1024 * 1024;
/// What an entry takes in addition to its command: log id and lengths.
pub const LOG_ENTRY_HEAD_BYTES: usize = 64;
/// The longest name or address of a member: a DNS name has 253 bytes.
pub const MEMBER_TEXT_BYTES: usize = 1024;
/// Entry bytes that are written with one flush: it limits how long the first entry waits for the
/// last.
pub const LOG_FLUSH_BYTES: usize = 8 * 1024 * 1024;
/// A long write to the log is flushed each time after this many bytes. sled reuses file space
/// without waiting for an fsync of the data that has replaced the old content: after half a MiB of
/// its own writes a power cut could lose both. It writes a few times as much as it is given.
pub const LOG_SYNC_BYTES: usize = 128 * 1024;
/// What the removal of a key adds to [`LOG_SYNC_BYTES`]: sled writes the whole page again.
pub const LOG_REMOVAL_BYTES: usize = 2 * 1024;
/// The largest write to sled. A longer append is split, and flushed once.
pub const LOG_WRITE_BYTES: usize = 2 * 1024 * 1024;
/// Keys deleted in one write when the log is purged or truncated: readers wait for it.
pub const LOG_WRITE_DELETES: usize = 1_024;
/// Keys of purged entries that are deleted with each flush, or twice as many as the flush adds, if
/// that is more. So appends wait at most a few milliseconds for deletions and for no other fsync,
/// and purged entries are deleted faster than new ones arrive.
pub const LOG_SWEEP_KEYS: usize = LOG_SYNC_BYTES / LOG_REMOVAL_BYTES;
/// Entry bytes that one read of the log returns, unless a single entry is larger: an append RPC
/// stays below 2 MiB.
pub const LOG_READ_BYTES: usize = 1024 * 1024;
/// The entry bytes between two marks by which the size of the log is known.
pub const LOG_SIZE_STEP_BYTES: u64 = 1024 * 1024;
/// The most marks, of 16 bytes each. A log of the usual size has fewer; the size of a larger one is
/// known less precisely.
pub const LOG_SIZE_MARKS: usize = 1_024;
/// Memory for decoded entries that will be applied and replicated soon: some fifty batches of
/// [`BATCH_CHANGES`].
pub const LOG_RECENT_BYTES: usize = 16 * 1024 * 1024;
/// How often the mark of the last acknowledged entry is written to disk; also, when an idle log
/// stores the committed index.
pub const LOG_MARK_INTERVAL: Duration = Duration::from_secs(1);
/// How long opening the log waits for the threads of a log that this process has just closed.
pub const LOG_RELEASE_WAIT: Duration = Duration::from_secs(5);
/// The largest manifest of a backup: one with thousands of nodes is far smaller. A larger one is
/// damaged.
pub const BACKUP_MANIFEST_BYTES: usize = 1024 * 1024;
/// Backups that a node creates at the same time; more are refused. Each reads a whole snapshot
/// twice.
pub const BACKUPS_AT_ONCE: usize = 2;
/// How long a backup waits until this node has applied the leader's index.
pub const BACKUP_APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a backup waits for its snapshot.
pub const BACKUP_BUILD_TIMEOUT: Duration = Duration::from_secs(120);
/// How long after a request for a snapshot it is requested again: a snapshot that was being built
/// already is too old.
pub const BACKUP_RETRY: Duration = Duration::from_millis(100);
/// The first log index of a restored cluster is this far above the last one of the backup. So its
/// indexes are also above those that the old cluster writes while it goes on.
pub const INDEX_LEAP: u64 = 1 << 32;
/// The same for epochs, which contain the index. After 500 restores they are still below 2^53, the
/// largest integer that every JSON parser reads.
pub const EPOCH_LEAP: u64 = INDEX_LEAP << EPOCH_POSITION_BITS;
/// The largest identity file that is read.
pub const IDENTITY_BYTES: u64 = 1024 * 1024;

/// How long a node's lease lasts. The node counts from when it sends the heartbeat.
pub const LEASE_TTL: Duration = Duration::from_secs(4);
/// How often a node sends a heartbeat to the leader.
pub const LEASE_HEARTBEAT: Duration = Duration::from_millis(1_000);
/// A leader whose timer is late by more than this renews all leases: its machine may have been
/// suspended.
pub const LEASE_TICK_LATE: Duration = Duration::from_millis(500);
/// A node stops using its lease this long before it ends.
pub const LEASE_MARGIN: Duration = Duration::from_millis(500);

/// How long a node that leaves for good waits between two requests: another change of the
/// membership takes a second or two.
pub const LEAVE_RETRY: Duration = Duration::from_millis(250);

const _: () = assert!(BATCH_BYTES < LOG_ENTRY_BYTES);
const _: () = assert!(LOG_ENTRY_BYTES <= LOG_READ_BYTES);
const _: () = assert!(BATCH_CHANGES <= 1 << EPOCH_POSITION_BITS);
const _: () = assert!(COMMANDS_AT_ONCE <= 1 << EPOCH_POSITION_BITS);
const _: () = assert!(LEASE_HEARTBEAT.as_millis() * 3 <= LEASE_TTL.as_millis());
const _: () = assert!(LEASE_MARGIN.as_millis() < LEASE_HEARTBEAT.as_millis());

/// How long connecting to another node may take.
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval of HTTP/2 pings between nodes. They detect a host that is gone without closing its
/// connections.
pub const PEER_KEEPALIVE: Duration = Duration::from_secs(5);
/// How long the answer to such a ping may take.
pub const PEER_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// HTTP/2 windows between nodes: an append of 2 MiB is sent without waiting for a window update.
pub const PEER_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The largest message between nodes. Appends and parts of snapshots are smaller.
pub const PEER_MESSAGE_BYTES: usize = 16 * 1024 * 1024;
/// How long the answer to an append may take before its stream is closed.
pub const APPEND_PROGRESS: Duration = Duration::from_secs(2);
/// How long sending a snapshot may take.
pub const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(300);
/// How long a receiver waits for the next part of a snapshot: long enough for a slow disk.
pub const SNAPSHOT_PROGRESS: Duration = Duration::from_secs(10);
/// The size of the parts in which a snapshot is sent.
pub const SNAPSHOT_PART_BYTES: usize = 256 * 1024;
/// How long a request to the leader may take before it is sent again.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a request is repeated to a new leader that no quorum has confirmed yet: about a round
/// trip.
pub const LEADER_READY_EVERY: Duration = Duration::from_millis(5);
/// How long a stopping node waits for Raft to end: a disk that hangs must not keep the process
/// alive.
pub const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a leader sends Raft heartbeats.
pub const RAFT_HEARTBEAT: Duration = Duration::from_millis(100);
/// The shortest election time-out. openraft adds it to the leader's lease, which lasts
/// [`RAFT_ELECTION_MAX`]: a follower campaigns after 1.05 to 1.3 s of silence, more than ten
/// appends on a slow disk, and connects pause no longer than 1.5 s when a leader dies.
pub const RAFT_ELECTION_MIN: Duration = Duration::from_millis(400);
/// The longest election time-out.
pub const RAFT_ELECTION_MAX: Duration = Duration::from_millis(650);
/// How long a leader without a quorum pauses its heartbeats, so that followers that reach each
/// other can elect another leader: a leader lease and two election time-outs. Then it sends
/// heartbeats for as long, and so on.
pub const RAFT_QUIET: Duration = Duration::from_millis(1_950);
/// Entries after which a snapshot is built, if it is small: see [`SNAPSHOT_BYTES_PER_ENTRY`].
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 20_000;
/// One more entry is written before the next snapshot, and kept behind it, for each such part of the
/// newest one: a node that starts replays an entry in about the time in which it restores so many
/// bytes. Otherwise a cluster of ten million devices would write a gigabyte for each 20,000 devices
/// that come or go, and a follower that installs such a snapshot would miss entries again.
pub const SNAPSHOT_BYTES_PER_ENTRY: u64 = 1024;
/// Bytes of entries after which a snapshot is built, or the size of the newest snapshot, if that is
/// more: so no more is written for snapshots than for the log. At the highest rate of changes, this
/// is a quarter of a minute.
pub const SNAPSHOT_EVERY_BYTES: u64 = 256 * 1024 * 1024;
/// Entries before a snapshot that are kept for followers that lag a little, if it is small.
pub const SNAPSHOT_KEEP_ENTRIES: u64 = 5_000;
/// Bytes of entries before a snapshot that are kept, or the size of the snapshot, if that is more:
/// a follower that is receiving a snapshot needs the entries that arrive meanwhile. With
/// [`SNAPSHOT_EVERY_BYTES`] this limits the size of the log.
pub const SNAPSHOT_KEEP_BYTES: u64 = 128 * 1024 * 1024;
/// How long after a snapshot has failed the next one is tried, unless one is requested.
pub const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);
/// Free disk space that a snapshot leaves for the log, which grows by half a MiB at a time: a
/// snapshot can wait, but a node stops if it cannot write its log.
pub const SNAPSHOT_RESERVE_BYTES: u64 = 2 * 1024 * 1024;
/// A snapshot checks the free disk space each time after this many bytes.
pub const SNAPSHOT_RESERVE_STEP: u64 = 256 * 1024;
/// How often a node checks whether its log needs a snapshot. At the highest rate of changes, the
/// log grows by a few MiB meanwhile.
pub const COMPACT_EVERY: Duration = Duration::from_millis(200);
/// The possible numbers of voters: of them one or two may fail. An even number tolerates no more
/// failures than the odd one below it, and with more than 5 each commit waits for more disks.
pub const VOTERS: [usize; 2] = [3, 5];
/// How many entries a learner may lag to be promoted.
pub const PROMOTE_LAG_ENTRIES: u64 = 100;
/// How long a learner must have been up and without lag to be promoted: an unstable voter would
/// endanger the quorum.
pub const PROMOTE_STABLE: Duration = Duration::from_secs(3);
/// The leader takes a node for reachable if it has heard from it within this time: several
/// heartbeats, less than an election.
pub const REACHABLE_WITHIN: Duration = RAFT_ELECTION_MIN;
/// How long a change of the membership may take, including a transfer of leadership and two
/// commits.
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a transfer of leadership may take: an election without its time-out.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a transfer of leadership is requested again while there is no new leader: a few round
/// trips and writes of votes.
pub const HAND_OVER_RETRY: Duration = Duration::from_millis(100);
/// How often a restarted node asks other nodes whether its disk was rolled back.
pub const ROLLBACK_CHECK_EVERY: Duration = Duration::from_millis(200);

const _: () = assert!(RAFT_HEARTBEAT.as_millis() * 4 <= RAFT_ELECTION_MIN.as_millis());
const _: () = assert!(RAFT_ELECTION_MAX.as_millis() < LEASE_TTL.as_millis());
const _: () = assert!(RAFT_ELECTION_MAX.as_millis() * 3 <= RAFT_QUIET.as_millis());
// A leader renews leases if a quorum has answered within an election time-out, and a node counts
// its lease from when it sent the heartbeat. So the last lease of a deposed leader ends before a
// new leader can end that node's incarnation. The margin covers the difference, and the drift of
// the clocks during one lease.
const _: () = assert!(RAFT_ELECTION_MIN.as_millis() <= LEASE_MARGIN.as_millis());
const _: () = assert!((LEASE_MARGIN.as_millis() + RAFT_ELECTION_MAX.as_millis()) * 2 < LEASE_TTL.as_millis());
const _: () = assert!(SNAPSHOT_PROGRESS.as_millis() * 2 < SNAPSHOT_DEADLINE.as_millis());
const _: () = assert!(LOG_ENTRY_HEAD_BYTES + BATCH_BYTES < LOG_ENTRY_BYTES / 2);
/// How often a leader checks for lapsed leases.
pub const LEASE_TICK: Duration = Duration::from_millis(200);
/// Heartbeats that wait for the leader's table of leases. More are dropped; the nodes send the next
/// ones soon.
pub const LEASE_HEARTBEAT_QUEUE: usize = 1_024;
/// How often a leader runs its tasks: promotions, garbage collection and others.
pub const LEADER_TASKS_EVERY: Duration = Duration::from_millis(250);
/// How often a node looks whether its zone is recorded, until it is: soon enough for the first
/// promotion of a learner.
pub const ZONE_RETRY: Duration = Duration::from_millis(250);
/// How often a node without a cluster asks the addresses of `join`.
pub const JOIN_EVERY: Duration = Duration::from_millis(300);
/// How long the answer of one of these addresses may take.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(LEASE_TICK.as_millis() * 2 < LEASE_TICK_LATE.as_millis());
const _: () = assert!(ROW_SHARDS == 256, "a row's number keeps its shard in the low 8 bits");
const _: () = assert!(BATCH_BYTES <= SNAPSHOT_RECORD_BYTES / 2);
const _: () = assert!(ACCESS_RULES_BYTES < BATCH_BYTES / 2);
