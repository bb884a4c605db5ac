//! The validated [`Settings`] of a node, and the declarations of the cluster and session settings.

use std::{path::PathBuf, sync::LazyLock, time::Duration};

use rollcall_registry::model::{feature_level::FeatureLevel, policy::RegistrationMode};
use rollcall_router::{Isolation, RouterConfig};

use super::{
    Addresses, BadValue, CallLimits, ConfigError, ConnectionLimits, HostPort, Layers, Listeners, LogSettings,
    RateLimits, SecuritySettings, SekiroSettings, WebhookSettings, Written, calls, table, table::settings,
    value,
};
use crate::{
    limits::WEBSOCKET_HEARTBEAT,
    telemetry::{AccessLog, traces::TraceSettings},
};

settings! {
    Usual NAME = "name", "NAME", Hostname,
        "The node's stable name, unique in the cluster",
        "a StatefulSet's pods and most machines have stable host names";
    Usual DATA_DIR = "data_dir", "PATH", Text("/var/lib/rollcall"),
        "Folder for the node's identity, log and snapshots; one node at a time",
        "where packages and containers keep a service's state";
    Usual JOIN = "join", "HOST:PORT,...", Text(""),
        "Peer addresses of the cluster's nodes, the same list on each of them",
        "a node that is a member already needs none";
    Usual BOOTSTRAP_EXPECT = "bootstrap_expect", "COUNT", Text("0"),
        "Found a new cluster once this many nodes of `join` see each other with empty data folders; 1: found it alone, 0: only join one",
        "founding a second cluster by accident is worse than waiting for the first";
    Usual VOTERS = "voters", "COUNT", Text("3"),
        "How many nodes vote, 3 or 5; the others are learners with the full replica. The same on all nodes",
        "with 3 any one may be lost; with 5 any two, and each change waits for three disks";
    Usual ZONE = "zone", "NAME", Variable("POD_ZONE"),
        "The zone of this node, such as an availability zone or a rack. Voters are spread over the zones, and calls to a group stay in \
         the zone of the node that takes them, up to the share of the devices there. Empty: none",
        "only you know which machines fail together; the chart says it by that variable";
    Usual DRAIN_GRACE = "drain_grace", "DURATION", Text("30s"),
        "How long calls in flight may still take when the node stops",
        "the default deadline, and Kubernetes' default grace";
    Advanced CONSOLE = "console", "true|false", Text("true"),
        "Serve the console, pages for operators, at `/console/` on the API port",
        "the pages hold no data: they ask for it with the credentials of their user, as every caller does";
    Advanced NEVER_VOTES = "never_votes", "true|false", Text("false"),
        "Keep this node a learner even while a voter is missing, unless an operator promotes it",
        "any node is better than a missing vote; set it for nodes that come and go";
    Advanced LEARNER_TTL = "learner_ttl", "DURATION", Text("10m"),
        "After how long a learner that is down is removed from the cluster; it joins as a new node when it comes back. 0s: never. \
         One that has been up for so long may vote in place of a voter of another zone. The same on all nodes",
        "longer than a restart, and an autoscaler leaves nothing behind";
    Advanced REPLACE_LOST_DISK = "replace_lost_disk", "true|false", Variable("POD_REPLACE_LOST_DISK"),
        "If this node starts with an empty data directory, it replaces the voter of the same name once that one is down. \
         Empty: false, except with `leave_on_stop = always`",
        "an empty directory may be a volume that failed to mount; the chart sets the variable if scale-downs delete volumes";
    Advanced LEAVE_ON_STOP = "leave_on_stop", "never|learners|always", Text("never"),
        "Which nodes leave the cluster for good when they stop. `learners`: a learner leaves, and joins as a new node with a copy of \
         everything when it starts again. `always`: every node leaves, for nodes whose disk goes with them",
        "a restart should not cost a copy; where learners are scaled up and down, nobody should wait for those that are gone";
    Advanced MAX_FEATURE_LEVEL = "max_feature_level", "LEVEL", Text("newest"),
        "The newest feature level that this node takes part in, a number or `newest`. The cluster's level rises once all members allow \
         it, and never falls: hold it back on one node while you may still return to the former version",
        "the features of a version are used once every node runs it";
    Advanced REGISTRATION = "registration", "open|known", Text("open"),
        "Which devices may attach to a cluster that this node founds: `open`: any, `known`: those that have a record. Read only at the \
         founding; later `rollcall devices policy --registration` changes it",
        "a first device attaches without preparation";
    Advanced ISOLATION = "isolation", "fence|serve_local|serve_all", Text("serve_local"),
        "Which calls a node serves after it has lost contact with its cluster. `fence`: none. `serve_local`: those of its own callers, to \
         devices that it has just heard from. `serve_all`: those that come through other nodes as well. It accepts no new devices in \
         any case. The same on all nodes",
        "a device that still speaks to its node is there, and callers beside it need it";
    Advanced MAX_CONNECTION_AGE = "max_connection_age", "DURATION", Text("30m"),
        "How long a caller's connection lasts, a tenth more or less; then the node asks the caller to open another one, and open calls \
         end as usual. 0s: no limit",
        "callers spread over nodes that joined or came back within half an hour, and hardly notice";
    Advanced HEARTBEAT_INTERVAL = "heartbeat_interval", "DURATION", Duration(rollcall_router::limits::HEARTBEAT_INTERVAL),
        "How often this node checks that a device is there; a device that is silent for two intervals is lost",
        "finds a dead device in 10 s at a few bytes a second each";
    Advanced WEBSOCKET_HEARTBEAT = "websocket_heartbeat", "DURATION", Text("auto"),
        "The same for devices by WebSocket, which may also come back to their calls for longer: by two of the intervals that this one is \
         longer. auto: 20s, or `heartbeat_interval` if that is longer",
        "a busy page may take seconds to answer, a phone's battery lasts longer, and proxies end connections that are idle for a minute";
    Advanced RESUME_WINDOW = "resume_window", "DURATION", Text("auto"),
        "How long a device whose connection is lost may come back to its session and its calls in flight. auto: two heartbeats and 2.2s, \
         at least 10s. The same on all nodes",
        "a device notices the loss after two heartbeats at the latest, and then needs a moment to come back";
    Advanced CONNECT_RATE = "connect_rate", "PER_SECOND", Count(rollcall_router::limits::CONNECTS_PER_SECOND),
        "How many device connections this node accepts per second, and how many devices may attach. Further connections wait for up to \
         3 s, or are closed if too many wait; further devices are told when to come again",
        "10,000 devices of a lost node are back on two others within the resume window, and calls hardly notice; at twice the rate, on two \
         cores that all share, the calls' p99 was five times as long";
    Advanced REBALANCE = "rebalance", "off|auto", Text("off"),
        "`auto`: after nodes have joined or come back, this node moves devices beyond its share to other nodes. `off`: only `rollcall \
         rebalance` does",
        "a move costs each device a connection, and the operator knows when that is cheap";
    Advanced REBALANCE_RATE = "rebalance_rate", "PER_SECOND", Text("100"),
        "How many devices per second this node moves with `rebalance = auto`, at most `connect_rate`",
        "10,000 devices in less than two minutes, and the nodes that take them hardly notice";
}

/// The validated settings of `rollcall serve`. See [`table`] for each one's help text.
#[derive(Debug, Clone)]
pub struct Settings {
    pub name: String,
    pub data_dir: PathBuf,
    /// The peer addresses to join, without duplicates. May be empty for an existing member or a
    /// node that bootstraps alone.
    pub join: Vec<HostPort>,
    /// The number of nodes that bootstrap a new cluster. 0 means that this node only joins.
    pub bootstrap_expect: usize,
    /// The initial registration mode of a cluster that this node bootstraps.
    pub registration: RegistrationMode,
    /// The calls that the node serves after losing contact with its cluster.
    pub isolation: Isolation,
    /// The desired number of voters.
    pub voters: usize,
    /// Empty if the node has no zone.
    pub zone: String,
    /// Whether this node remains a learner even when the cluster lacks a voter.
    pub never_votes: bool,
    /// Whether this node may replace a voter of the same name that has lost its disk.
    pub replace_lost_disk: bool,
    pub leave_on_stop: LeaveOnStop,
    /// How long a learner may be down before it is removed. Zero disables removal.
    pub learner_ttl: Duration,
    pub max_feature_level: FeatureLevel,
    pub listen: Listeners,
    pub advertise: Addresses,
    pub security: SecuritySettings,
    pub calls: CallLimits,
    pub rates: RateLimits,
    pub connections: ConnectionLimits,
    /// Whether the API listener serves the web console.
    pub console: bool,
    pub sekiro: SekiroSettings,
    pub webhooks: WebhookSettings,
    /// The lifetime of a caller's connection, before ±10% jitter. `None` means unlimited.
    pub max_connection_age: Option<Duration>,
    /// The interval between heartbeats to each device.
    pub heartbeat_interval: Duration,
    /// The heartbeat interval for devices connected over WebSocket.
    pub websocket_heartbeat: Duration,
    /// How long a detached session can be resumed.
    pub resume_window: Duration,
    /// The maximum number of device attachments per second.
    pub connect_rate: u32,
    /// The rate of automatic rebalancing in devices per second, or `None` if it is disabled.
    pub rebalance: Option<u32>,
    /// How long shutdown waits for calls in flight.
    pub drain_grace: Duration,
    pub access_log: AccessLog,
    /// `None` if tracing is disabled.
    pub traces: Option<TraceSettings>,
    pub log: LogSettings,
}

/// The nodes that permanently leave the cluster when they stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveOnStop {
    /// No node leaves. A stopped node is expected to return.
    Never,
    /// Only learners leave.
    Learners,
    /// Every node leaves. Intended for nodes with ephemeral storage.
    Always,
}

impl Settings {
    /// Parses and validates all settings.
    ///
    /// # Errors
    /// Returns the first invalid value or conflict between two settings.
    pub fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let heartbeat_interval = layers.parsed(&table::HEARTBEAT_INTERVAL, heartbeat)?;
        let calls = CallLimits::from_layers(layers)?;
        let settings = Self {
            name: layers.parsed(&table::NAME, value::node_name)?,
            data_dir: layers.parsed(&table::DATA_DIR, value::path)?,
            join: layers.parsed(&table::JOIN, value::host_ports)?,
            bootstrap_expect: layers.parsed(&table::BOOTSTRAP_EXPECT, value::count)?,
            registration: layers.parsed(&table::REGISTRATION, registration)?,
            isolation: layers.parsed(&table::ISOLATION, isolation)?,
            voters: layers.parsed(&table::VOTERS, voters)?,
            zone: layers.parsed(&table::ZONE, value::zone)?,
            never_votes: layers.parsed(&table::NEVER_VOTES, value::truth)?,
            replace_lost_disk: layers.parsed(&table::REPLACE_LOST_DISK, truth_or_empty)?,
            leave_on_stop: layers.parsed(&table::LEAVE_ON_STOP, leave_on_stop)?,
            learner_ttl: layers.parsed(&table::LEARNER_TTL, learner_ttl)?,
            max_feature_level: layers.parsed(&table::MAX_FEATURE_LEVEL, max_feature_level)?,
            listen: Listeners::from_layers(layers)?,
            advertise: Addresses::from_layers(layers)?,
            security: SecuritySettings::from_layers(layers)?,
            calls,
            connections: ConnectionLimits::from_layers(layers, calls.max_payload_bytes)?,
            rates: RateLimits::from_layers(layers)?,
            console: layers.parsed(&table::CONSOLE, value::truth)?,
            sekiro: SekiroSettings::from_layers(layers)?,
            webhooks: WebhookSettings::from_layers(layers)?,
            max_connection_age: layers.parsed(&table::MAX_CONNECTION_AGE, max_connection_age)?,
            heartbeat_interval,
            websocket_heartbeat: layers
                .parsed(&table::WEBSOCKET_HEARTBEAT, |text| websocket_heartbeat(text, heartbeat_interval))?,
            resume_window: layers
                .parsed(&table::RESUME_WINDOW, |text| resume_window(text, heartbeat_interval))?,
            connect_rate: layers.parsed(&table::CONNECT_RATE, value::one_to_a_million)?,
            rebalance: rebalance(layers)?,
            drain_grace: layers.parsed(&table::DRAIN_GRACE, drain_grace)?,
            access_log: calls::access_log(layers)?,
            traces: calls::traces(layers)?,
            log: LogSettings::from_layers(layers)?,
        };
        settings.agree(layers)?;
        Ok(settings)
    }

    /// Checks the constraints between settings.
    fn agree(&self, layers: &Layers) -> Result<(), ConfigError> {
        if self.resume_window < RouterConfig::min_resume_window(self.heartbeat_interval) {
            return Err(conflict(
                layers,
                &table::RESUME_WINDOW,
                &table::HEARTBEAT_INTERVAL,
                "the window must be at least two heartbeats and 2.2s, or no device comes back in time",
            ));
        }
        if self.websocket_heartbeat < self.heartbeat_interval {
            return Err(conflict(
                layers,
                &table::WEBSOCKET_HEARTBEAT,
                &table::HEARTBEAT_INTERVAL,
                "devices by WebSocket are not pinged more often than others",
            ));
        }
        if self.bootstrap_expect > 1 && self.bootstrap_expect != self.join.len() {
            return Err(conflict(
                layers,
                &table::BOOTSTRAP_EXPECT,
                &table::JOIN,
                "`join` must list exactly the founders, this node included; nodes that join later have bootstrap_expect = 0",
            ));
        }
        if self.never_votes && self.bootstrap_expect > 0 {
            return Err(conflict(
                layers,
                &table::NEVER_VOTES,
                &table::BOOTSTRAP_EXPECT,
                "a node that founds a cluster votes in it",
            ));
        }
        Ok(())
    }
}

fn registration(text: &str) -> Result<RegistrationMode, BadValue> {
    match text {
        "open" => Ok(RegistrationMode::Open),
        "known" => Ok(RegistrationMode::Known),
        _ => Err(BadValue::new("no such mode", "open, known")),
    }
}

fn isolation(text: &str) -> Result<Isolation, BadValue> {
    match text {
        "fence" => Ok(Isolation::Fence),
        "serve_local" => Ok(Isolation::ServeLocal),
        "serve_all" => Ok(Isolation::ServeAll),
        _ => Err(BadValue::new("no such mode", "fence, serve_local, serve_all")),
    }
}

fn voters(text: &str) -> Result<usize, BadValue> {
    const ALLOWED: &str = "3 or 5";
    let count = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    let wanted = rollcall_registry::limits::VOTERS.contains(&count);
    if wanted {
        Ok(count)
    } else {
        Err(BadValue::new("a cluster cannot have this number of voters", ALLOWED))
    }
}

fn truth_or_empty(text: &str) -> Result<bool, BadValue> {
    if text.is_empty() { Ok(false) } else { value::truth(text) }
}

fn leave_on_stop(text: &str) -> Result<LeaveOnStop, BadValue> {
    match text {
        "never" => Ok(LeaveOnStop::Never),
        "learners" => Ok(LeaveOnStop::Learners),
        "always" => Ok(LeaveOnStop::Always),
        _ => Err(BadValue::new("no such mode", "never, learners, always")),
    }
}

fn learner_ttl(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::ZERO, Duration::from_secs(30 * 86_400), "0s to 30 days")
}

fn max_feature_level(text: &str) -> Result<FeatureLevel, BadValue> {
    static ALLOWED: LazyLock<String> = LazyLock::new(|| {
        let levels = FeatureLevel::FIRST.0..=FeatureLevel::NEWEST.0;
        levels.fold("newest".to_owned(), |listed, level| format!("{listed}, {level}"))
    });
    if text == "newest" {
        return Ok(FeatureLevel::NEWEST);
    }
    let level = text.parse().map(FeatureLevel).map_err(|_| BadValue::new("not a level", &ALLOWED))?;
    if level <= FeatureLevel::NEWEST {
        Ok(level)
    } else {
        Err(BadValue::new("this version does not know this level", &ALLOWED))
    }
}

fn max_connection_age(text: &str) -> Result<Option<Duration>, BadValue> {
    const ALLOWED: &str = "0s, or 1s to 30 days";
    let age = value::duration(text, Duration::ZERO, Duration::from_secs(30 * 86_400), ALLOWED)?;
    match age {
        Duration::ZERO => Ok(None),
        age if age < Duration::from_secs(1) => Err(BadValue::new("out of bounds", ALLOWED)),
        age => Ok(Some(age)),
    }
}

fn heartbeat(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::from_millis(100), Duration::from_secs(300), "100ms to 5m")
}

fn websocket_heartbeat(text: &str, heartbeat_interval: Duration) -> Result<Duration, BadValue> {
    if text == "auto" {
        return Ok(heartbeat_interval.max(WEBSOCKET_HEARTBEAT));
    }
    value::duration(text, Duration::from_millis(100), Duration::from_secs(300), "auto, or 100ms to 5m")
}

fn resume_window(text: &str, heartbeat_interval: Duration) -> Result<Duration, BadValue> {
    if text == "auto" {
        return Ok(RouterConfig::default_resume_window(heartbeat_interval));
    }
    value::duration(text, Duration::from_secs(1), Duration::from_secs(3_600), "auto, or 1s to 1h")
}

/// Parses the rate of automatic rebalancing. Returns `None` if it is disabled.
fn rebalance(layers: &Layers) -> Result<Option<u32>, ConfigError> {
    let rate = layers.parsed(&table::REBALANCE_RATE, value::one_to_a_million)?;
    let auto = layers.parsed(&table::REBALANCE, |text| match text {
        "off" => Ok(false),
        "auto" => Ok(true),
        _ => Err(BadValue::new("no such mode", "off, auto")),
    })?;
    Ok(auto.then_some(rate))
}

fn drain_grace(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::ZERO, Duration::from_secs(3_600), "0s to 1h")
}

/// Builds the error for two settings whose values violate `rule`.
pub(super) fn conflict(
    layers: &Layers,
    left: &'static table::Setting,
    right: &'static table::Setting,
    rule: &'static str,
) -> ConfigError {
    let written = |setting: &table::Setting| {
        let value = layers.get(setting);
        Box::new(Written { key: setting.key, value: value.shown(), origin: value.source })
    };
    ConfigError::Conflict { left: written(left), right: written(right), rule }
}
