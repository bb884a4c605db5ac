//! The server's limits, timeouts and intervals, each with its rationale.

use std::{ops::RangeInclusive, time::Duration};

/// The minimum `max_payload`. Anything smaller would not even fit an error message.
pub const MIN_PAYLOAD_BYTES: usize = 1024;
/// The maximum `max_payload`. A forwarded call holds its payload in memory on two nodes.
pub const MAX_PAYLOAD_BYTES: usize = 256 * 1024 * 1024;
/// The allowance for everything in a message but its payload: metadata, labels, IDs and framing.
pub const MESSAGE_OVERHEAD_BYTES: usize = 64 * 1024;
/// The maximum size of an unauthenticated message: a health check or an enrolment request.
pub const UNAUTHENTICATED_MESSAGE_BYTES: usize = 4 * 1024;

/// The maximum length of a namespace, group, action, device ID or request ID. These are used as map
/// keys and log fields.
pub const NAME_BYTES: usize = 128;
/// The maximum length of an affinity key, which is hashed on every call.
pub const AFFINITY_KEY_BYTES: usize = 1024;
/// The maximum length of a content type. RFC 6838 allows 127 bytes each for the type and subtype,
/// and parameters add to that.
pub const CONTENT_TYPE_BYTES: usize = 512;
/// The maximum number of `metadata` entries.
pub const METADATA_ENTRIES: usize = rollcall_session::limits::METADATA_ENTRIES;
/// The maximum total size of `metadata` keys and values. gRPC suggests the same limit for headers.
pub const METADATA_BYTES: usize = 8 * 1024;
/// The maximum size of a reply's `metadata` as percent-encoded headers. Node.js accepts only 16 KiB
/// of headers in total.
pub const ENCODED_METADATA_BYTES: usize = 12 * 1024;
/// The maximum number of labels in a request, equal to the limit per device.
pub const LABELS: usize = 32;
/// The maximum number of groups that an administrator can assign to a device, equal to the number
/// that a device can declare.
pub const GROUPS: usize = 16;
/// The maximum length of a label key or value.
pub const LABEL_BYTES: usize = 256;
/// The maximum length of a page token, which encodes a name or its sort key.
pub const PAGE_TOKEN_BYTES: usize = 1024;

/// The page size if the request sets none.
pub const PAGE_DEFAULT: usize = 100;
/// The maximum number of items per page.
pub const MAX_PAGE_SIZE: usize = 1_000;
/// A long sorted listing searches for `1 / SEARCH_AHEAD_SHARE` of all devices at a time, and so scans them
/// about this many times, whatever the number of pages.
pub const SEARCH_AHEAD_SHARE: usize = 8;
/// The maximum number of results of such a search, which take about 20 MB.
pub const SEARCH_RESULTS: usize = 128 * 1024;
/// The maximum size of a node's response with that many results, if all IDs have the maximum length.
pub const SEARCH_RESPONSE_BYTES: usize = SEARCH_RESULTS * 1024;
/// The number of searches whose results a node keeps.
pub const SEARCHES_CACHED: usize = 4;
/// How long they are used. A device that begins to match in this time may be missing from later pages.
pub const SEARCH_CACHE_AGE: Duration = Duration::from_secs(10);
/// The maximum total size of a page's items. gRPC clients accept 4 MiB messages by default.
pub const PAGE_BYTES: usize = 3 * 1024 * 1024;
/// The maximum encoded size of an error in response trailers. Python clients reject more than 8 KiB
/// of headers and others more than 16 KiB, and the remaining headers need space too.
pub const TRAILERS_BYTES: usize = 7 * 1024;

/// The maximum number of calls in flight on one `InvokeStream`. Further calls fail with
/// `OVERLOADED`.
pub const STREAM_CALLS: usize = 10_000;
/// The number of calls that an `InvokeStream` starts before it pauses reading to send results.
pub const STREAM_BURST: usize = 128;
/// The maximum number of results queued on an `InvokeStream`. Beyond it, the client is sending
/// without reading, and the stream is closed.
pub const STREAM_RESULTS: usize = 2 * STREAM_CALLS;
/// The capacity, in messages, of the channel from an `InvokeStream` task to its transport.
pub const STREAM_CHANNEL: usize = 256;
/// The maximum number of results batched in one `InvokeStream` message. Larger batches gain
/// nothing.
pub const STREAM_PACKET_FRAMES: usize = 128;
/// The size limit of a batch of `InvokeStream` results, which bounds the delay for later results.
pub const STREAM_PACKET_BYTES: usize = 32 * 1024;
/// The capacity, in events, of the channel from a watch to its transport. Slow clients catch up
/// from the registry's history.
pub const WATCH_CHANNEL: usize = 8;

/// The maximum number of event subscribers per node. Each can occupy a stream and a queue.
pub const SUBSCRIBERS: usize = 1_000;
/// The maximum number of events queued for one subscriber, beyond which events are dropped. This
/// covers a client pause of more than 100 ms at a node's peak event rate.
pub const SUBSCRIBER_EVENTS: usize = 16_384;
/// The maximum size of one subscriber's queue. An event in several queues is stored only once.
pub const SUBSCRIBER_BYTES: usize = 8 * 1024 * 1024;
/// The maximum total size of all subscriber queues, not counting the first
/// [`SUBSCRIBER_SHARE_BYTES`] of each queue, if that is less than a quarter of `client_memory`. An event in
/// several queues counts once per queue, because the queues of subscribers that stalled at different times
/// have no events in common. At this limit, queues cannot grow beyond [`SUBSCRIBER_SHARE_BYTES`].
pub const SUBSCRIBERS_BYTES: usize = 512 * 1024 * 1024;
/// The queue size guaranteed to each subscriber, enough for several of the largest events.
pub const SUBSCRIBER_SHARE_BYTES: usize = 512 * 1024;
/// The maximum number of events queued for another node, which may serve many subscribers.
pub const RELAY_EVENTS: usize = 65_536;
/// The maximum size of the events queued for another node.
pub const RELAY_BYTES: usize = 32 * 1024 * 1024;
/// The maximum number of events in one message to another node.
pub const RELAY_MESSAGE_EVENTS: usize = 256;
/// The size at which a message of events to another node is considered full.
pub const RELAY_MESSAGE_BYTES: usize = 256 * 1024;
/// The maximum size of the list of subscriptions that a node sends to other nodes. It is sized for
/// the largest possible list, because a node whose list is rejected receives no remote events.
pub const RELAY_LIST_BYTES: usize = SUBSCRIBERS * (LABELS * (2 * LABEL_BYTES + 16) + 1_024);
/// How long a new subscription waits for the other nodes to acknowledge it. A node that does not
/// respond in time either loses its lease soon or receives the subscription later.
pub const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of policies with a webhook. Each is an event subscriber on every node.
pub const WEBHOOKS: usize = 250;
/// The maximum length of a webhook URL. Some servers reject longer ones.
pub const WEBHOOK_URL_BYTES: usize = 2_048;
/// The maximum number of prefixes in `webhook_allow`. Each webhook is checked against all of them.
pub const WEBHOOK_PREFIXES: usize = 64;
/// The maximum number of active signing secrets: two for a rotation, plus slack for stale ones.
pub const WEBHOOK_SECRETS: usize = 4;
/// The maximum number of events in one webhook request.
pub const WEBHOOK_BATCH_EVENTS: usize = 500;
/// The maximum size of the events in one webhook request, well below the common 1 MiB body limit.
pub const WEBHOOK_BATCH_BYTES: usize = 512 * 1024;
/// How long a webhook batch waits for more events before it is sent.
pub const WEBHOOK_BATCH_WAIT: Duration = Duration::from_secs(1);
/// The timeout of a webhook request.
pub const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of a webhook's response body is read. Draining it allows the connection to be reused.
pub const WEBHOOK_RESPONSE_BYTES: usize = 16 * 1024;
/// The maximum number of delivery attempts per batch. With backoff, they span a few minutes.
pub const WEBHOOK_ATTEMPTS: u32 = 10;
/// The initial backoff after a webhook failure. It doubles up to [`MAX_WEBHOOK_BACKOFF`].
pub const MIN_WEBHOOK_BACKOFF: Duration = Duration::from_millis(500);
/// The maximum backoff after a webhook failure.
pub const MAX_WEBHOOK_BACKOFF: Duration = Duration::from_secs(60);
/// How long a stopping node tries to post its last events before it hands them to another node.
pub const WEBHOOK_FLUSH: Duration = Duration::from_secs(2);
/// The timeout for handing one batch to another node.
pub const WEBHOOK_HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many batches of other nodes may wait for one webhook: the full buffers of a few nodes.
pub const WEBHOOK_ADOPTED_BATCHES: usize = 128;
/// How many may wait for all webhooks together, which is about 256 MiB, or else an eighth of `client_memory`.
pub const WEBHOOKS_ADOPTED_BATCHES: usize = 512;
/// How much of another node's event stream may arrive before it is read.
pub const RELAY_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// h2 closes a connection whose unread small frames, at up to 256 bytes each, exceed half of this window.
/// The stream's window must fill first.
pub const RELAY_CONNECTION_WINDOW_BYTES: u32 = 128 * RELAY_WINDOW_BYTES;
/// The timeout for opening an event stream to another node.
pub const RELAY_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The initial backoff after an event stream fails. It doubles up to [`RELAY_BACKOFF_MAX`].
pub const RELAY_BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff of an event stream. A node that registers again is dialled immediately.
pub const RELAY_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How often event streams are reconciled with the list of nodes, in addition to every change.
pub const RELAY_REVIEW: Duration = Duration::from_secs(1);
/// The number of disconnect events published per batch for the sessions of a lost node.
pub const LOST_SESSIONS_PER_BATCH: u64 = 1_000;
/// The delay between two batches of disconnect events, long enough for subscribers to read more
/// than one batch.
pub const LOST_SESSIONS_BATCH_DELAY: Duration = Duration::from_millis(20);

/// The maximum payload size of a device command or its reply. Every node holds both in memory until
/// the command is removed.
pub const COMMAND_PAYLOAD_BYTES: usize = 64 * 1024;
/// The default lifetime of a device command, long enough for a device that is off overnight.
pub const COMMAND_TTL: Duration = Duration::from_secs(24 * 3_600);
/// The minimum lifetime of a device command. Node clocks can differ by a second.
pub const MIN_COMMAND_TTL: Duration = Duration::from_secs(1);
/// The maximum lifetime of a device command. After a longer absence, a command is likely obsolete.
pub const MAX_COMMAND_TTL: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The default number of attempts of a device command, enough for a device to restart a few times.
pub const COMMAND_ATTEMPTS: u32 = 10;
/// The maximum number of attempts of a device command.
pub const MAX_COMMAND_ATTEMPTS: u32 = 100;
/// For how long at most a repeat of a device command relies on the agent's record of it: half of the day
/// for which agents keep one.
pub const COMMAND_REMEMBERED_FOR: Duration = Duration::from_secs(12 * 3_600);
/// The maximum number of waves of a rollout, which bounds the work for each of its commands.
pub const ROLLOUT_WAVES: usize = 32;
/// The default time for which a device must outlive its reply in a rollout. Longer than a typical reboot.
pub const ROLLOUT_WAVE_WAIT: Duration = Duration::from_secs(120);
/// How far in the past a new rollout's start time may be, to allow for clocks and slow scripts.
pub const ROLLOUT_START_LATE: Duration = Duration::from_secs(300);
/// How often the leader looks for rollouts to survey.
pub const ROLLOUT_TICK: Duration = Duration::from_millis(250);
/// The interval between the leader's surveys of a rollout, per device. A survey takes about 1% of it.
pub const ROLLOUT_SURVEY_EVERY: Duration = Duration::from_micros(50);
/// How long `GetRollout` waits for a change. Short enough not to delay a drain.
pub const ROLLOUT_CHANGE_WAIT: Duration = Duration::from_secs(5);
/// The maximum number of device command changes waiting to be proposed. When the queue is full,
/// updates wait and new commands are refused. One Raft entry holds a few thousand changes.
pub const COMMAND_CHANGES_QUEUED: usize = 4_096;
/// The delay before proposing the result of an attempt again if no leader accepted it.
pub const COMMAND_CHANGE_RETRY: Duration = Duration::from_millis(500);
/// How long a node waits for its replica to apply a device command change that the node proposed
/// and the cluster has committed. It is generous, because the node cannot proceed without the
/// change.
pub const COMMAND_CHANGE_APPLIED: Duration = Duration::from_secs(60);
/// The initial backoff after an attempt without a reply. It doubles up to [`MAX_COMMAND_RETRY`].
pub const COMMAND_RETRY: Duration = Duration::from_secs(1);
/// The maximum backoff between attempts of a device command.
pub const MAX_COMMAND_RETRY: Duration = Duration::from_secs(60);
/// How long an attempt keeps its slot while it waits for its device to be ready. That is enough for a
/// repeated TCP probe on a poor mobile link.
pub const COMMAND_GATE_WAIT: Duration = Duration::from_secs(5);
/// The interval of the full scan for devices with pending commands, a safety net for missed
/// wake-ups. A scan takes half a second of CPU time per million devices.
pub const COMMAND_SCAN: Duration = Duration::from_secs(60);
/// The number of devices scanned before yielding to other tasks, about a millisecond of work.
pub const COMMAND_SCAN_DEVICES: usize = 1_000;
/// The number of device commands that a new watch reads per batch. It is large because every batch
/// scans all commands.
pub const COMMANDS_READ: usize = 50_000;
/// The number of Raft entries with command changes retained for slow watchers. A watcher that falls
/// further behind receives all commands again. An entry can hold 2,000 changes of 300 bytes, so a
/// stalled watcher of a large group can pin 150 MB.
pub const RETAINED_COMMAND_CHANGES: usize = 256;
/// How long a stopping node waits for its last command results to commit, which takes a few
/// entries.
pub const COMMANDS_SETTLE: Duration = Duration::from_secs(2);

/// The chunk size of a streamed backup.
pub const BACKUP_PART_BYTES: usize = 256 * 1024;
/// The number of backup chunks read ahead of the transport.
pub const BACKUP_PARTS_AHEAD: usize = 4;
/// The retry delay suggested when a backup is refused because others are in progress.
pub const BACKUP_RETRY_AFTER: Duration = Duration::from_secs(5);

/// How long a read waits for `min_index` or for the leader's confirmation.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum margin by which a call ends before its gRPC deadline, so that the response arrives
/// in time at a caller on another continent, even after waiting in vain for the report of the device's node.
pub const DEADLINE_SLACK: Duration =
    rollcall_router::limits::STAGE_REPORT_TIMEOUT.saturating_add(Duration::from_millis(220));
/// The margin before a gRPC deadline is at most the caller's timeout divided by this value.
pub const DEADLINE_SLACK_SHARE: u32 = 8;

/// The burst size of rate limits, expressed as time at the sustained rate.
pub const RATE_BURST: Duration = Duration::from_secs(1);
/// The maximum number of entries per rate limit table, at about 100 bytes each. Further callers or
/// groups share one entry until others become idle.
pub const RATE_TABLE_ENTRIES: usize = 10_000;
/// The maximum debt of a rate limit, expressed as time at the sustained rate. Debt accumulates when
/// other nodes admit more calls than the limit allows, so this bounds how long such a burst can
/// block later calls.
pub const RATE_DEBT: Duration = Duration::from_secs(5);
/// The interval between usage reports to other nodes. Reports at this rate are cheap, and the delay
/// is too short for people to notice.
pub const USAGE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a usage report stays valid. It spans several intervals to tolerate lost reports.
pub const USAGE_EXPIRES: Duration = Duration::from_secs(1);
/// The maximum number of entries per usage report. An entry holds the usage of one counter of a
/// `limit` rule and takes up to 600 bytes. The remaining entries are sent in a later report.
pub const USAGES_REPORTED: usize = 2_000;
/// The retry delay suggested when too many calls are in flight. It is a guess, but most calls end
/// sooner.
pub const IN_FLIGHT_RETRY_AFTER: Duration = Duration::from_millis(100);

/// The minimum average upload rate of a request, which stops slow clients from holding memory
/// indefinitely. It is below the throughput of a poor mobile network.
pub const REQUEST_BYTES_PER_SECOND: u64 = 2 * 1024;
/// The same rate for Sekiro's binary protocol, whose packets are read before their authentication.
pub const SEKIRO_BYTES_PER_SECOND: u64 = 16 * 1024;

/// How often a node polls the registry for changed access rules. A poll is a single read from
/// memory, and changes should apply within a second.
pub const STORED_RULES_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a change of access waits for the other nodes to confirm it. The lease of a failed node
/// lapses in this time.
pub const ENFORCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time for which a rotated token's previous secret can remain valid.
pub const PREVIOUS_SECRET_LONGEST: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The interval of HTTP/2 pings on idle connections, which detect dead peers and refresh NAT state.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// The timeout for the response to an HTTP/2 ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long connections have to close after the node has drained.
pub const CLOSE_GRACE: Duration = Duration::from_secs(1);
/// How long a stopping node waits for callers that acknowledge no bytes. It covers a retransmission
/// on a congested mobile link.
pub const UNSENT_REPLIES_STALL: Duration = Duration::from_secs(8);
/// How often a stopping node checks the progress of those callers.
pub const UNSENT_REPLIES_POLL: Duration = Duration::from_millis(200);
/// The size of the frames that close a connection. A vanished caller never acknowledges them, and
/// does not delay the node's exit.
pub const CLOSING_FRAMES_BYTES: u64 = 512;

/// The maximum number of rules per policy. Every call to the group is matched against all of them.
pub const POLICY_RULES: usize = 64;
/// The maximum length of a rule's name.
pub const RULE_NAME_BYTES: usize = 64;
/// The maximum encoded size of a group policy. Every node holds all policies in memory.
pub const GROUP_POLICY_BYTES: usize = 16 * 1024;
/// The maximum number of attempts of a partial policy update that conflicts with concurrent ones.
pub const POLICY_CHANGE_ATTEMPTS: u32 = 5;
/// The number of policy changes from one request that are proposed concurrently.
pub const CONCURRENT_POLICY_CHANGES: usize = 32;
/// The maximum number of rules with a dedicated metric series. The rest are counted as `_other`.
pub const RULES_SHOWN: usize = 1_000;
/// The load, in percent, at which low-priority calls are shed. It is below the load at which
/// reconnecting devices are refused, and well below the load at which other calls are refused.
pub const LOW_PRIORITY_PRESSURE: u32 = 70;
/// The retry delay suggested for a shed call. Load drops within a second or two of shedding.
pub const LOW_PRIORITY_RETRY_AFTER: Duration = Duration::from_secs(2);
/// The number of probes that must succeed to close a half-open circuit breaker. A single probe
/// could succeed by chance.
pub const BREAKER_PROBES: u32 = 3;

/// The maximum number of calls in flight per node that `copy` policy rules have created. Beyond it,
/// calls are not copied.
pub const COPIES_IN_FLIGHT: usize = 256;
/// The maximum payload size of a copied call, which bounds all copies in flight to 16 MiB.
pub const COPY_BYTES: usize = 64 * 1024;
/// The maximum number of calls sampled by policy rules that a node stores per namespace. New
/// samples evict the oldest.
pub const SAMPLES: usize = 1_000;
/// The maximum total size of the samples on a node.
pub const SAMPLES_BYTES: usize = 8 * 1024 * 1024;
/// The maximum size of a call or reply payload that is stored in a sample.
pub const SAMPLE_PAYLOAD_BYTES: usize = 16 * 1024;

/// The maximum number of groups with dedicated call metrics, at four series each. The rest are
/// counted as `_other`.
pub const GROUPS_SHOWN: usize = 200;
/// The number of groups without devices that get dedicated call metrics, in addition to
/// [`GROUPS_SHOWN`]. This is enough to reveal mistyped group names.
pub const EMPTY_GROUPS_SHOWN: usize = 20;
/// The capacity of the log queue, in lines. Further lines are dropped and counted.
pub const LOG_LINES: usize = 16_384;
/// Histogram buckets for durations in seconds, from a call with no network delay to the longest
/// typical call.
pub const SECONDS_BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0];
/// Histogram buckets for counts, from a single change to a full batch.
pub const COUNT_BUCKETS: &[f64] = &[1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0, 2000.0];
/// The update interval of the process and disk gauges, matching a typical scrape interval.
pub const PROCESS_SHOWN: Duration = Duration::from_secs(5);
/// How often histograms are compacted. They would otherwise grow without bound.
pub const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// How often certificate and access rule files are polled. Renewals happen long before expiry.
pub const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum size of the access rules or a key set. A rule takes about 200 bytes, a key about
/// 400.
pub const ACCESS_FILE_BYTES: u64 = 1024 * 1024;
/// The tolerated clock difference between this node and a token's issuer.
pub const CLOCK_SKEW: Duration = Duration::from_secs(30);
/// The length at which a display name or a quoted claim is cut. Any email address fits.
pub const DISPLAY_NAME_CHARS: usize = 256;

/// The length from which a run of base64 characters in the access rules may be a secret, and is
/// left out of messages. It holds 144 bits, and is longer than most names.
pub const SECRET_RUN_CHARS: usize = 24;

/// The number of mistakes in rules that one error or one `doctor` report lists. An error must fit
/// in a gRPC trailer.
pub const RULE_PROBLEMS_SHOWN: usize = 10;
/// The capacity of the identity cache, at about 2 KiB per entry. A miss costs a signature check.
pub const IDENTITY_CACHE_ENTRIES: usize = 20_000;
/// How often a stream compares its credential's expiry with the wall clock. This bounds how long it
/// can outlive the credential if the clock jumps.
pub const CREDENTIAL_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The period over which streams verify their credentials again after a rule change. It spreads out
/// the signature checks for many devices.
pub const REVIEW_SPREAD: Duration = Duration::from_secs(5);
/// How long before its token expires a device is asked to renew it, which allows a few attempts on
/// a poor network.
pub const REAUTH_BEFORE: Duration = Duration::from_secs(60);
/// The maximum length of a token that a device sends for renewal. Longer ones are ignored.
pub const TOKEN_BYTES: usize = 16 * 1024;
/// How long a device may stay connected after being notified that its credential is no longer
/// valid. This is long enough for it to reconnect and attach again.
pub const CREDENTIAL_END_GRACE: Duration = Duration::from_secs(1);
/// The minimum interval between two requests for a new token.
pub const REAUTH_AGAIN: Duration = Duration::from_secs(5);
/// The maximum lifetime of a token signed with a device key. The agent's tokens last ten minutes,
/// and device clocks may run ahead.
pub const PROOF_LONGEST: Duration = Duration::from_secs(3_600);
/// The default lifetime of an enrolment token.
pub const ENROLMENT_TOKEN_TTL: Duration = Duration::from_secs(24 * 3_600);
/// The maximum lifetime of an enrolment token, which allows for a system image that contains it.
pub const MAX_ENROLMENT_TOKEN_TTL: Duration = Duration::from_secs(365 * 24 * 3_600);
/// The minimum lifetime of an enrolment token. A shorter one would expire before it could be used.
pub const MIN_ENROLMENT_TOKEN_TTL: Duration = Duration::from_secs(1);
/// How long a node waits for an unknown enrolment token to appear, as its replica may lag.
pub const ENROLMENT_TOKEN_WAIT: Duration = Duration::from_secs(1);
/// The polling interval while a node waits for an unknown enrolment token.
pub const ENROLMENT_TOKEN_POLL: Duration = Duration::from_millis(50);
/// The maximum number of attach refusals queued on a device connection. Beyond it, the connection
/// is closed.
pub const DEVICE_REFUSALS_QUEUED: usize = 64;
/// How often remote key sets are refreshed. Issuers publish new keys well before using them.
pub const KEYS_INTERVAL: Duration = Duration::from_secs(300);
/// The maximum backoff after a failed key fetch.
pub const MAX_KEYS_RETRY: Duration = Duration::from_secs(10);
/// The initial backoff after a failed key fetch. It is short because outages are often brief, and
/// doubles up to [`MAX_KEYS_RETRY`].
pub const MIN_KEYS_RETRY: Duration = Duration::from_secs(1);
/// The minimum interval between a successful key fetch and the next fetch, regardless of how many
/// tokens are signed with unknown keys.
pub const MIN_KEYS_INTERVAL: Duration = Duration::from_secs(10);
/// How long after its last fetch a key set on disk is used. This outlasts an issuer's outage, but a
/// node that was stopped for months does not trust keys that have been withdrawn since.
pub const SAVED_KEYS_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// The timeout of a key fetch.
pub const KEYS_FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request with an unknown signing key waits for the next fetch to start. It must stay
/// below the agents' attach timeout of five seconds, so that they receive the refusal.
pub const KEYS_WAIT: Duration = Duration::from_secs(3);
/// The maximum number of requests waiting for a key fetch, at a few KiB each. Further requests
/// with an unknown key get a retryable error.
pub const KEYS_WAITERS: usize = 1_000;

/// The maximum number of trusted proxy ranges per listener. Each new connection is checked against
/// all of them.
pub const MAX_NETWORKS: usize = 64;
/// The maximum size of a JSON or HTTP request other than a call. The largest one carries up to 64
/// KiB of access rules, in which JSON escaping doubles each newline.
pub const JSON_REQUEST_BYTES: usize = 256 * 1024;
/// The maximum size of a message that is converted to or from JSON on a runtime thread. Larger ones
/// take milliseconds and would delay other requests.
pub const JSON_INLINE_BYTES: usize = 64 * 1024;
/// The maximum size, including headers, of an HTTP/1.1 call on the fast path that bypasses hyper.
/// Each connection has a buffer of this size, the same as hyper's.
pub const SMALL_CALL_BYTES: usize = 8 * 1024;
/// How long the fast path waits for the rest of a call before handing the connection to hyper,
/// where the usual request timeouts apply.
pub const SMALL_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of pipelined HTTP/1.1 calls that start before the earlier calls have
/// completed, about as many as fit in one or two packets. Further calls wait.
pub const PIPELINED_AHEAD: usize = 32;
/// The maximum number of query parameters of an HTTP call: one per field, plus [`LABELS`].
pub const CALL_PARAMETERS: usize = 8 + LABELS;
/// How long a browser may cache a CORS preflight response. This is Chromium's maximum.
pub const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(7_200);
/// The maximum number of patterns in `allowed_origins`. Each browser request is checked against all
/// of them.
pub const MAX_ORIGINS: usize = 64;
/// The open file limit below which a node warns at startup. Each device connection needs a file
/// descriptor.
pub const MIN_OPEN_FILES: u64 = 65_536;
/// The number of file descriptors reserved for the node's own use, capped at a quarter of the open
/// file limit. Half of the reserve covers nine peers with 14 connections each, plus probes and
/// scrapers. The Raft log and snapshots need less than the other half.
pub const OPEN_FILES_RESERVED: u64 = 512;

/// The write size of the disk benchmark: one page, like a small Raft log entry.
pub const FSYNC_BYTES: usize = 4096;
/// The number of writes in the disk benchmark, which reports their median.
pub const FSYNC_TRIES: usize = 5;
/// The duration above which an fsync is reported as slow. etcd recommends 10 ms at the 99th
/// percentile.
pub const FSYNC_SLOW: Duration = Duration::from_millis(20);
/// The timeout of a diagnostic DNS lookup.
pub const NAME_TIMEOUT: Duration = Duration::from_secs(2);
/// The duration above which a DNS lookup is reported as slow, since such a delay could make a node
/// miss an election.
pub const NAME_SLOW: Duration = Duration::from_millis(250);
/// The clock difference between nodes above which a warning is reported. Device records expire by
/// the wall clock, by default a day after the device disconnects.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2);

/// The worker threads of the consensus runtime. With two, heartbeats do not wait while entries are applied.
pub const CONSENSUS_THREADS: usize = 2;
/// The initial size of the table of file descriptors. Each takes eight bytes of kernel memory.
pub const OPEN_FILES_PREALLOCATED: u64 = 128 * 1024;
/// The TCP accept backlog, sized to absorb a reconnect storm.
pub const LISTEN_BACKLOG: u32 = 4_096;
/// How long a closing listener waits for the first request of a newly opened connection.
pub const LAST_OPENED: Duration = Duration::from_millis(250);
/// The delay between a connection's GOAWAY and the end of its long-lived streams, which ensures
/// that the client reopens them on another connection.
pub const RETIRED_AFTER: Duration = Duration::from_millis(500);
/// How long the opening call of a streamed reply continues after its HTTP or gRPC caller has left. It
/// covers the start of a typical handler and the way back from its device's node.
pub const STREAM_OPENING_GRACE: Duration = Duration::from_millis(250);
/// How long a failed HTTP stream waits for its caller to accept the earlier bytes. Aborting discards
/// unsent data, and the last bytes often explain the failure.
pub const STREAM_FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
/// The further delay before the abort, for bytes that the connection has copied into its own buffer.
pub const STREAM_ABORT_DELAY: Duration = Duration::from_millis(200);
/// The last part of `drain_grace`, in which the node closes the streams that it still reads. Their
/// handlers would otherwise occupy the devices until the streams expire.
pub const STREAM_CLOSE_RESERVE: Duration = Duration::from_secs(2);
/// The number of streams whose callers a node records for `ListStreams`, at about 500 bytes each.
pub const RECORDED_STREAMS: usize = 65_536;
/// The number of streams of one device that a node reports: twice the largest tunnel capacity.
pub const LISTED_STREAMS: usize = 2_048;
/// How long `ListStreams` and `EndStream` wait for the device, which allows for a congested link.
pub const STREAM_ADMIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The concurrent requests with which they ask it: half of what a device of capacity 1 accepts.
pub const STREAM_ADMIN_REQUESTS: usize = 16;
/// How long before its client certificate expires a caller's connection is asked to close. Calls of
/// up to the default `max_timeout` can then finish.
pub const CERTIFICATE_MARGIN: Duration = Duration::from_secs(300);
/// The shortest life of a connection whose certificate is about to expire, which bounds the reconnects.
pub const MIN_CERTIFICATE_AGE: Duration = Duration::from_secs(1);
/// The maximum timeout of a call.
pub const CALL_LONGEST: Duration = Duration::from_secs(24 * 3_600);
/// How long a stopping node waits for accepted calls, unless `max_timeout` is set. The stop timeouts of the
/// systemd unit and the Helm chart depend on it.
pub const DRAIN_OVERTIME: Duration = Duration::from_secs(300);
/// How long a connection may stay open beyond its maximum age. It exceeds the longest call or
/// broadcast.
pub const RETIRED_GRACE: Duration = Duration::from_secs(25 * 3_600);
/// The minimum `connection_bytes`.
pub const MIN_CONNECTION_BYTES: usize = 64 * 1024;
/// The maximum `connection_bytes`, more than any machine's memory.
pub const MAX_CONNECTION_BYTES: usize = 1024 * 1024 * 1024 * 1024;
/// The minimum of `client_memory = auto`, in which two calls of the default `max_payload` fit.
pub const MIN_CLIENT_MEMORY_BYTES: usize = 64 * 1024 * 1024;
/// The memory that a request other than a call is assumed to use until its response ends, mostly for the
/// channel and the buffers of a stream.
pub const REQUEST_STATE_BYTES: u64 = 32 * 1024;
/// An event buffer is charged to the node's memory budget in steps of this size, so that one that keeps up
/// touches no shared counter.
pub const EVENT_CHARGE_STEP_BYTES: usize = 16 * 1024;
/// The range of `connection_streams = auto`.
pub const AUTO_STREAMS: RangeInclusive<usize> = 1_000..=10_000;
/// The part of `client_memory` for each of those streams. A request takes about 4 KiB before the node can
/// refuse it, so the requests of 32 full connections fit.
pub const BYTES_PER_AUTO_STREAM: usize = 128 * 1024;
/// The largest number of calls of `max_payload` that `connection_bytes = auto` allows.
pub const CALLS_HELD: usize = 16;
/// The maximum number of concurrent HTTP/2 streams per connection to the HTTP listener. Scrapers
/// and probes send their requests one at a time.
pub const PAGE_STREAMS: u32 = 16;
/// The number of frames from a device connection that are processed in one batch. It is small
/// enough for the frames and their responses to stay in the L1 cache.
pub const DEVICE_FRAMES: usize = 32;
/// The read buffer size of a WebSocket at `/v1/attach`. Idle connections keep their buffer, and tungstenite
/// zeroes it before each read.
pub const DEVICE_SOCKET_READ_BYTES: usize = 1024;
/// The read buffer size of other WebSockets.
pub const WEBSOCKET_READ_BYTES: usize = 4 * 1024;
/// The size of a WebSocket's temporary read buffer, which exists only while data keeps arriving.
pub const WEBSOCKET_READ_AHEAD_BYTES: usize = 128 * 1024;
/// The size of the fragments in which a larger message is sent to a caller's WebSocket. It bounds
/// the write buffer, and leaves the typical reply of half a megabyte whole.
pub const WEBSOCKET_FRAGMENT_BYTES: usize = 1024 * 1024;
/// The number of messages queued between a caller's WebSocket and its `InvokeStream`.
pub const WEBSOCKET_CALL_MESSAGES: usize = 2;
/// The maximum size of the WebSocket frames that are coalesced into one write.
pub const WEBSOCKET_WRITE_BYTES: usize = 16 * 1024;
/// The maximum size of an MQTT packet, not counting the payload of a PUBLISH. It bounds the memory
/// of an unauthenticated connection, and leaves room for a large JWT in CONNECT.
pub const MQTT_HEAD_BYTES: usize = 16 * 1024;
/// The maximum number of subscriptions of an MQTT device. Each call is matched against all of them.
pub const MQTT_SUBSCRIPTIONS: usize = 32;
/// The maximum length of a topic filter, which is enough for `call/+/` and any action.
pub const MQTT_FILTER_BYTES: usize = 256;
/// How long after CONNACK calls wait for a matching subscription: a few round trips on a poor
/// mobile network.
pub const MQTT_SUBSCRIBE_WAIT: Duration = Duration::from_secs(5);
/// How long a cancelled call occupies an MQTT device that does not reply. MQTT cannot cancel a call, so
/// the handler may be about to finish, but the firmware may also have ignored the call.
pub const MQTT_CANCELLED_CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after its first timeout an idempotent call is not published again on the same MQTT
/// connection, because its handler is probably still running.
pub const MQTT_REPEAT_AFTER: Duration = Duration::from_secs(30);
/// How long a device command from an earlier MQTT connection waits for a resent reply, in addition to
/// the network's delay. It is short because a battery-powered device soon sleeps again.
pub const MQTT_RESEND_WAIT: Duration = Duration::from_millis(250);
/// The limit of that wait including the network's delay, enough for a poor mobile link.
pub const MQTT_MAX_RESEND_WAIT: Duration = Duration::from_secs(2);
/// How long a client's stored messages can keep restarting that wait: a few thousand on a poor link. A
/// client that never stops publishing must still receive its command.
pub const MQTT_RESENDS_LIMIT: Duration = Duration::from_secs(120);
/// On how many connections to one node that wait applies to a command. A device that needs more is probably
/// asleep again before it ends.
pub const MQTT_RESEND_WAITS: u32 = 3;
/// For how long after a sign of life an MQTT device receives a device command without a TCP probe. It covers
/// the commit between two commands.
pub const MQTT_AWAKE_FOR: Duration = Duration::from_millis(250);
/// For how long after a packet or its attach an MQTT device is assumed to be still listening, if its TCP
/// stack responds. It covers a slow commit.
pub const MQTT_LISTENS_FOR: Duration = Duration::from_secs(1);
/// How many of a device's latest unanswered commands accept a resent reply on a new MQTT connection.
/// Commands run one at a time, and each costs a hash of its payload per connection.
pub const MQTT_RESENT_REPLIES: usize = 8;
/// The memory for an MQTT device's events that wait for the rate limit, at which reading pauses. Below
/// it, which is about a thousand small events, replies and pings overtake them.
pub const MQTT_BACKLOG_BYTES: usize = 256 * 1024;
/// How many delayed events of an MQTT device are recognized if they are retransmitted: those of 80 s at
/// the rate limit, in 64 KiB.
pub const MQTT_DELAYED_EVENTS: usize = 8_192;
/// How long they are remembered after the last one, which exceeds the round trip of a congested link.
pub const MQTT_DELAYED_EVENT_RETENTION: Duration = Duration::from_secs(30);
/// The size limit of a message on the WebSocket for HTTP requests. It fits a head with the largest metadata.
pub const REQUEST_SOCKET_MESSAGE_BYTES: usize = 256 * 1024;
/// How long that WebSocket may be idle. Clients close theirs much earlier, so no request races with the end.
pub const REQUEST_SOCKET_IDLE: Duration = Duration::from_secs(20);
/// How many QoS 2 events a node remembers at least while they await their PUBREL, in about 2 MiB.
pub const MQTT_RECEIPTS: usize = 28_000;
/// How long they are remembered at least, which covers the reconnect backoff of common clients.
pub const MQTT_RECEIPT_RETENTION: Duration = Duration::from_secs(600);
/// The part of a device's burst of events that acknowledged MQTT events leave unused. It covers the
/// will, and the delay until the router applies its own limit.
pub const MQTT_EVENT_RESERVE: Duration = Duration::from_secs(1);
/// How long a replaced MQTT client has to react, and thereby prove that it is a clone: several round
/// trips on a poor mobile link.
pub const MQTT_TAKEOVER_WAIT: Duration = Duration::from_secs(3);
/// The longest wait for the next packet of a replaced MQTT client that has not reacted. The default
/// keep-alive intervals of common libraries are at most two minutes.
pub const MQTT_CLONE_WATCH: Duration = Duration::from_secs(180);
/// The maximum number of replaced connections that stay open for that wait. Each uses a file descriptor.
pub const MQTT_CLONE_WATCHES: usize = 1_024;
/// The age above which a replaced connection is not watched, because clones replace each other sooner.
pub const MQTT_CLONE_AGE: Duration = Duration::from_secs(600);
/// How long a replaced MQTT 5 client gets to close the connection itself after DISCONNECT.
pub const MQTT_DISCONNECT_WAIT: Duration = Duration::from_millis(500);
/// How many idempotent calls an MQTT connection remembers.
pub const MQTT_RECENT_RESULTS: usize = 32;
/// The total size of their retained results, enough for the largest result of a device command.
pub const MQTT_RECENT_RESULT_BYTES: usize = 96 * 1024;
/// How long an idle MQTT client may stay silent once the node needs proof that it is alive. It is
/// then disconnected, so that it provides the proof by reconnecting. Longer than the router's own
/// liveness checks.
pub const MQTT_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time by which an MQTT client may exceed its keep-alive interval. Client libraries
/// check their timers about once a second.
pub const MQTT_KEEP_ALIVE_SLACK: Duration = Duration::from_secs(2);
/// How long an attach that the node's rate limit refuses is retried before CONNACK reports it.
/// Clients wait at least ten seconds for CONNACK, part of which they may have spent in the accept
/// queue.
pub const MQTT_ATTACH_RETRIES: Duration = Duration::from_secs(5);
/// How long calls wait for an MQTT device that the node has disconnected in order to move it. Client
/// libraries wait up to ten seconds before they reconnect, and a poor network adds several more.
pub const MQTT_RECONNECT_WAIT: Duration = Duration::from_secs(15);
/// The delay before a refusal that a retry cannot fix. It paces firmware that reconnects in a loop.
pub const MQTT_REFUSAL_DELAY: Duration = Duration::from_millis(500);
/// How long an MQTT client may take to read the last packets of its connection.
pub const MQTT_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of one read from an MQTT connection, and of the calls that are coalesced into one write.
/// Reading pauses while a client leaves this many bytes of acknowledgements unread.
pub const MQTT_BATCH_BYTES: usize = 16 * 1024;
/// The maximum number of calls that an MQTT device can be making. It bounds the replies that wait for a
/// client that does not read.
pub const MQTT_REQUESTS: u8 = 16;
/// The rate limit for each kind of log line about MQTT clients, which often reconnect in a loop.
pub const MQTT_LOG_LINES_PER_SECOND: u32 = 10;
/// The maximum buffered size of a Sekiro device's multi-part reply, equal to the limit for a
/// single-part reply.
pub const SEKIRO_PARTS_BYTES: usize = 16 * 1024 * 1024;
/// The number of abandoned calls whose sequence numbers are remembered per Sekiro device. Few are
/// needed, because a number is looked up right after its call times out.
pub const SEKIRO_GIVEN_UP_CALLS: usize = 64;
/// The capacity, in frames, of the channel between a Sekiro device and the router, which consumes
/// them immediately.
pub const SEKIRO_FRAMES: usize = 64;
/// The heartbeat interval for callers of Sekiro's binary protocol, which disconnect after a minute
/// of silence.
pub const SEKIRO_HEARTBEAT: Duration = Duration::from_secs(20);
/// The maximum number of calls in flight on one connection of a Sekiro binary-protocol caller.
/// Further calls wait.
pub const SEKIRO_CALLS: usize = 1_024;
/// The maximum number of groups or clients in a Sekiro listing, which has no pagination.
pub const SEKIRO_LISTED: usize = 10_000;
/// The minimum size of a Sekiro response to compress. Smaller ones fit in a few packets anyway.
pub const SEKIRO_GZIP_BYTES: usize = 4 * 1024;
/// The maximum number of concurrent HTTP/2 streams on a device connection. A device uses one, but a
/// new stream can overlap with one that is closing. It makes its own calls on a second connection, so this
/// also limits them.
pub const DEVICE_STREAMS: u32 = 4;
/// The minimum `max_headers`, which is the smallest buffer that HTTP/1.1 supports.
pub const MIN_HEADERS_BYTES: usize = 8 * 1024;
/// The maximum `max_headers`. Any connection can make the node buffer this much.
pub const MAX_HEADERS_BYTES: usize = 1024 * 1024;
// The fast path does not check `max_headers`, so its requests must fit the smallest allowed value.
const _: () = assert!(SMALL_CALL_BYTES <= MIN_HEADERS_BYTES);
/// The idle timeout of an HTTP/1.1 connection. It exceeds the ten minutes for which load balancers
/// keep idle connections, so that they never send a request on one that the node has just closed.
pub const HTTP1_IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// How long an idle HTTP/1.1 connection of a stopping node waits for one more request, whose response
/// can announce the close.
pub const HTTP1_ENDING: Duration = Duration::from_secs(1);
/// How long a draining node keeps idle HTTP/1.1 connections after it has delivered its streams and replies.
/// Node.js and httpx stop using a connection that has been idle for 5 s, so they never race with the close.
pub const HTTP1_HANDOVER: Duration = Duration::from_secs(6);
/// The number of streams that a client may reset before the node has processed them. Beyond it, the
/// connection is closed to mitigate rapid reset attacks (CVE-2023-44487). The limit is generous
/// because callers legitimately reset calls that time out while a busy node stalls.
pub const PENDING_RESETS: usize = 200;
/// The number of streams that the node may reset for client errors. Beyond it, the connection is
/// closed to stop clients from provoking resets (CVE-2025-8671).
pub const LOCAL_RESETS: usize = 1_024;
/// The maximum HTTP/2 frame size for callers and browsers, the lowest that RFC 9113 allows. Larger
/// frames would be buffered before validation and would delay the connection's other streams.
pub const FRAME_BYTES: u32 = 16 * 1024;
/// The maximum HTTP/2 frame size for devices: one payload chunk. A device connection has a single
/// stream, and each extra frame costs the agent a write and the node a read.
pub const DEVICE_FRAME_BYTES: u32 = rollcall_router::limits::CHUNK_BYTES as u32;
/// The size of the buffer that coalesces an HTTP/2 connection's writes until its task yields,
/// matching the largest segment that the kernel accepts. A write that does not fit is sent
/// immediately, without copying.
pub const BATCHED_WRITE_BYTES: usize = 64 * 1024;
/// How many times a connection and its streams are polled before yielding to other tasks: once for
/// requests, once for responses, and once for anything that arrived in between.
pub const TURN_ROUNDS: usize = 3;
/// The HTTP/2 flow-control window per stream, enough for a 1 MiB payload in one round trip.
pub const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// The HTTP/2 flow-control window per connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// The maximum number of unapplied log entries that a node may have and still be ready.
pub const MAX_APPLY_LAG: u64 = 10_000;
/// How long a disk write may be pending before the node is reported as not ready. The value equals
/// the lease duration, and exceeds the latency of any disk that is merely slow.
pub const MAX_WRITE_TIME: Duration = Duration::from_secs(3);
/// How often the traffic of callers and devices is reported to the failure detector: twice per probe.
pub const TRANSFERS_INTERVAL: Duration = Duration::from_millis(250);
/// How often readiness is evaluated.
pub const READINESS_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of a status request to a peer.
pub const PEER_QUESTION: Duration = Duration::from_millis(500);
/// Round trips that are added to the timeout of a request to a peer: three to connect with TLS, and
/// one for the request.
pub const PEER_REQUEST_ROUND_TRIPS: u32 = 4;
/// The longest supported round trip between two voters.
pub const MAX_VOTER_ROUND_TRIP: Duration = Duration::from_millis(150);
/// The longest supported round trip between a learner and a voter.
pub const MAX_LEARNER_ROUND_TRIP: Duration = Duration::from_millis(300);
/// How long `ExamineNode` waits for connections to peers that are up. They may have just started.
pub const EXAMINE_PEERS_WAIT: Duration = Duration::from_millis(1_500);
/// The disk measurement starts no further fsync after this long.
pub const EXAMINE_DISK_BUDGET: Duration = Duration::from_secs(1);
/// How long `ExamineNode` waits for the disk measurement, so that it can report a hung disk.
pub const EXAMINE_DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a node that is waiting to stop polls the other voters.
pub const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of log entries by which other voters may lag when a voter stops. Under load,
/// some entries are always in flight.
pub const MAX_QUORUM_CHECK_LAG: u64 = 100;
/// How long a stopping voter waits for another voter to return while all voters are down or
/// stopping. A deleted pod restarts within seconds, so if none returns, the whole cluster is being
/// stopped.
pub const CLUSTER_STOPS_AFTER: Duration = Duration::from_secs(15);
/// A node that `rollcall prestop` has cleared for shutdown stops itself after this time if it has
/// received no signal.
pub const STOP_EXPECTED_WITHIN: Duration = Duration::from_secs(120);
/// The maximum number of concurrent `rollcall prestop` connections. Further ones wait.
pub const PRESTOP_CLIENTS: usize = 16;
/// How long a stopping node tries to leave the cluster. The Helm chart's termination grace period
/// leaves 15 s after the drain.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a drain reports its progress.
pub const DRAIN_SHOWN: Duration = Duration::from_millis(250);

/// Certificates that expire within this time are reported, which leaves ample time to renew them.
pub const EXPIRES_SOON: Duration = Duration::from_secs(14 * 86_400);

/// How often a node with `rebalance = auto` checks its share of the devices. It rebalances only if
/// the set of nodes is unchanged since the previous check. The interval is long enough for a failed
/// node's devices to reconnect.
pub const BALANCE_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The capacity of the span export queue, a few megabytes. Further spans are dropped.
pub const TRACE_QUEUE: usize = 8_192;
/// The maximum number of spans per export request, well below the common 4 MiB collector limit.
pub const TRACE_BATCH: usize = 512;
/// The timeout of an export request, and how long a stopping node waits for the final export.
pub const TRACE_EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long spans accumulate between exports.
pub const TRACE_EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long call statistics are retained.
pub const CALL_HISTORY: Duration = Duration::from_secs(3_600);
/// Each of the eight parts of the memory for one minute's call statistics, enough for about 300
/// rows. An hour of full tables takes about 35 MB, or up to twice that with spare capacity.
pub const CALL_TABLE_BUDGET_BYTES: usize = 64 * 1024;
/// The number of scans of the call statistics or the sessions that a node runs concurrently for
/// `DiagnosisService` and other nodes. Further requests wait, so that readers cannot occupy more cores.
pub const DIAGNOSIS_SCANS: usize = 1;
/// The number of combinations of group and reason whose most recent failures are retained.
pub const FAILURE_KINDS: usize = 256;
/// The number of failures retained for each combination of group and reason.
pub const FAILURES_OF_A_KIND: usize = 10;
/// The lines per second in the access log file for calls that admission control denies, so that a
/// client without credentials cannot fill the log's queue.
pub const DENIED_CALL_LINES: u32 = 100;
/// The number of combinations of cause and sender whose refusals are counted separately per minute.
pub const REFUSED_SENDERS: usize = 256;
/// How long failed calls and refused credentials are reported as a problem.
pub const PROBLEM_WINDOW: Duration = Duration::from_secs(300);
/// How long a device that lost its connection is reported as a problem. A fleet usually has devices
/// that are switched off, and those should not be reported forever.
pub const LOST_DEVICE_WINDOW: Duration = Duration::from_secs(900);
/// Free disk space below this percentage is a problem. A node needs headroom, because its Raft log keeps
/// growing until the next snapshot.
pub const MIN_DISK_FREE_PERCENT: u64 = 10;
/// How long a node waits for another node's self-checks. This exceeds the time that they can take.
pub const EXAMINE_TIMEOUT: Duration = Duration::from_secs(8);
/// The number of groups whose devices have their own time series. Devices choose their groups.
pub const FLEET_GROUPS: usize = 1_000;
/// The number of combinations of a group and a site that have their own time series.
pub const FLEET_SITES: usize = 1_000;
/// The delay between two counts of the missing devices, per record. Counting a record takes about a
/// hundredth of this.
pub const MISSING_SCAN_DELAY: Duration = Duration::from_micros(20);
/// The maximum number of label columns in an exported CSV file. Devices choose their label keys, and
/// each key adds a cell to every row.
pub const LABEL_COLUMNS: usize = 256;
/// The maximum number of columns in an imported file, which is also the limit of common spreadsheets.
pub const IMPORT_COLUMNS: usize = 16_384;
/// The maximum number of devices in a file that a node exports or checks, because it holds them all in
/// memory. The CLI handles larger files itself.
pub const DEVICE_FILE_ROWS: usize = 25_000;
/// The maximum size of a file that a node checks. In Base64, it still fits in a request of 4 MiB.
pub const DEVICE_FILE_BYTES: usize = 3_000_000;
/// The maximum size of the records that a node exports in one response.
pub const EXPORT_BYTES: usize = 16 * 1024 * 1024;
/// How often the certificate of an open peer connection is checked. This limits how long a removed
/// node can use the streams that it had opened.
pub const PEER_RECHECK: Duration = Duration::from_secs(5);
/// How long an invitation of `rollcall setup` is valid. It is normally used within seconds.
pub const INVITATION_LIFETIME: Duration = Duration::from_secs(3_600);
/// The maximum number of unused invitations per node. A further one cancels the oldest.
pub const OPEN_INVITATIONS: usize = 64;
/// How long a node waits for another node to scan its devices or its call statistics.
pub const PEER_SCAN_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(PAGE_DEFAULT <= MAX_PAGE_SIZE);
// The documentation promises that streams end within 20 s of their credential's expiry or of a rule
// change, and hence within 50 s of a token's `exp`.
const _: () = {
    let after_expiry = CREDENTIAL_CHECK_INTERVAL.as_secs() + CREDENTIAL_END_GRACE.as_secs();
    let after_a_change =
        CERTIFICATES_INTERVAL.as_secs() + REVIEW_SPREAD.as_secs() + CREDENTIAL_END_GRACE.as_secs();
    assert!(after_expiry <= 20 && after_a_change <= 20 && CLOCK_SKEW.as_secs() <= 30);
};
const _: () = assert!(MIN_PAYLOAD_BYTES < MAX_PAYLOAD_BYTES);
// A call of the maximum size must fit in a link's queue. Otherwise the link would refuse it
// whenever any other call is queued.
const _: () = assert!((MAX_PAYLOAD_BYTES as u64) < rollcall_router::limits::LINK_QUEUE_BYTES);
