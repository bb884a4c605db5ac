//! The metrics of calls, sessions and links.
//!
//! `Metrics` keeps a handle for each series on the hot path, because looking one up costs ten
//! times as much as updating it.

use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use rollcall_proto::device::CloseCode;
use rollcall_transport::{declare_metrics, metric_catalog::Metric};

use crate::{
    load::pressure::Work,
    model::outcome::{Failure, Outcome, Reason},
};

declare_metrics! {
    /// Completed calls that entered the cluster through this node
    Counter CALLS = "rollcall_calls_total", path, outcome, reason, fault;
    /// Duration of routed calls that entered the cluster through this node
    Histogram CALL_SECONDS = "rollcall_call_seconds", path;
    /// Calls in progress that entered the cluster through this node
    Gauge CALLS_IN_FLIGHT = "rollcall_calls_in_flight";
    /// A lower bound on the age of the oldest call in progress on this node
    Gauge OLDEST_CALL = "rollcall_oldest_call_seconds";
    /// Broadcasts in progress on this node
    Gauge BROADCASTS = "rollcall_broadcasts";
    /// Calls that are queued for, being sent to or running on this node's devices
    Gauge DEVICE_CALLS = "rollcall_device_calls";
    /// Calls whose link to the holder broke and that wait for their device to reconnect
    Gauge ORPHANED_CALLS = "rollcall_orphaned_calls";
    /// Results from reconnected devices, held until the origin node is reachable
    Gauge HELD_REPLAYS = "rollcall_held_replays";
    /// Idempotent calls running on this node's devices
    Gauge IDEMPOTENT_RUNS = "rollcall_idempotent_runs";
    /// Results that a reconnected device delivered over a different connection than the call
    Counter REPLAYED = "rollcall_replayed_answers_total";
    /// Group calls, slow or with a large reply, for which the holder reported the chosen device to this node
    Counter PICKED = "rollcall_picked_devices_total";
    /// Frames that were dropped because their call had already ended
    Counter LATE = "rollcall_late_replies_total";
    /// Retries of idempotent calls after an attempt with an unknown outcome
    Counter RETRIES = "rollcall_retries_total";

    /// Open device sessions on this node
    Gauge SESSIONS = "rollcall_device_sessions";
    /// Device sessions opened on this node
    Counter SESSIONS_OPENED = "rollcall_device_sessions_opened_total";
    /// Device sessions closed on this node, by close code
    Counter SESSIONS_CLOSED = "rollcall_device_sessions_closed_total", reason;
    /// Device sessions on this node that have no connection and can be resumed
    Gauge SESSIONS_AWAY = "rollcall_device_sessions_away";
    /// Device sessions that lost their connection without a graceful close
    Counter SESSIONS_LOST = "rollcall_device_sessions_lost_total";
    /// Device sessions that were resumed
    Counter SESSIONS_RESUMED = "rollcall_device_sessions_resumed_total";
    /// Differences between the session table, the connections and the registry that the audit repaired; each is a bug
    Counter SESSION_REPAIRS = "rollcall_device_session_repairs_total";
    /// Attach requests admitted by this node
    Counter ATTACHES_ADMITTED = "rollcall_device_attaches_admitted_total";
    /// Attach requests refused by this node, by close code
    Counter ATTACHES_REFUSED = "rollcall_device_attaches_refused_total", reason;
    /// Events from this node's devices: accepted (taken), rate limited (too many) or invalid
    Counter DEVICE_EVENTS = "rollcall_device_events_total", result in ["taken", "too many", "invalid"];
    /// Times that agent processes took the same device from each other too often
    Counter FLAPS = "rollcall_device_flaps_total";
    /// Times that this node lost half of the devices of a site together
    Counter SITES_LOST = "rollcall_sites_lost_total";

    /// Times that failed calls made one of this node's devices suspect
    Counter SUSPECT = "rollcall_device_suspicions_total";
    /// Health calls sent to this node's suspect and ejected devices
    Counter HEALTH_CALLS = "rollcall_device_health_calls_total";
    /// Devices that this node asked to move because it had lost its cluster
    Counter EVACUATED = "rollcall_devices_evacuated_total";
    /// Times that one of this node's devices was ejected after a failed health call
    Counter EJECTED = "rollcall_device_ejections_total";
    /// Devices of this node that are currently ejected
    Gauge EJECTED_NOW = "rollcall_devices_ejected";
    /// Times that one of this node's device connections responded neither to a call nor to a ping
    Counter SILENCES = "rollcall_device_silences_total";
    /// Bytes that the node holds for its clients
    Gauge CLIENT_MEMORY = "rollcall_client_memory_bytes";
    /// The value of `client_memory`
    Gauge CLIENT_MEMORY_LIMIT = "rollcall_client_memory_limit_bytes";
    /// Requests that were refused because of `client_memory`
    Counter MEMORY_REFUSALS = "rollcall_client_memory_refusals_total";
    /// Bytes of `reply_memory` that are reserved for windows, and for replies that are arriving or wait for a
    /// link
    Gauge REPLY_MEMORY = "rollcall_reply_memory_bytes";
    /// Large replies whose credit was delayed because `reply_memory` was exhausted
    Counter REPLY_MEMORY_WAITS = "rollcall_reply_memory_waits_total";
    /// Overload of this node from 0 to 1, derived from task delays and queue lengths
    Gauge PRESSURE = "rollcall_pressure_ratio";
    /// Work that this node refused because of overload or a rate limit
    Counter SHED = "rollcall_shed_total", work;

    /// Links to each peer that accept calls; NaN for a removed peer
    Gauge LINK_UP = "rollcall_link_up", peer;
    /// Links to each peer that broke
    Counter LINK_BREAKS = "rollcall_link_breaks_total", peer;
    /// Round-trip time of the latest heartbeat to each peer; NaN before the first response
    Gauge LINK_ROUND_TRIP = "rollcall_link_round_trip_seconds", peer;
    /// Bytes of calls sent to each peer
    Counter LINK_SENT = "rollcall_link_sent_bytes_total", peer;
    /// Bytes of results received from each peer
    Counter LINK_RECEIVED = "rollcall_link_received_bytes_total", peer;
}

/// The route that a call took, exported as the `path` label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Path {
    /// This node holds the device, or the call failed before it was forwarded.
    Local,
    /// The call was forwarded to a peer.
    Peer,
}

impl Path {
    fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Peer => "peer",
        }
    }
}

const PATHS: [Path; 2] = [Path::Local, Path::Peer];
const FAILURES: usize = Reason::ALL.len() * Outcome::ALL.len();

/// Creates the failure counters of `path`, indexed by reason and then by outcome.
fn failures(path: Path) -> [Counter; FAILURES] {
    std::array::from_fn(|at| {
        let (reason, outcome) = (Reason::ALL[at / Outcome::ALL.len()], Outcome::ALL[at % Outcome::ALL.len()]);
        counter!(
            CALLS,
            "path" => path.as_str(), "outcome" => outcome.as_str(), "reason" => reason.as_str(),
            "fault" => reason.fault().as_str()
        )
    })
}

/// Creates the series whose label values come from enums, because `declare_metrics!` cannot list
/// those values.
fn create_enumerated_series() {
    for code in (0..=i32::from(u8::MAX)).filter_map(|code| CloseCode::try_from(code).ok()) {
        if code != CloseCode::Unspecified {
            counter!(SESSIONS_CLOSED, "reason" => code.as_str_name()).absolute(0);
            counter!(ATTACHES_REFUSED, "reason" => code.as_str_name()).absolute(0);
        }
    }
    for work in Work::ALL {
        counter!(SHED, "work" => work.as_str()).absolute(0);
    }
}

/// Counts a refused attach. Also used for attaches that the node refuses before they reach the
/// router.
pub fn attach_refused(code: CloseCode) {
    counter!(ATTACHES_REFUSED, "reason" => code.as_str_name()).increment(1);
}

/// Counters of device events, by result.
pub(crate) struct DeviceEventCounters {
    /// Accepted.
    pub(crate) taken: Counter,
    /// Dropped by the rate limit.
    pub(crate) too_many: Counter,
    /// Dropped because they failed validation.
    pub(crate) invalid: Counter,
}

impl DeviceEventCounters {
    fn new() -> Self {
        let counter = |result: &'static str| counter!(DEVICE_EVENTS, "result" => result);
        Self { taken: counter("taken"), too_many: counter("too many"), invalid: counter("invalid") }
    }
}

/// Cached metric handles. The declarations above describe each metric.
pub(crate) struct Metrics {
    answered: [Counter; 2],
    failed: [[Counter; FAILURES]; 2],
    /// Call durations by path, for both replies and failures.
    seconds: [Histogram; 2],
    pub(crate) in_flight: Gauge,
    pub(crate) oldest_call: Gauge,
    pub(crate) broadcasts: Gauge,
    pub(crate) device_calls: Gauge,
    pub(crate) orphaned_calls: Gauge,
    pub(crate) held_replays: Gauge,
    pub(crate) idempotent_runs: Gauge,
    pub(crate) sessions: Gauge,
    pub(crate) opened: Counter,
    pub(crate) away: Gauge,
    pub(crate) suspended: Counter,
    pub(crate) resumed: Counter,
    pub(crate) session_repairs: Counter,
    pub(crate) replayed: Counter,
    pub(crate) picked: Counter,
    pub(crate) late: Counter,
    pub(crate) retries: Counter,
    pub(crate) pressure: Gauge,
    pub(crate) sites_lost: Counter,
    pub(crate) device_events: DeviceEventCounters,
    pub(crate) flaps: Counter,
    pub(crate) attaches_admitted: Counter,
    pub(crate) suspect: Counter,
    pub(crate) health_calls: Counter,
    pub(crate) evacuated: Counter,
    pub(crate) ejected: Counter,
    pub(crate) ejected_now: Gauge,
    pub(crate) silences: Counter,
    pub(crate) reply_memory: Gauge,
    pub(crate) reply_memory_waits: Counter,
}

impl Metrics {
    /// Registers the metrics and creates the handles. The recorder must already be installed.
    pub(crate) fn new() -> Self {
        CATALOG.iter().for_each(Metric::register);
        create_enumerated_series();
        Self {
            answered: PATHS.map(|path| {
                counter!(CALLS, "path" => path.as_str(), "outcome" => "EXECUTED", "reason" => "", "fault" => "")
            }),
            failed: PATHS.map(failures),
            seconds: PATHS.map(|path| histogram!(CALL_SECONDS, "path" => path.as_str())),
            in_flight: gauge!(CALLS_IN_FLIGHT),
            oldest_call: gauge!(OLDEST_CALL),
            broadcasts: gauge!(BROADCASTS),
            device_calls: gauge!(DEVICE_CALLS),
            orphaned_calls: gauge!(ORPHANED_CALLS),
            held_replays: gauge!(HELD_REPLAYS),
            idempotent_runs: gauge!(IDEMPOTENT_RUNS),
            sessions: gauge!(SESSIONS),
            opened: counter!(SESSIONS_OPENED),
            away: gauge!(SESSIONS_AWAY),
            suspended: counter!(SESSIONS_LOST),
            resumed: counter!(SESSIONS_RESUMED),
            session_repairs: counter!(SESSION_REPAIRS),
            replayed: counter!(REPLAYED),
            picked: counter!(PICKED),
            late: counter!(LATE),
            retries: counter!(RETRIES),
            pressure: gauge!(PRESSURE),
            sites_lost: counter!(SITES_LOST),
            device_events: DeviceEventCounters::new(),
            flaps: counter!(FLAPS),
            attaches_admitted: counter!(ATTACHES_ADMITTED),
            suspect: counter!(SUSPECT),
            health_calls: counter!(HEALTH_CALLS),
            evacuated: counter!(EVACUATED),
            ejected: counter!(EJECTED),
            silences: counter!(SILENCES),
            reply_memory: gauge!(REPLY_MEMORY),
            reply_memory_waits: counter!(REPLY_MEMORY_WAITS),
            ejected_now: gauge!(EJECTED_NOW),
        }
    }

    /// Records a call that received a reply.
    pub(crate) fn answered(&self, path: Path, took: Duration) {
        self.answered[path as usize].increment(1);
        self.seconds[path as usize].record(took);
    }

    /// Records a failed call.
    pub(crate) fn failed(&self, path: Path, failure: &Failure, took: Duration) {
        self.count(path, failure);
        self.seconds[path as usize].record(took);
    }

    /// Records a call refused by a limit. Its duration is not recorded, because it is near zero and
    /// would distort the histogram.
    pub(crate) fn refused(&self, failure: &Failure) {
        self.count(Path::Local, failure);
    }

    fn count(&self, path: Path, failure: &Failure) {
        let at = failure.reason as usize * Outcome::ALL.len() + failure.outcome as usize;
        self.failed[path as usize][at].increment(1);
    }

    /// Counts a closed device session.
    pub(crate) fn closed(&self, code: CloseCode) {
        counter!(SESSIONS_CLOSED, "reason" => code.as_str_name()).increment(1);
    }

    /// Counts work that was shed.
    pub(crate) fn shed(&self, work: Work) {
        counter!(SHED, "work" => work.as_str()).increment(1);
    }

    /// Creates a new peer's counters, so that they are exported before their first increment.
    pub(crate) fn peer_known(&self, peer: &str) {
        counter!(LINK_BREAKS, "peer" => peer.to_owned()).absolute(0);
        self.traffic(peer);
    }

    /// Sets the number of usable links to `peer` and its latest round-trip time.
    pub(crate) fn link_up(&self, peer: &str, links: usize, round_trip: Option<Duration>) {
        gauge!(LINK_UP, "peer" => peer.to_owned()).set(links as f64);
        let round_trip = round_trip.map_or(f64::NAN, |time| time.as_secs_f64());
        gauge!(LINK_ROUND_TRIP, "peer" => peer.to_owned()).set(round_trip);
    }

    /// Sets a removed peer's gauges to NaN, so that it does not appear to be down.
    pub(crate) fn link_gone(&self, peer: &str) {
        for name in [LINK_UP, LINK_ROUND_TRIP] {
            gauge!(name, "peer" => peer.to_owned()).set(f64::NAN);
        }
    }

    /// Returns the byte counters for the links to `peer`.
    pub(crate) fn traffic(&self, peer: &str) -> Traffic {
        Traffic {
            sent: counter!(LINK_SENT, "peer" => peer.to_owned()),
            received: counter!(LINK_RECEIVED, "peer" => peer.to_owned()),
        }
    }

    /// Counts a broken link to `peer`.
    pub(crate) fn link_broke(&self, peer: &str) {
        counter!(LINK_BREAKS, "peer" => peer.to_owned()).increment(1);
    }
}

/// The byte counters for the links to one peer.
#[derive(Clone)]
pub(crate) struct Traffic {
    /// Bytes of packets that carry calls.
    pub(crate) sent: Counter,
    /// Bytes of packets that carry results.
    pub(crate) received: Counter,
}
