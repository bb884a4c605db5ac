//! The validated [`Settings`] of a node, and the declarations of the cluster and session settings.

use std::{
    ops::RangeInclusive,
    path::PathBuf,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use rollcall_registry::model::{feature_level::FeatureLevel, policy::RegistrationMode};
use rollcall_router::{
    Isolation, RouterConfig,
    limits::{CONNECTS_PER_SECOND, MAX_CONNECTS_PER_SECOND},
};

use super::{
    Addresses, BadValue, CallLimits, ConfigError, ConnectionLimits, HostPort, Layers, Listeners, LogSettings,
    MemoryLimits, RateLimits, SecuritySettings, SekiroSettings, SettingValue, WebhookSettings, calls, table,
    table::settings, value,
};
use crate::telemetry::{AccessLog, traces::TraceSettings};

settings! {
    Usual NAME = "name", "NAME", Hostname,
        "Name of this node. It must be unique in the cluster and stay the same across restarts",
        "StatefulSet pods and most machines have stable host names";

    Usual DATA_DIR = "data_dir", "PATH", Text("/var/lib/rollcall"),
        "Directory for the node's identity, Raft log and snapshots. Each node needs its own, on persistent \
         storage",
        "The conventional location for a service's state in packages and containers";

    Usual JOIN = "join", "HOST:PORT,...", Text(""),
        "Comma-separated peer addresses of the cluster's nodes. Use the same list on every node",
        "A node that is already a member does not need the list";

    Usual BOOTSTRAP_EXPECT = "bootstrap_expect", "COUNT", Text("0"),
        "Create a new cluster once this many nodes listed in `join` can reach each other and have empty \
         data directories. 1 creates a single-node cluster; 0 only joins an existing cluster",
        "Creating a second cluster by accident is worse than waiting for the first";

    Advanced BOOTSTRAP_UNTIL = "bootstrap_until", "TIME", Variable("POD_BOOTSTRAP_UNTIL"),
        "A node that starts after this time, such as 2027-01-31T12:00:00Z, ignores `bootstrap_expect`. A \
         cluster that has lost all its disks then waits for a restore, instead of starting empty",
        "The Helm chart sets the variable to a day after the installation";

    Usual VOTERS = "voters", "COUNT", Text("3"),
        "Number of Raft voters, 3 or 5. Additional nodes are learners, which hold a full replica but do \
         not vote. Must be the same on all nodes",
        "Three voters tolerate the loss of one node. Five tolerate two, but every change then waits for \
         three disks";

    Usual ZONE = "zone", "NAME", Variable("POD_ZONE"),
        "Failure domain of this node, such as an availability zone or rack. Voters are spread across \
         zones, and group calls prefer devices in the receiving node's zone, up to that zone's share of \
         the devices. Empty means no zone",
        "Failure domains depend on your infrastructure. The Helm chart sets the variable";

    Usual DRAIN_GRACE = "drain_grace", "DURATION", Text("30s"),
        "How long a stopping node keeps serving, while its devices move and its streams finish. It then refuses \
         new calls, and waits for the accepted ones; see `max_timeout`",
        "Matches `default_timeout` and the default termination grace period of Kubernetes";

    Advanced CONSOLE = "console", "true|false", Text("true"),
        "Serve the web console at `/console/` on the API port",
        "The console's static files contain no data. It calls the API with its user's credentials, like \
         any other caller";

    Advanced NEVER_VOTES = "never_votes", "true|false", Text("false"),
        "Keep this node a learner even when the cluster is short of a voter, unless an operator promotes \
         it. Set it on short-lived or autoscaled nodes",
        "Promoting any node is better than running with too few voters";

    Advanced LEARNER_TTL = "learner_ttl", "DURATION", Text("10m"),
        "How long a learner may be down before it is removed from the cluster; if it returns, it joins as \
         a new node. A learner that has been up for this long may also replace a voter from another zone. \
         0s disables removal. Must be the same on all nodes",
        "Longer than a restart, and short enough to clean up after an autoscaler";

    Advanced REPLACE_LOST_DISK = "replace_lost_disk", "true|false", Variable("POD_REPLACE_LOST_DISK"),
        "If this node starts with an empty data directory, let it replace the voter of the same name once \
         that voter is down. Empty means false. Implied by `leave_on_stop = always`",
        "An empty directory may be a volume that failed to mount. The Helm chart sets the variable if \
         scale-downs delete volumes";

    Advanced LEAVE_ON_STOP = "leave_on_stop", "never|learners|always", Text("never"),
        "Which nodes permanently leave the cluster when they stop. With `learners`, a learner leaves, and \
         at its next start joins as a new node and copies the whole registry; use this if you autoscale \
         learners. With `always`, every node leaves; use this for nodes with ephemeral disks",
        "An ordinary restart should not require a full copy of the registry";

    Advanced MAX_FEATURE_LEVEL = "max_feature_level", "LEVEL", Text("newest"),
        "Highest feature level that this node accepts: a number or `newest`. The cluster's level rises \
         once all members accept it, and never falls. Pin it on one node during an upgrade to keep the \
         option of rolling back",
        "A version's features become available as soon as every node runs it";

    Advanced REGISTRATION = "registration", "open|known", Text("open"),
        "Which devices may attach to a new cluster: `open` admits any device, `known` only those that \
         already have a record. Applies only when this node bootstraps the cluster; change it later with \
         `rollcall devices policy --registration`",
        "The first device can attach without being registered in advance";

    Advanced ISOLATION = "isolation", "fence|serve_local|serve_all", Text("serve_local"),
        "Which calls a node serves after losing contact with its cluster. `fence` serves none. \
         `serve_local` serves its own callers' calls to devices that it has recently received data from. \
         `serve_all` also serves calls forwarded by other nodes. An isolated node never accepts new \
         devices. Must be the same on all nodes",
        "A device that still talks to its node is reachable, and local callers still need it";

    Advanced MAX_CONNECTION_AGE = "max_connection_age", "DURATION", Text("30m"),
        "Lifetime of a caller's connection, with 10% jitter. The node then asks the caller to reconnect, \
         and calls in flight finish normally. Lower it to spread callers over new nodes sooner. 0s means \
         unlimited",
        "Callers spread to new or restarted nodes within half an hour, with little disruption";

    Advanced HEARTBEAT_INTERVAL = "heartbeat_interval", "DURATION", Text("auto"),
        "Interval between heartbeats to each device, unless the device requests a longer one. After two \
         intervals without data, either side considers the connection lost. Raise it to save CPU and \
         bandwidth; lower it so that devices leave a failed machine sooner. `auto` means 5s",
        "Devices leave a frozen or vanished node within 15 s";

    Advanced WEBSOCKET_HEARTBEAT = "websocket_heartbeat", "DURATION", Text("auto"),
        "Heartbeat interval for devices connected over WebSocket. Their resume window is extended by twice \
         the difference from `heartbeat_interval`. `auto` means `heartbeat_interval`",
        "A device on a battery, or one that blocks its event loop, can request a longer interval itself";

    Advanced MAX_HEARTBEAT = "max_heartbeat", "DURATION", Duration(rollcall_router::limits::MAX_HEARTBEAT),
        "Longest heartbeat interval that a device may request. Keep it below the idle timeout of load \
         balancers in front of the device port",
        "An idle device then uses less than 100 KB a day, and most mobile networks keep idle connections \
         for longer";

    Advanced SILENT_AFTER = "silent_after", "DURATION", Duration(rollcall_router::limits::SILENT_AFTER),
        "How long a device may send nothing after a call, despite a ping, before further calls to it fail \
         immediately. It is extended for slow links. Raise it if handlers block their agent's connection \
         for longer. 0s leaves detection to heartbeats",
        "Leaves two seconds after the ping for a radio to wake or a packet to be retransmitted";

    Advanced RESUME_WINDOW = "resume_window", "DURATION", Text("auto"),
        "How long a disconnected device has to reconnect and resume its session and calls in flight. Raise \
         it for devices on unreliable networks. `auto` means two heartbeat intervals plus 2.2s, and at \
         least 10s. Must be the same on all nodes",
        "A device takes up to two heartbeats to detect a lost connection, and then needs time to reconnect";

    Advanced CONNECT_RATE = "connect_rate", "PER_SECOND", Text("auto"),
        "Maximum number of new device connections per second on this node, and of device attachments per \
         second. Excess connections wait for up to 3 s, or are closed if too many are waiting; excess \
         devices are told when to retry. `auto` admits from 1,000 to 10,000, depending on the CPU time \
         that calls leave, and moves devices to other nodes at 1,000",
        "The 10,000 devices of a failed node reattach to two others within ten seconds, and thus within \
         the resume window";

    Advanced REBALANCE = "rebalance", "off|auto", Text("off"),
        "With `auto`, this node moves devices beyond its share to other nodes after nodes join or restart. \
         With `off`, devices move only when you run `rollcall rebalance`",
        "Each move makes a device reconnect, so the operator should choose the time";

    Advanced REBALANCE_RATE = "rebalance_rate", "PER_SECOND", Text("100"),
        "Devices per second that this node moves when `rebalance = auto`, capped at `connect_rate`",
        "Moves 10,000 devices in under two minutes with little load on the receiving nodes";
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
    /// The time after which a starting node does not bootstrap.
    pub bootstrap_until: Option<SystemTime>,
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
    /// The longest heartbeat interval that a device may request.
    pub max_heartbeat: Duration,
    /// How long a device may send nothing after a call, or `None` to rely on heartbeats alone.
    pub silent_after: Option<Duration>,
    pub memory: MemoryLimits,
    /// How long a detached session can be resumed.
    pub resume_window: Duration,
    /// The limit on device attachments per second, from that of a busy node to that of an idle one.
    pub connect_rate: RangeInclusive<u32>,
    /// The rate of automatic rebalancing in devices per second, or `None` if it is disabled.
    pub rebalance: Option<u32>,
    /// How long shutdown waits for calls in flight.
    pub drain_grace: Duration,
    pub access_log: AccessLog,
    /// The file that records every call.
    pub access_log_file: Option<PathBuf>,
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
        let heartbeat_interval = layers.parsed(&table::HEARTBEAT_INTERVAL, |text| {
            heartbeat(text, rollcall_router::limits::HEARTBEAT_INTERVAL)
        })?;
        let calls = CallLimits::from_layers(layers)?;
        let memory = MemoryLimits::from_layers(layers)?;
        let settings = Self {
            name: layers.parsed(&table::NAME, value::node_name)?,
            data_dir: layers.parsed(&table::DATA_DIR, value::path)?,
            join: layers.parsed(&table::JOIN, value::host_ports)?,
            bootstrap_expect: layers.parsed(&table::BOOTSTRAP_EXPECT, value::count)?,
            bootstrap_until: layers.parsed(&table::BOOTSTRAP_UNTIL, time_or_empty)?,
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
            connections: ConnectionLimits::from_layers(layers, calls.max_payload_bytes, memory.clients)?,
            rates: RateLimits::from_layers(layers)?,
            console: layers.parsed(&table::CONSOLE, value::truth)?,
            sekiro: SekiroSettings::from_layers(layers)?,
            webhooks: WebhookSettings::from_layers(layers)?,
            max_connection_age: layers.parsed(&table::MAX_CONNECTION_AGE, max_connection_age)?,
            heartbeat_interval,
            websocket_heartbeat: layers
                .parsed(&table::WEBSOCKET_HEARTBEAT, |text| heartbeat(text, heartbeat_interval))?,
            max_heartbeat: layers.parsed(&table::MAX_HEARTBEAT, max_heartbeat)?,
            silent_after: layers.parsed(&table::SILENT_AFTER, silent_after)?,
            memory,
            resume_window: layers
                .parsed(&table::RESUME_WINDOW, |text| resume_window(text, heartbeat_interval))?,
            connect_rate: layers.parsed(&table::CONNECT_RATE, connect_rate)?,
            rebalance: rebalance(layers)?,
            drain_grace: layers.parsed(&table::DRAIN_GRACE, drain_grace)?,
            access_log: calls::access_log(layers)?,
            access_log_file: calls::access_log_file(layers)?,
            traces: calls::traces(layers)?,
            log: LogSettings::from_layers(layers)?,
        };
        settings.check_constraints(layers)?;
        Ok(settings)
    }

    /// Returns the idle time before TCP and HTTP/2 keepalive probes on the device port. It exceeds
    /// every heartbeat interval, so that only connections without heartbeats are probed.
    pub fn device_keepalive(&self) -> Duration {
        self.max_heartbeat.max(self.websocket_heartbeat) * 2
    }

    /// Checks the constraints between settings.
    fn check_constraints(&self, layers: &Layers) -> Result<(), ConfigError> {
        if self.resume_window < RouterConfig::min_resume_window(self.heartbeat_interval) {
            return Err(conflict(
                layers,
                &table::RESUME_WINDOW,
                &table::HEARTBEAT_INTERVAL,
                "the window must be at least two heartbeats plus 2.2s, or devices cannot reconnect in time",
            ));
        }
        if self.websocket_heartbeat < self.heartbeat_interval {
            return Err(conflict(
                layers,
                &table::WEBSOCKET_HEARTBEAT,
                &table::HEARTBEAT_INTERVAL,
                "`websocket_heartbeat` must not be shorter than `heartbeat_interval`",
            ));
        }
        if self.bootstrap_expect > 1 && self.bootstrap_expect != self.join.len() {
            return Err(conflict(
                layers,
                &table::BOOTSTRAP_EXPECT,
                &table::JOIN,
                "`join` must list exactly the nodes that bootstrap the cluster, including this one; \
                 set bootstrap_expect = 0 on nodes that join later",
            ));
        }
        if self.never_votes && self.bootstrap_expect > 0 {
            return Err(conflict(
                layers,
                &table::NEVER_VOTES,
                &table::BOOTSTRAP_EXPECT,
                "a node that bootstraps a cluster must be a voter",
            ));
        }
        Ok(())
    }
}

fn registration(text: &str) -> Result<RegistrationMode, BadValue> {
    match text {
        "open" => Ok(RegistrationMode::Open),
        "known" => Ok(RegistrationMode::Known),
        _ => Err(BadValue::new("unknown mode", "open, known")),
    }
}

fn isolation(text: &str) -> Result<Isolation, BadValue> {
    match text {
        "fence" => Ok(Isolation::Fence),
        "serve_local" => Ok(Isolation::ServeLocal),
        "serve_all" => Ok(Isolation::ServeAll),
        _ => Err(BadValue::new("unknown mode", "fence, serve_local, serve_all")),
    }
}

fn voters(text: &str) -> Result<usize, BadValue> {
    const ALLOWED: &str = "3 or 5";
    let count = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    let wanted = rollcall_registry::limits::VOTERS.contains(&count);
    if wanted { Ok(count) } else { Err(BadValue::new("unsupported number of voters", ALLOWED)) }
}

fn time_or_empty(text: &str) -> Result<Option<SystemTime>, BadValue> {
    let time = (!text.is_empty()).then(|| humantime::parse_rfc3339(text)).transpose();
    time.map_err(|_| BadValue::new("not a time", "a UTC time such as 2027-01-31T12:00:00Z"))
}

fn truth_or_empty(text: &str) -> Result<bool, BadValue> {
    if text.is_empty() { Ok(false) } else { value::truth(text) }
}

fn leave_on_stop(text: &str) -> Result<LeaveOnStop, BadValue> {
    match text {
        "never" => Ok(LeaveOnStop::Never),
        "learners" => Ok(LeaveOnStop::Learners),
        "always" => Ok(LeaveOnStop::Always),
        _ => Err(BadValue::new("unknown mode", "never, learners, always")),
    }
}

fn learner_ttl(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::ZERO, Duration::from_secs(30 * 86_400), "0s to 30 days")
}

fn max_feature_level(text: &str) -> Result<FeatureLevel, BadValue> {
    static ALLOWED: LazyLock<String> = LazyLock::new(|| {
        let levels = FeatureLevel::OLDEST.0..=FeatureLevel::NEWEST.0;
        levels.fold("newest".to_owned(), |listed, level| format!("{listed}, {level}"))
    });
    if text == "newest" {
        return Ok(FeatureLevel::NEWEST);
    }
    let level = text.parse().map(FeatureLevel).map_err(|_| BadValue::new("not a feature level", &ALLOWED))?;
    if level < FeatureLevel::OLDEST {
        let problem = "this version does not run at that feature level: remove the setting from every node, \
                       and let the cluster's level rise before you upgrade";
        Err(BadValue::new(problem, &ALLOWED))
    } else if level <= FeatureLevel::NEWEST {
        Ok(level)
    } else {
        Err(BadValue::new("this version does not support that feature level", &ALLOWED))
    }
}

fn max_connection_age(text: &str) -> Result<Option<Duration>, BadValue> {
    const ALLOWED: &str = "0s, or 1s to 30 days";
    let age = value::duration(text, Duration::ZERO, Duration::from_secs(30 * 86_400), ALLOWED)?;
    match age {
        Duration::ZERO => Ok(None),
        age if age < Duration::from_secs(1) => Err(BadValue::new("out of range", ALLOWED)),
        age => Ok(Some(age)),
    }
}

fn connect_rate(text: &str) -> Result<RangeInclusive<u32>, BadValue> {
    const ALLOWED: &str = "auto, or 1 to 1000000";
    match text.parse() {
        Ok(rate @ 1..=1_000_000) => Ok(rate..=rate),
        Ok(_) => Err(BadValue::new("out of range", ALLOWED)),
        Err(_) if text == "auto" => Ok(CONNECTS_PER_SECOND..=MAX_CONNECTS_PER_SECOND),
        Err(_) => Err(BadValue::new("not a whole number", ALLOWED)),
    }
}

fn heartbeat(text: &str, auto: Duration) -> Result<Duration, BadValue> {
    if text == "auto" {
        return Ok(auto);
    }
    value::duration(text, Duration::from_millis(100), Duration::from_secs(300), "auto, or 100ms to 5m")
}

fn max_heartbeat(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::from_secs(1), Duration::from_secs(1_800), "1s to 30m")
}

fn silent_after(text: &str) -> Result<Option<Duration>, BadValue> {
    const ALLOWED: &str = "0s, or 1s to 5m";
    match value::duration(text, Duration::ZERO, Duration::from_secs(300), ALLOWED)? {
        Duration::ZERO => Ok(None),
        _ => value::duration(text, Duration::from_secs(1), Duration::from_secs(300), ALLOWED).map(Some),
    }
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
        _ => Err(BadValue::new("unknown mode", "off, auto")),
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
        Box::new(SettingValue { key: setting.key, value: value.shown(), origin: value.source })
    };
    ConfigError::Conflict { left: written(left), right: written(right), rule }
}
