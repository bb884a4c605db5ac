//! The metrics of the server.
//!
//! The gRPC metrics use the names and labels of go-grpc-middleware, and the process metrics those
//! of the Prometheus client libraries, so that existing dashboards work.

use std::time::Duration;

use metrics::{counter, gauge};
use rollcall_transport::{declare_metrics, metric_catalog::Metric};

declare_metrics! {
    /// Always 1; the labels identify the node and its version
    Gauge BUILD_INFO = "rollcall_build_info", version, node;
    /// 1 while the node is ready
    Gauge READY = "rollcall_ready";
    /// 1 while the node serves calls although no node has a leader
    Gauge DEGRADED = "rollcall_degraded";
    /// The longest timeout that a call may have (the setting max_timeout)
    Gauge MAX_TIMEOUT = "rollcall_max_timeout_seconds";
    /// Log lines dropped because stderr was too slow
    Counter LOG_LINES_DROPPED = "rollcall_log_lines_dropped_total";
    /// Lines missing from access_log_file because writing was too slow or failed
    Counter ACCESS_LOG_LINES_DROPPED = "rollcall_access_log_lines_dropped_total";
    /// Spans dropped because the collector was slow or unreachable
    Counter TRACES_DROPPED = "rollcall_traces_dropped_total";

    /// RPCs started on the server
    Counter GRPC_STARTED = "grpc_server_started_total", grpc_type, grpc_service, grpc_method;
    /// RPCs completed on the server, with any status code
    Counter GRPC_HANDLED = "grpc_server_handled_total", grpc_type, grpc_service, grpc_method, grpc_code;
    /// RPC messages received by the server
    Counter GRPC_RECEIVED = "grpc_server_msg_received_total", grpc_type, grpc_service, grpc_method;
    /// RPC messages sent by the server
    Counter GRPC_SENT = "grpc_server_msg_sent_total", grpc_type, grpc_service, grpc_method;
    /// Duration of RPCs on the server, including streams
    Histogram GRPC_SECONDS = "grpc_server_handling_seconds", grpc_type, grpc_service, grpc_method;
    /// HTTP calls, by response status
    Counter HTTP_CALLS = "rollcall_http_calls_total", status in HTTP_STATUSES;
    /// Routed calls that entered the cluster through this node, by group and by the party at fault
    Counter GROUP_CALLS = "rollcall_group_calls_total", device_namespace, group, fault;
    /// Duration of routed calls that entered the cluster through this node, by group
    Histogram GROUP_CALL_SECONDS = "rollcall_group_call_seconds", device_namespace, group;
    /// Payload bytes of routed calls (request) and of their replies as the devices sent them (reply)
    Counter GROUP_PAYLOAD_BYTES = "rollcall_group_payload_bytes_total", device_namespace, group, direction;
    /// Reads, writes and other requests of streams and tunnels that entered the cluster through this
    /// node. Callers repeat failed ones
    Counter STREAM_REQUESTS = "rollcall_stream_requests_total", result in ["ok", "failed"];
    /// Payload bytes of those requests and their replies
    Counter STREAM_BYTES = "rollcall_stream_bytes_total", direction in ["from_device", "to_device"];
    /// Calls and other requests refused by a caller or group limit, by setting
    Counter RATE_LIMITED = "rollcall_calls_rate_limited_total",
        limit in ["caller_rate", "caller_in_flight", "group_rate"];
    /// Calls that a group policy rule refused, steered or replied to
    Counter POLICY_RULES = "rollcall_policy_rule_actions_total", device_namespace, group, rule, kind;
    /// Requests aborted because their messages arrived too slowly
    Counter REQUESTS_TOO_SLOW = "rollcall_requests_too_slow_total";
    /// Partial requests, calls and replies dropped because their connection exceeded
    /// connection_bytes
    Counter TOO_HEAVY = "rollcall_connection_bytes_exceeded_total", what in ["request", "call", "answer"];

    /// Requests that failed authentication or authorization
    Counter ACCESS_REFUSED = "rollcall_access_refused_total", why in REFUSALS;
    /// Reloads of changed access rules
    Counter ACCESS_RELOADS = "rollcall_access_reloads_total", result in RESULTS;
    /// 1 while the access rules cannot be reloaded
    Gauge ACCESS_RELOAD_FAILING = "rollcall_access_reload_failing";
    /// Fetches of JSON Web Key Sets from their URLs
    Counter KEY_FETCHES = "rollcall_access_key_fetches_total", result in RESULTS;
    /// JWT issuers whose latest key fetch failed, by the keys that the node still has
    Gauge ISSUERS_FAILING = "rollcall_access_issuers_failing", keys in ["previous", "none"];
    /// Unix time at which the listener's certificate or the last CA that it trusts expires
    Gauge CERTIFICATE_EXPIRY = "rollcall_certificate_expiry_timestamp_seconds", listener;
    /// Reloads of changed certificates
    Counter CERTIFICATE_RELOADS = "rollcall_certificate_reloads_total",
        listener in TLS_LISTENERS, result in RESULTS;
    /// 1 while the listener's certificate files cannot be reloaded
    Gauge CERTIFICATE_RELOAD_FAILING = "rollcall_certificate_reload_failing", listener in TLS_LISTENERS;

    /// MQTT clients that are connected as devices
    Gauge MQTT_CONNECTIONS = "rollcall_mqtt_connections";
    /// MQTT connections that were refused before their device attached
    Counter MQTT_REFUSED = "rollcall_mqtt_refused_total", why in MQTT_REFUSALS;
    /// Connections of MQTT devices that ended
    Counter MQTT_DISCONNECTS = "rollcall_mqtt_disconnects_total", why in MQTT_ENDS;
    /// Replies without a call, invalid events and refused subscriptions of MQTT devices
    Counter MQTT_IGNORED = "rollcall_mqtt_ignored_total", what in ["reply", "event", "subscription"];

    /// Device events delivered to subscribers on this node
    Counter EVENTS_SENT = "rollcall_events_sent_total";
    /// Device events dropped on this node because a queue was full
    Counter EVENTS_LOST = "rollcall_events_lost_total", cause in ["slow subscriber", "slow node"];
    /// Attempts to post a batch of events to a webhook; a failed batch is retried until it is given
    /// up
    Counter WEBHOOK_BATCHES = "rollcall_webhook_batches_total",
        result in ["delivered", "failed", "given up"];
    /// Device events dropped because a webhook was slow or unreachable
    Counter WEBHOOK_EVENTS_LOST = "rollcall_webhook_events_lost_total";
    /// Device commands that are waiting or running in the cluster
    Gauge DEVICE_COMMANDS_OPEN = "rollcall_device_commands_open";
    /// Approximate memory that all device commands use on each node
    Gauge DEVICE_COMMANDS_BYTES = "rollcall_device_commands_bytes";
    /// Device commands in the cluster that have ended since this node started
    Counter DEVICE_COMMANDS_ENDED = "rollcall_device_commands_ended_total",
        state in ["succeeded", "failed", "expired", "cancelled"];
    /// A namespace's use of a shared resource
    Gauge NAMESPACE_USED = "rollcall_namespace_used", namespace, resource;
    /// A namespace's quota for a shared resource, or its current fair share
    Gauge NAMESPACE_LIMIT = "rollcall_namespace_limit", namespace, resource;

    /// 1 while this node has a leader that reaches a quorum
    Gauge HAS_LEADER = "rollcall_raft_has_leader";
    /// 1 while this node is the leader
    Gauge IS_LEADER = "rollcall_raft_is_leader";
    /// 1 while this node is a learner
    Gauge IS_LEARNER = "rollcall_raft_is_learner";
    /// Leader changes observed by this node
    Counter LEADER_CHANGES = "rollcall_raft_leader_changes_total";
    /// The current Raft term
    Gauge TERM = "rollcall_raft_term";
    /// The highest log index known to be committed
    Gauge COMMITTED_INDEX = "rollcall_raft_committed_index";
    /// The highest log index applied on this node
    Gauge APPLIED_INDEX = "rollcall_raft_applied_index";
    /// The index of the last entry in this node's log
    Gauge LAST_LOG_INDEX = "rollcall_raft_last_log_index";
    /// Approximate size of the entries in this node's log
    Gauge LOG_BYTES = "rollcall_raft_log_bytes";
    /// Voters in the cluster
    Gauge VOTERS = "rollcall_raft_voters";
    /// Learners in the cluster
    Gauge LEARNERS = "rollcall_raft_learners";
    /// How many more voters can fail before the cluster loses its quorum, as observed by this node
    Gauge FAILURE_TOLERANCE = "rollcall_failure_tolerance";
    /// Time until this node's lease expires unless it is renewed
    Gauge LEASE_REMAINING = "rollcall_lease_remaining_seconds";
    /// Lowest recent round-trip time to each other member's peer port; NaN while it does not respond
    Gauge PEER_ROUND_TRIP = "rollcall_peer_round_trip_seconds", peer;
    /// The cluster's feature level, which all members support and which never decreases
    Gauge FEATURE_LEVEL = "rollcall_feature_level";
    /// Devices in the registry
    Gauge REGISTRY_DEVICES = "rollcall_registry_devices";
    /// Registered or enrolled devices that have gone offline and are not dismissed, according to this node's replica
    Gauge DEVICES_MISSING = "rollcall_devices_missing", device_namespace, group;
    /// Devices that are connected to any node, according to this node's replica
    Gauge FLEET_CONNECTED = "rollcall_fleet_connected_devices", device_namespace, group, site;
    /// Devices that have been connected and are now offline, unless they are disabled, dismissed or
    /// intermittent
    Gauge FLEET_OFFLINE = "rollcall_fleet_offline_devices", device_namespace, group, site;
    /// Device sessions on all nodes, according to this node's replica
    Gauge REGISTRY_SESSIONS = "rollcall_registry_sessions";

    /// Free space on the file system of the data directory
    Gauge DISK_FREE = "rollcall_data_dir_free_bytes";
    /// Size of the file system of the data directory
    Gauge DISK_SIZE = "rollcall_data_dir_size_bytes";
    /// Live tasks in the async runtime
    Gauge RUNTIME_TASKS = "rollcall_runtime_tasks";
    /// Tasks waiting for a thread of the async runtime
    Gauge RUNTIME_QUEUED = "rollcall_runtime_queued_tasks";
    /// User and system CPU time
    Counter PROCESS_CPU = "process_cpu_seconds_total";
    /// Resident memory
    Gauge PROCESS_RESIDENT = "process_resident_memory_bytes";
    /// Memory that is allocated and not yet freed
    Gauge PROCESS_HEAP = "process_heap_bytes";
    /// Virtual memory
    Gauge PROCESS_VIRTUAL = "process_virtual_memory_bytes";
    /// Open file descriptors
    Gauge PROCESS_OPEN_FDS = "process_open_fds";
    /// The limit on open file descriptors
    Gauge PROCESS_MAX_FDS = "process_max_fds";
    /// Threads in the process
    Gauge PROCESS_THREADS = "process_threads";
    /// Unix time at which the process started
    Gauge PROCESS_START = "process_start_time_seconds";
}

const RESULTS: [&str; 2] = ["done", "failed"];
/// The values of the `listener` label: the API, HTTP and peer listeners. The device listener is
/// absent because it uses the API listener's certificate (`services`).
const TLS_LISTENERS: [&str; 3] = ["services", "pages", "peers"];
const HTTP_STATUSES: [&str; 12] =
    ["200", "400", "401", "403", "404", "408", "409", "413", "424", "429", "500", "503"];
const MQTT_REFUSALS: [&str; 11] = [
    "protocol error",
    "version",
    "plaintext",
    "client id",
    "user name",
    "will",
    "credentials",
    "not authorized",
    "duplicate id",
    "overloaded",
    "unavailable",
];
const MQTT_ENDS: [&str; 9] = [
    "left",
    "lost",
    "silent",
    "protocol error",
    "taken over",
    "operator",
    "not authorized",
    "sent away",
    "unavailable",
];
const REFUSALS: [&str; 27] = [
    "malformed",
    "no credentials",
    "expired",
    "bad token",
    "bad one-time token",
    "unknown key",
    "issuer unavailable",
    "unknown issuer",
    "wrong audience",
    "not valid yet",
    "lifetime too long",
    "bad signature",
    "unsupported algorithm",
    "unsupported header",
    "missing or malformed claim",
    "nameless certificate",
    "revoked",
    "unknown authority",
    "no such device key",
    "revoked device key",
    "no such session",
    "not permitted",
    "web page",
    "too many connections",
    "another node's certificate",
    "not admitted",
    "another cluster's node",
];

/// Registers the metrics with the installed recorder and sets the constant gauges.
pub fn describe(node: &str, max_timeout: Duration) {
    CATALOG.iter().for_each(Metric::register);
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION"), "node" => node.to_owned()).set(1.0);
    gauge!(MQTT_CONNECTIONS).increment(0.0);
    gauge!(ISSUERS_FAILING, "keys" => "none").increment(0.0);
    gauge!(MAX_TIMEOUT).set(max_timeout.as_secs_f64());
    gauge!(DEVICES_MISSING, "device_namespace" => "_other", "group" => "_other").increment(0.0);
    for name in [FLEET_CONNECTED, FLEET_OFFLINE] {
        gauge!(name, "device_namespace" => "_other", "group" => "_other", "site" => "_other").increment(0.0);
    }
    counter!(POLICY_RULES, "device_namespace" => "_other", "group" => "_other", "rule" => "_other", "kind" => "").absolute(0);
}
