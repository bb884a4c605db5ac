//! The cluster configurations that scenarios run in.

use std::time::Duration;

use crate::{ClusterPlan, SPREAD_TIMEOUT};

/// The nodes' default heartbeat interval for a small number of connections.
const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(5);

/// The cluster that a scenario runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Environment {
    /// Three nodes on 127.0.0.1.
    Loopback,
    /// Three nodes in separate network namespaces. NOT RUN if that is not permitted.
    OwnNetwork,
    /// As [`Environment::Loopback`], with `isolation = fence`.
    Fenced,
    /// As [`Environment::OwnNetwork`], with `isolation = fence`.
    OwnNetworkFenced,
    /// Three nodes on 127.0.0.1 whose heartbeat timeout is longer than a lease, as it is by
    /// default.
    PatientDevices,
    /// Three nodes on 127.0.0.1 with fault injection.
    Faults,
    /// Three nodes on 127.0.0.1 that each admit 100 devices per second, which two cores can sustain
    /// while also running the devices and callers.
    Admitting,
    /// Four nodes on 127.0.0.1 in three zones. The first zone has two nodes, and initially two of
    /// the three voters.
    Zones,
    /// As [`Environment::Loopback`], with an MQTT listener on each node.
    Mqtt,
    /// Like [`Environment::Faults`], with one node on a small tmpfs. NOT RUN if that cannot be
    /// mounted.
    SmallDisk,
    /// Three nodes on 127.0.0.1 with default timings, fault injection and MQTT listeners.
    Defaults,
    /// As [`Environment::OwnNetwork`], with default timings.
    OwnNetworkDefaults,
    /// Three voters and a learner with default timings. Connections to each node's peer port have
    /// the longest round trip that is supported for its role.
    Distant,
}

impl Environment {
    /// Returns whether the nodes need the fault injection build.
    pub fn has_faults(self) -> bool {
        matches!(self, Self::Faults | Self::SmallDisk | Self::Defaults)
    }

    /// Returns whether each node has a network namespace.
    pub(super) fn has_network(self) -> bool {
        matches!(self, Self::OwnNetwork | Self::OwnNetworkFenced | Self::OwnNetworkDefaults)
    }

    /// Returns the interval between the nodes' heartbeats to their devices.
    pub(crate) fn heartbeat(self) -> Duration {
        match self {
            Self::PatientDevices | Self::Defaults | Self::OwnNetworkDefaults | Self::Distant => {
                DEFAULT_HEARTBEAT
            }
            _ => Duration::from_secs(1),
        }
    }

    /// Returns how long a node may keep the calls of a lost device. This covers the resume window,
    /// which grows with the heartbeat interval.
    pub(super) fn release_timeout(self) -> Duration {
        SPREAD_TIMEOUT + 2 * self.heartbeat()
    }

    /// Returns the cluster plan. Short heartbeats let devices detect a silent node quickly, and the
    /// drain grace period is short too.
    pub(super) fn plan(self) -> ClusterPlan {
        let heartbeat = format!("{}s", self.heartbeat().as_secs());
        let plan = ClusterPlan::of(3).flag("heartbeat-interval", &heartbeat).flag("drain-grace", "10s");
        match self {
            Self::Loopback | Self::PatientDevices => plan,
            Self::Zones => plan.zones(&["a", "a", "b", "c"]),
            Self::Mqtt => plan.flag("mqtt-addr", "127.0.0.1:0"),
            Self::Admitting => plan.flag("connect-rate", "100"),
            Self::Faults | Self::SmallDisk => plan.with_faults(),
            Self::OwnNetwork => plan.own_network(),
            Self::Fenced => plan.flag("isolation", "fence"),
            Self::OwnNetworkFenced => plan.own_network().flag("isolation", "fence"),
            Self::Defaults => ClusterPlan::of(3).with_faults().flag("mqtt-addr", "127.0.0.1:0"),
            Self::OwnNetworkDefaults => ClusterPlan::of(3).own_network(),
            Self::Distant => ClusterPlan::of(3),
        }
    }
}
