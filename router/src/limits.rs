//! All limits and timeouts of this crate, each with its rationale.

use std::time::Duration;

/// Limits of the device protocol, which agents also observe.
pub use rollcall_session::limits::{
    ACTIONS, CAPACITY, CHUNK_BYTES, DURATION_MAX, ERROR_MESSAGE_BYTES, EVENT_BURST, EVENT_UNIT_BYTES,
    EVENTS_PER_SECOND, GROUPS, HEARTBEAT_INTERVAL, IDEMPOTENT_FOR, JOINED_CALLS, LABELS, NAME_BYTES,
    RECEIVE_CREDIT_BYTES, RESUME_WINDOW, RETIRE_GRACE, UNSENT_BYTES,
};

/// Default limit on calls in flight that originate on one node. Further calls fail with
/// `OVERLOADED`. At 2 KB per call, this is 400 MB.
pub const CALLS_IN_FLIGHT: usize = 200_000;
/// The memory that a call is assumed to use at its origin, and again at its holder, including a payload that
/// is too small to be charged by itself.
pub const CALL_STATE_BYTES: u64 = 4 * 1024;
/// Default limit on the payload of a call or reply. Larger data belongs in an object store.
pub const PAYLOAD_BYTES: usize = rollcall_session::limits::PAYLOAD_BYTES as usize;
/// Maximum number of attempts that a group call makes to find a device. One refusal for lack of room or
/// of a subscription covers a whole node, so this suffices for 23 nodes.
pub const SEARCH_ATTEMPTS: usize = 24;
/// Number of attempts after which a call ignores its affinity key, and lets the holders pick.
pub const AFFINITY_ATTEMPTS: usize = 16;
/// Number of busy devices at which a call to a saturated group gives up.
pub const SATURATED_ATTEMPTS: u8 = 3;
/// How long a call waits for new devices to subscribe. Without a limit, devices that keep connecting
/// would hold a group call of an action that none of them has.
pub const SUBSCRIBE_WAIT: Duration = Duration::from_secs(5);
/// Minimum interval between the searches of such a group call. The maximum is [`AWAY_RECHECK`].
pub const SUBSCRIBE_RECHECK: Duration = Duration::from_millis(50);
/// Between those intervals, a node repeats about one search per millisecond. A payload of this size
/// counts as one more search.
pub const SUBSCRIBE_RECHECK_BYTES: usize = 16 * 1024;

/// How long the calls of a stream reuse a cached group lookup. This is about the transit time of a
/// call, so caching makes the load and link information only slightly more stale.
pub const GROUP_CACHE_TTL: Duration = Duration::from_millis(1);

/// Number of consecutive timeouts after which a device gets a health probe. One or two timeouts may
/// just indicate a slow action.
pub const SUSPECT_TIMEOUTS: u32 = 3;
/// How long a cancelled call may keep running before the device is probed. Agents normally stop a
/// handler within half a second.
pub const UNRETURNED: Duration = Duration::from_secs(5);
/// Timeout of a health probe. The probe does no work, so the timeout only has to cover a briefly
/// paused phone or a lost packet.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum delay between two probes of a device. The delay doubles while the device is ejected.
pub const MIN_PROBE_DELAY: Duration = Duration::from_secs(1);
/// Maximum delay between two probes of an ejected device, which bounds how long a recovered device
/// stays ejected.
pub const MAX_PROBE_DELAY: Duration = Duration::from_secs(30);
/// Number of consecutive failures of one action after which a device is failing. Fewer occur by
/// chance in a large fleet.
pub const FAILING_STREAK: u32 = 5;
/// How long a call must have run for its cancellation to count as a timeout, because callers such as
/// `curl --max-time 1` give up by their own timer.
pub const ABANDONED_AFTER: Duration = Duration::from_millis(800);
/// Number of actions per session whose failures are counted. Callers choose the actions of a device
/// that offers `*`.
pub const FAILING_ACTIONS: usize = 8;
/// How long a device stays failing without another call. It outlasts the pause of an hourly job.
pub const FAILING_TTL: Duration = Duration::from_secs(90 * 60);
/// How often a group call is risked on a device on which its action keeps timing out. This bounds how
/// long a recovered device is avoided.
pub const FAILING_TRIAL: Duration = Duration::from_secs(30);
/// The load that such a device counts as having, in multiples of its capacity. A call prefers a short
/// queue at another device, but a group that times out from overload keeps all of its capacity.
pub const FAILING_LOAD: u32 = 4;
/// Duration of slow start. It is long enough for an unstable device to fail before it gets its full
/// load.
pub const SLOW_START: Duration = Duration::from_secs(10);
/// A device's load balancing weight at the beginning of slow start.
pub const MIN_SLOW_START_PERCENT: u32 = 10;

/// Interval between load samples.
pub const PRESSURE_SAMPLE: Duration = Duration::from_millis(50);
/// How long after its latest call a node counts as serving calls, so that attaches yield to them.
pub const SERVING_AFTER_CALL: Duration = Duration::from_secs(1);
/// Time constant of the moving average that measures a node's load (its pressure). It smooths out
/// short bursts but still reflects one second of overload.
pub const PRESSURE_MEMORY: Duration = Duration::from_secs(1);
/// The scheduling lag that corresponds to 100% pressure. Beyond it, heartbeats, leases and links
/// would soon time out.
pub const MAX_LAG: Duration = Duration::from_millis(500);
/// How long a saturated node keeps starting calls in one round of its runtime. A call takes about four rounds,
/// so it still ends within a few seconds. The delay that a CPU limit causes is shorter.
pub const ROUND_ADMISSION: Duration = Duration::from_millis(150);
/// How long a node that had time to spare keeps starting calls, so that it absorbs a burst.
pub const ROUND_BURST: Duration = Duration::from_secs(1);
/// These limits apply only from this many calls in flight on. Fewer cannot be the cause of a long round.
pub const ROUND_CALLS: usize = 1_024;
/// The pressure at which peers avoid a node. When they compare two candidate nodes for a group
/// call, they prefer the one below this threshold.
pub const PRESSED_PERCENT: u32 = 60;
/// Number of listings that may scan the registry concurrently. With two, one that waits for a failed node
/// does not stop all others.
pub const LISTING_TURNS: usize = 2;
/// How long a listing waits for its turn before it is refused.
pub const LISTING_WAIT: Duration = Duration::from_secs(5);
/// The memory charged for a watch, which is what its queue and its encoder hold when it is not being read.
pub(crate) const WATCH_BYTES: u64 = 64 * 1024;
/// Number of concurrent listings beyond which they are slowed down. The console makes fewer.
pub const LISTING_CROWD: usize = 10;
/// A turn then stays unused for this many times its duration, which leaves listings a fifth of a core.
pub const LISTING_REST_FACTOR: u32 = 9;
/// The limit of that delay, so that listings of a very large fleet still get turns.
pub const LISTING_REST_MAX: Duration = Duration::from_secs(2);
/// Minimum retry delay suggested in a refusal.
pub const MIN_RETRY_AFTER: Duration = Duration::from_millis(100);
/// Maximum retry delay suggested in a refusal. Rather than wait longer, callers and agents should
/// try another node.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
/// The attaches and new connections per second that a node admits by default, however busy it is.
///
/// At this rate, the 10,000 devices of a failed node reconnect to two other nodes within ten seconds.
/// At half the rate, the limit alone would take most of the resume window. `bench storm` measures
/// the cost in latency for calls to other devices.
pub const CONNECTS_PER_SECOND: u32 = 1_000;
/// The rate that a node with spare CPU time can reach by default. It is a tenth of what a small
/// cluster can commit, because the other nodes must apply every attach too.
pub const MAX_CONNECTS_PER_SECOND: u32 = 10_000;
/// Capacity of the token bucket for attaches, expressed as the time to fill it at the configured
/// rate.
pub const CONNECT_BURST: Duration = Duration::from_secs(2);
/// Maximum number of sites (values of the devices' `site` label) that are monitored for mass
/// disconnects. At further sites, lost devices are only detected individually.
pub const SITES: usize = 16_384;
/// Minimum number of devices lost together for a site to be considered lost. Fewer could be a
/// coincidence.
pub const MIN_SITE_LOSS: u32 = 5;
/// Window within which a site's disconnects count as one failure. The devices' heartbeats are
/// spread over an interval, so their disconnects are detected at different times.
pub const SITE_LOSS_WINDOW: Duration = Duration::from_secs(5);
/// Maximum time for which a site is considered lost. Afterwards, calls fail with the reasons of the
/// individual devices.
pub const MAX_SITE_LOSS: Duration = Duration::from_secs(30);
/// Retry delay suggested for calls to a lost site. An access point takes at least this long to
/// restart.
pub const SITE_RETRY_AFTER: Duration = Duration::from_secs(5);

/// Resolution of the activity log, which is fine enough to show a spike within seconds.
pub const ACTIVITY_INTERVAL: Duration = Duration::from_secs(5);
/// Number of intervals in the activity log: 15 minutes in 3 KB. Use a monitoring system for longer
/// history.
pub const ACTIVITY_INTERVALS: usize = 180;
/// Number of devices whose last session end and past connections are stored, at 0.3 to 1 KB each.
/// Only the failure of a whole node disconnects more devices than this at the same time.
pub const ENDED_SESSIONS: usize = 16_384;
/// Number of past connections stored per device, which is enough to recognise a pattern.
pub const PAST_CONNECTIONS: usize = 10;
/// Number of devices whose failed calls are stored.
pub const FAILING_DEVICES: usize = 2_048;
/// Number of failed calls stored per device: about 5 KB, given [`FAILED_CALL_MESSAGE_BYTES`].
pub const FAILED_CALLS: usize = 10;
/// Maximum length of the message stored for a failed call.
pub const FAILED_CALL_MESSAGE_BYTES: usize = 256;

/// How long a peer's load report stays valid. Replies and refusals refresh it. Without expiry, a
/// peer that was once full would never be tried again.
pub const LOAD_HINT_FRESH: Duration = Duration::from_secs(1);
/// Maximum number of groups with a load estimate, per peer. The load of further groups is assumed
/// to be zero.
pub const LOAD_HINTS: usize = 4_096;

/// Number of takeovers that are allowed without delay. In a takeover, an agent process replaces the
/// session of another process with the same device ID. A few are normal, because devices do get
/// restarted and replaced.
pub const TAKEOVERS_FREE: u32 = 2;
/// Initial hold time: how long an agent process is protected from being replaced once a device has
/// had more than `TAKEOVERS_FREE` takeovers. It doubles with each takeover.
pub const MIN_TAKEOVER_KEEP: Duration = Duration::from_secs(2);
/// Maximum hold time. The cap lets processes that share a device ID alternate, so the real device
/// is never locked out permanently.
pub const MAX_TAKEOVER_KEEP: Duration = Duration::from_secs(300);
/// How long a takeover stays on record: two maximum hold times.
pub const TAKEOVER_MEMORY: Duration = Duration::from_secs(600);
/// Time allowed for an admitted process to complete its takeover. That requires one commit, which
/// usually takes milliseconds.
pub const TAKEOVER_EXPECTED: Duration = Duration::from_secs(2);
/// Minimum interval between duplicate ID warnings for one device.
pub const TAKEOVER_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of devices with a takeover history, at about 150 bytes each. Takeovers of further
/// devices are not delayed.
pub const TAKEOVER_RECORDS: usize = 4_096;
/// Minimum interval between evictions from a full takeover table, and the minimum age of an evicted
/// entry.
pub const TAKEOVER_SWEEP: Duration = Duration::from_secs(10);
/// How long a device has to respond to a ping before another process with its ID is admitted.
pub const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);
/// Like [`LIVENESS_TIMEOUT`] for a device on another node, which also needs time to close the
/// session.
pub const PEER_LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between liveness checks of a session.
pub const LIVENESS_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum retry delay for a process that is waiting to take a device over. It is short so that the
/// next attach soon checks again whether the current process is alive. Agents keep their connection
/// open during a delay of this length.
pub const TAKEOVER_RETRY_MAX: Duration = Duration::from_secs(4);
/// Polling interval during a liveness check.
pub const LIVENESS_POLL: Duration = Duration::from_millis(50);

/// Default length of a device's call queue. A longer queue could not be drained within a typical
/// deadline.
pub const DEVICE_QUEUE: usize = 16;
/// Number of devices that the holder compares before it picks the least loaded one with spare
/// capacity.
pub const PICK_SAMPLE: usize = 32;

/// Default limit on devices per connection, sized for a controller that fronts a large site.
pub const SLOTS_PER_CONNECTION: u32 = 1_024;
/// Maximum number of control frames queued for a connection. Beyond it, the connection is closed
/// with `TOO_SLOW`.
pub const OUTBOX_CONTROL_FRAMES: usize = 4_096;
/// Maximum size of the partially received results on a connection whose agent does not support
/// credit. Further chunked results fail with `OVERLOADED`.
pub const UNCREDITED_BYTES: u64 = 1024 * 1024 * 1024;
/// Default memory budget of a node for replies that are still arriving from its devices.
pub const REPLY_MEMORY_BYTES: usize = 1024 * 1024 * 1024;
/// Default flow control window: the bytes of results that an agent may send without waiting for
/// credit. Every connection with calls in flight gets at least this window while the node has spare
/// reply memory. It holds two typical replies of half a megabyte.
pub const DEFAULT_WINDOW_BYTES: u32 = 1024 * 1024;
/// Maximum flow control window of a connection, enough to saturate a 1 Gbit/s network path with a
/// round-trip time of 100 ms.
pub const MAX_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// Default for the longest heartbeat interval that a device may request. At this interval, an idle
/// TLS connection carries less than 100 KB a day.
pub const MAX_HEARTBEAT: Duration = Duration::from_secs(300);
/// Default time from an unanswered call until its device is considered silent. The device is pinged
/// after a third of this time, which leaves two seconds for a radio to wake or a packet to be
/// retransmitted.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);
/// Lower bound on a device's silence timeout, as a multiple of its connection's round-trip time.
pub const SILENT_ROUND_TRIPS: u32 = 6;
/// Round-trip times up to this are accepted from a single sample. They do not extend
/// [`SILENT_AFTER`].
pub const USUAL_ROUND_TRIP: Duration = Duration::from_millis(500);
/// The longest round-trip time that is assumed for a device's network.
pub const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// The bandwidth (128 kbit/s) assumed when estimating how long payloads take to reach a device. The
/// silence timeout is extended by that estimate, so that large payloads do not make a device on a
/// slow network appear silent.
pub const SLOW_LINK_BYTES_PER_SECOND: u64 = 16_000;
/// Frames below this size are assumed to have been delivered as soon as the device sends anything.
pub const SMALL_FRAME_BYTES: usize = 2_048;
/// The typical size of a call's frame without its payload and metadata.
pub const CALL_FRAME_BYTES: usize = 128;
/// Maximum extension of the silence timeout for payloads that were sent before a ping. Socket and
/// network buffers typically hold 256 KB, which takes this long to transfer at
/// [`SLOW_LINK_BYTES_PER_SECOND`].
pub const MAX_TRANSIT: Duration = Duration::from_secs(16);
/// How long a connection may carry nothing after it has shown that its link is congested. A full
/// queue drops segments, and each retransmission then takes several seconds.
pub const CONGESTION_ALLOWANCE: Duration = Duration::from_secs(30);
/// A frame that takes this long to arrive shows that its link is congested.
pub const SLOW_FRAME: Duration = Duration::from_secs(1);
/// Interval between checks of the connections that have an unanswered call.
pub const SILENCE_CHECK: Duration = Duration::from_millis(200);

/// Number of heartbeat intervals between the pings on a connection that carries calls.
pub const BUSY_PING_INTERVALS: u32 = 6;
/// Number of sweeps over all connections per heartbeat interval.
pub const SWEEPS_PER_HEARTBEAT: u32 = 4;
/// Maximum duration of a sweep. Sweeps also advance health probes, so a long heartbeat interval must
/// not delay the ejection of a hung device.
pub const LONGEST_SWEEP: Duration = Duration::from_secs(4);
/// Interval between the steps of a sweep. The pings of one step are sent together.
pub const SWEEP_STEP: Duration = Duration::from_millis(20);
/// Maximum number of attaches waiting for their commit on one node. Further ones are refused with a
/// retry delay.
pub const OPENINGS: usize = 10_000;
/// Maximum number of interned profiles, each at most a few kilobytes. The set is cleared when it is
/// full.
pub const KNOWN_PROFILES: usize = 512;
/// How long an attach waits for its commit before the agent is redirected to another node.
pub const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Upper bound on an agent's first backoff after a connection loss.
pub const RECONNECT_JITTER: Duration = Duration::from_millis(200);
/// Time allowed for a reconnecting device to dial, exchange `Hello` and attach.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of calls in a resume report: `CAPACITY` running calls plus `CAPACITY` finished
/// calls. A longer report is truncated and treated as incomplete.
pub const RETURNED_CALLS: usize = 2 * CAPACITY as usize;
/// Maximum number of late results queued for unreachable nodes. A late result is one that cannot
/// return along its call's route, because the device reconnected or the link broke. Beyond this
/// limit, the oldest is dropped.
pub const QUEUED_LATE_RESULTS: usize = 4_096;
/// Maximum total payload size of the queued late results.
pub const QUEUED_LATE_RESULT_BYTES: u64 = 64 * 1024 * 1024;
/// How many late results of the maximum size one link reassembles at a time, or proportionally more
/// smaller ones. Each device sends one at a time, so this covers many devices. Further ones are dropped.
pub const ARRIVING_REPLAYS: usize = 256;
/// Timeout of a query about the calls of a device's previous session. The queried node waits this
/// long for the new session to open, and the sender repeats the query after this time.
pub const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of call tokens in one `Resend` frame, which keeps it below the size of a chunk.
pub const RESEND_TOKENS: usize = 2_048;
/// How long after a move the node copies each call, in case the device is still busy with the calls
/// of its previous session. It is ten times the default `drain_grace`.
pub const HANDOVER: Duration = Duration::from_secs(300);
/// The first delay before such a call is sent again. It grows with the age of the session.
pub const HANDOVER_RETRY_MIN: Duration = Duration::from_millis(20);
/// The longest delay, and so the longest time for which the device's capacity can be unused.
pub const HANDOVER_RETRY_MAX: Duration = Duration::from_secs(2);
/// Once a forwarded group call has run this long, the node that runs it reports the picked device
/// to the call's origin node.
pub const PICKED_AFTER: Duration = Duration::from_millis(100);
/// Retry delay for a device refused by a node without a lease. It equals the leader's heartbeat
/// interval, because the next heartbeat may restore the lease.
pub const LAPSED_RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a drain waits after the last scheduled move before it closes the remaining idle
/// connections, if there is no other node to move to.
pub const DRAIN_SETTLE: Duration = Duration::from_secs(1);
/// How long a drain waits for a device after the last connection has left, in addition to
/// [`MOVE_ROUND_TRIPS`]. It covers the agent's backoff, a DNS lookup and the commit of the session.
pub const MOVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The round trips that a drain allows for a move. DNS, TCP, TLS, HTTP, `Hello` and `Attach` take up
/// to seven, and the first node that the agent tries may be down.
pub const MOVE_ROUND_TRIPS: u32 = 16;
/// The bytes per sweep that show that part of a large frame has arrived. This is less than one TCP
/// segment, and more than an HTTP/2 or WebSocket ping.
pub const PROGRESS_BYTES: u32 = 400;
/// Maximum number of sessions re-announced concurrently after a lease loss, equal to one registry
/// batch.
pub const CONCURRENT_ANNOUNCEMENTS: usize = 1_000;
/// Interval between attempts to re-announce sessions after a lease loss, while their devices have
/// not responded or the cluster has no leader.
pub const ANNOUNCE_AGAIN: Duration = Duration::from_millis(100);
/// Maximum number of orphaned sessions (committed after their attach was abandoned) queued for
/// closing. The audit closes further ones.
pub const ORPHANS: usize = 16_384;
/// Delay between two rounds of the session audit. A difference from the registry must last this long
/// to count, which is far longer than a node needs to react to an applied entry.
pub const AUDIT_INTERVAL: Duration = Duration::from_secs(2);
/// Number of checks that the audit makes per [`AUDIT_STEP`]. Each session is checked twice, so a round
/// takes a second per thousand sessions, and its cost per second does not depend on their number.
pub const AUDIT_BATCH: usize = 200;
/// See [`AUDIT_BATCH`].
pub const AUDIT_STEP: Duration = Duration::from_millis(100);

/// Default number of links per peer. There is more than one because each HTTP/2 connection has a
/// mutex that limits its throughput.
pub const LINKS_PER_PEER: usize = 2;
/// Maximum number of frames queued on a link. Beyond it, calls are refused immediately.
pub const LINK_QUEUE_FRAMES: usize = 65_536;
/// Maximum number of bytes queued on a link. Beyond it, calls are refused immediately. The largest
/// configurable payload fits alongside small calls.
pub const LINK_QUEUE_BYTES: u64 = 320 * 1024 * 1024;
/// Maximum number of calls in flight that a holder accepts on one link.
pub const LINK_CALLS: usize = 100_000;
/// Number of queued frames at which new calls switch to another link. It matches the typical batch
/// size of a busy writer. A lower value makes packets smaller, and each packet costs both nodes a
/// wakeup and a system call.
pub const LINK_SHARED_FRAMES: usize = 64;
/// A link is congested if its heartbeats take this many milliseconds longer than those of another link to
/// the same peer. Jitter and the interval between measurements stay below it.
pub const LINK_CONGESTED_MS: u64 = 150;
/// Weight of calls in a link's load: this many calls in flight count as one queued frame. About a
/// thousand calls in flight therefore reach `LINK_SHARED_FRAMES`.
pub const LINK_CALLS_A_FRAME: usize = 16;
/// Maximum number of frames per packet. Batching amortises the per-message cost of HTTP/2.
pub const PACKET_FRAMES: usize = 512;
/// Size at which no more frames are added to a packet. Even with one more frame, the packet stays
/// below [`LINK_MESSAGE_BYTES`].
pub const PACKET_BYTES: usize = 128 * 1024;
/// Small frames count toward a link's measured rate if a packet has this many bytes of them. Shorter
/// packets, such as heartbeats, therefore cause no probes.
pub const LINK_MEASURED_BYTES: usize = 2 * 1024;
/// The largest packet that a link accepts. All released versions use this limit.
pub const LINK_MESSAGE_BYTES: usize = 4 * 1024 * 1024;
/// Total flow control credit for the chunked payloads (those above [`CHUNK_BYTES`]) that are being
/// received on one link. Further payloads wait at their sender without delaying small frames. A
/// payload larger than this is transferred alone.
pub const LINK_CREDIT_BYTES: u64 = 64 * 1024 * 1024;
/// Bytes of chunked payloads that one end of a link may send without credit. This covers several
/// replies of half a megabyte and is a sixteenth of [`LINK_CREDIT_BYTES`].
pub const LINK_CHUNK_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// If fewer frames than this are queued, the writer yields once so that other tasks can add more.
/// Each packet costs both nodes a wakeup and a system call.
pub const SHORT_PACKET_FRAMES: usize = 16;
/// Payload parts up to this size are copied into the packet. Longer ones are passed to the
/// transport by reference.
pub const LINK_COPIED_BYTES: usize = 4 * 1024;
/// Buffer capacity that an idle link retains for queued frames, enough for a few packets.
pub const LINK_QUEUE_KEPT_BYTES: usize = 1024 * 1024;
/// Maximum HTTP/2 frame size on a link, large enough for a whole packet. Each frame costs a write
/// and a read, and the default is only 16 KiB.
pub const LINK_FRAME_BYTES: u32 = 256 * 1024;
/// Maximum combined size of a reply's content type and metadata. They are never chunked, so they
/// must fit into a 4 MiB link message.
pub const REPLY_HEADERS_BYTES: usize = 1024 * 1024;
/// Interval at which a node checks whether it should send its devices to other nodes.
pub const EVACUATION_CHECK: Duration = Duration::from_millis(500);
/// How long a node must have been worse off than its peers before it sends devices away. After an
/// election or a pause, a node regains its lease well within this time.
pub const EVACUATE_AFTER: Duration = Duration::from_secs(2);
/// The time over which those moves are spread, if `connects_per_second` would need longer.
pub const EVACUATE_WITHIN: Duration = Duration::from_secs(3);
/// Number of agents, and of other devices, that an isolated node asks to look for a better node. Each
/// dials about once a second while the cluster has no quorum.
pub const SCOUTS: usize = 4;
/// How long a disconnected scout must stay away to count as having found a better node. It is what
/// remains of the 15 s for recovery after the lease, [`EVACUATE_AFTER`], [`EVACUATE_WITHIN`] and a
/// reconnect.
pub const SCOUT_AWAY: Duration = Duration::from_secs(4);
/// How long a disconnected scout is refused, so that it tries its other addresses.
pub const SCOUT_REFUSED: Duration = Duration::from_millis(2_500);
/// Replaces [`SCOUT_REFUSED`] once a better node is likely to exist. Allows for several attempts
/// through a load balancer that still includes this node.
pub const EVACUEE_REFUSED: Duration = Duration::from_secs(8);
/// Initial backoff before a node disconnects devices again during the same outage. It doubles each
/// time.
pub const EVACUATION_BACKOFF_MIN: Duration = Duration::from_secs(15);
/// Maximum of that backoff.
pub const EVACUATION_BACKOFF_MAX: Duration = Duration::from_secs(240);
/// Interval at which a node checks whether it needs a relay to reach a peer. A link that was merely
/// reset is up again before the second check.
pub const DETOUR_CHECK: Duration = Duration::from_millis(500);
/// How long an unused relayed link stays open, in case the direct link fails again.
pub const DETOUR_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between link heartbeats.
pub const LINK_HEARTBEAT: Duration = Duration::from_millis(200);
/// Number of heartbeats whose round trips a link stores, which covers about ten seconds.
pub const LINK_HEARTBEAT_HISTORY: usize = 50;
/// Maximum number of calls that a holder checks for delivery per heartbeat. Each check locks a connection.
pub const DELIVERY_CHECKS: usize = 1_024;
/// A link that has received nothing for this long stops accepting new calls.
pub const LINK_SILENT: Duration = Duration::from_millis(750);
/// A link that has received nothing for this long is considered broken and is redialled. The
/// timeout is shorter than a node's lease.
pub const LINK_DEAD: Duration = Duration::from_secs(3);
/// The origin sends a packet on a bulk lane at least this often, and the holder responds.
pub const BULK_LANE_KEEPALIVE: Duration = Duration::from_millis(500);
/// Calls prefer another link if one lane has received nothing for this long.
pub const LANE_SILENT: Duration = Duration::from_millis(1_500);
/// A link is considered broken if one lane has received nothing for this long. The other lane shows that the
/// peer is running, so this timeout can allow for TCP's retransmissions after a path has slowed down.
pub const LANE_DEAD: Duration = Duration::from_secs(10);
/// Timeout for dialling a peer.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout doubles up to this value while dials time out. Opening a link with TLS takes four
/// round trips, which exceeds [`DIAL_TIMEOUT`] for a peer in another region.
pub const DIAL_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// A link that cannot be opened for this long is logged as a warning. A restart takes less.
pub const LINK_DOWN_WARNING: Duration = Duration::from_secs(10);
/// Initial backoff between dials. It doubles after each failure.
pub const DIAL_BACKOFF_MIN: Duration = Duration::from_millis(50);
/// Maximum backoff between dials.
pub const DIAL_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Interval at which the set of peers is reconciled with the registry. It is also reconciled
/// whenever a node changes.
pub const PEER_REVIEW: Duration = Duration::from_secs(1);
/// HTTP/2 stream and connection window of a link. It must hold several chunks of several calls.
pub const LINK_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// Thousandths of a retry that each call adds to a retry budget. Retries increase the load on a
/// failing cluster by at most 20%.
pub const RETRY_EARNS_MILLI: u32 = 200;
/// Maximum number of times that an idempotent call with an unknown outcome is retried.
pub const RETRIES: u32 = 3;
/// Maximum number of failed attempts recorded in a call's trace. It covers a group call that uses
/// all its placement attempts on every retry.
pub const ATTEMPTS_RECORDED: usize = 12;
/// Burst size of a node's budget for retrying idempotent calls. Each idempotent call adds 0.2
/// retries to the budget.
pub const RETRY_BUDGET: u32 = 1_000;
/// Burst size of a group's budget for attempts that find no room. Each call to the group adds 0.2
/// attempts, so a saturated group causes at most 20% more attempts than calls.
pub const REROUTE_BUDGET: u32 = 1_000;
/// Number of such budgets per node. Groups share them by hash, so a saturated group affects another one
/// with a probability of one in this number.
pub const REROUTE_BUDGETS: usize = 4_096;
/// How long an idempotent call with an unknown outcome waits for its device to reconnect.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval during [`RETRY_TIMEOUT`].
pub const RETRY_RECHECK: Duration = Duration::from_millis(100);
/// Result payloads up to this size are copied out of the transport's read buffer, which is 8 KiB or
/// more. Thousands of results may be waiting for slow callers, and each slice would pin its buffer.
pub const COPIED_PAYLOAD_BYTES: usize = 1_024;
/// Total size of the replies to idempotent calls that a holder stores. Beyond it, the oldest is
/// evicted and retries of that call fail with `REPLY_LOST`. A node uses at most an eighth of its memory
/// budget for them.
pub const IDEMPOTENT_REPLY_BYTES: u64 = 64 * 1024 * 1024;
/// Maximum number of completed idempotent calls that a holder keeps on record. Beyond it, the
/// oldest is evicted.
pub const IDEMPOTENT_CALLS: usize = 65_536;

/// How long a call waits for the local registry replica to catch up with a newer route.
pub const ROUTE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a call waits for the replica to show the new session of a device that it names. Such a call
/// has no alternative, and devices move during a drain, when a change of leader can delay the replica.
pub const FOLLOW_TIMEOUT: Duration = Duration::from_secs(1);
/// Extends [`FOLLOW_TIMEOUT`] by the round trips that a new leader needs to connect to a node, find the
/// end of its log, and resume replication.
pub const FOLLOW_ROUND_TRIPS: u32 = 8;
/// A call that takes this long wakes its task once. The caller can defer work that only long calls
/// need until that wakeup. See [`crate::Router::invoke`].
pub const LONG_CALL: Duration = Duration::from_secs(1);
/// How long after a call's deadline its origin node waits for the device's node to report the stage
/// in which the deadline expired.
pub const STAGE_REPORT_TIMEOUT: Duration = Duration::from_millis(30);
/// The longest time before its deadline at which a call to a distant node is cancelled. It exceeds the
/// longest supported round trip between nodes.
pub const MAX_CANCEL_LEAD: Duration = Duration::from_millis(500);
/// Deducted from that lead, so that the report does not arrive before the deadline. Links with a shorter
/// round trip have no lead.
pub const CANCEL_LEAD_MARGIN: Duration = Duration::from_millis(5);
/// Number of round trips that a link measures before it has a lead. The first ones may include a pause.
pub const CANCEL_LEAD_SAMPLES: usize = 5;
/// Maximum number of calls waiting for a device to connect or subscribe, per node. Further calls fail
/// with `OVERLOADED`.
pub const CONNECT_WAITERS: usize = 10_000;
/// Minimum interval between a waiting call's checks for its device.
pub const CONNECT_RECHECK: Duration = Duration::from_millis(10);

/// Maximum interval between a waiting call's checks for its device. Polling is needed because this
/// node is not notified when a device resumes its session on another node.
pub const AWAY_RECHECK: Duration = Duration::from_millis(500);
/// Maximum number of concurrent broadcasts per node. Further ones fail with `OVERLOADED`.
pub const BROADCASTS: usize = 8;
/// Maximum number of devices in a broadcast: 24 MB with 20-byte IDs. Split larger broadcasts by
/// label.
pub const BROADCAST_TARGETS: usize = 1_000_000;
/// Maximum total size of a broadcast's device IDs. It is reached only if the IDs average more than
/// 60 bytes.
pub const BROADCAST_ID_BYTES: usize = 64 * 1024 * 1024;
/// Burst tolerance of a broadcast's rate limiter, which covers a few timer ticks.
pub const BROADCAST_SLACK: Duration = Duration::from_millis(10);
/// The number of calls that a broadcast sends before it lets the nodes catch up. Other calls wait behind about two
/// batches. It is half of a Tokio worker's queue.
pub const BROADCAST_BATCH: u32 = 128;
/// Maximum concurrency of a broadcast, enough for 80,000 calls per second to devices that are 200 ms away.
pub const MAX_BROADCAST_IN_FLIGHT: u32 = 16_384;
/// The size of the calls in flight and their expected replies up to which a broadcast's window grows.
pub const BROADCAST_WINDOW_BYTES: u64 = 8 * 1024 * 1024;
/// How many calls each reply adds to that window, which then reaches its maximum in two round trips.
pub const BROADCAST_WINDOW_GROWTH: u64 = 8;
/// A broadcast pauses while its unconsumed results exceed this size.
pub const BROADCAST_HELD_BYTES: u64 = 32 * 1024 * 1024;
/// Maximum attempts per device in a broadcast. Only retryable failures of calls that were not
/// executed are retried.
pub const BROADCAST_ATTEMPTS: u32 = 3;
/// Delay before a broadcast retries a device. It is long enough for an agent's first reconnect
/// attempt.
pub const BROADCAST_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of devices waiting for a retry in one broadcast. Further failures are final.
pub const BROADCAST_AGAIN: usize = 65_536;
/// Capacity of the channel between a broadcast and its transport.
pub const BROADCAST_CHANNEL: usize = 32;
/// Maximum duration of a broadcast, enough for a million devices at 300 calls per second.
pub const BROADCAST_LONGEST: Duration = Duration::from_secs(3_600);
/// Rebalancing moves devices off a node only if it exceeds the average device count by more than
/// this percentage, because moving a few devices is not worthwhile.
pub const BALANCE_TOLERANCE_PERCENT: u64 = 10;

const _: () = assert!(CHUNK_BYTES <= PAYLOAD_BYTES);
const _: () = assert!(PACKET_BYTES + CHUNK_BYTES + REPLY_HEADERS_BYTES < LINK_MESSAGE_BYTES);
const _: () = assert!(PACKET_BYTES + CHUNK_BYTES < LINK_FRAME_BYTES as usize);
const _: () = assert!(LINK_CHUNK_WINDOW_BYTES as u64 * 16 <= LINK_CREDIT_BYTES);
const _: () = assert!(MIN_PROBE_DELAY.as_millis() < PROBE_TIMEOUT.as_millis());
const _: () = assert!(MAX_TAKEOVER_KEEP.as_secs() < TAKEOVER_MEMORY.as_secs());
const _: () = assert!(LIVENESS_INTERVAL.as_secs() < TAKEOVER_RETRY_MAX.as_secs());
const _: () = assert!(LIVENESS_TIMEOUT.as_secs() < PEER_LIVENESS_TIMEOUT.as_secs());
const _: () = assert!(MIN_RETRY_AFTER.as_millis() < MAX_RETRY_AFTER.as_millis());
const _: () = assert!(LINK_HEARTBEAT.as_millis() * 3 <= LINK_SILENT.as_millis());
const _: () = assert!(LINK_SILENT.as_millis() < LINK_DEAD.as_millis());
const _: () = assert!(BULK_LANE_KEEPALIVE.as_millis() * 3 <= LANE_SILENT.as_millis());
const _: () = assert!(
    EVACUATE_AFTER.as_secs() + EVACUATE_WITHIN.as_secs()
        <= rollcall_registry::limits::LEASE_KEPT_FOR_MOVES.as_secs()
);
const _: () = assert!(BROADCAST_ID_BYTES <= u32::MAX as usize);
