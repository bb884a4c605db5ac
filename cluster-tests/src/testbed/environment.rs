//! The environment of a scenario: which cluster it needs.

use rollcall_registry::model::feature_level::FeatureLevel;

use crate::ClusterPlan;

/// The newest feature level of the version before: one below the newest of this one.
pub(crate) const LEVEL_BEFORE: u32 = FeatureLevel::NEWEST.0 - 1;
/// The same as a flag's value.
const LEVEL_BEFORE_FLAG: &str = "6";
const _: () = assert!(LEVEL_BEFORE == 6, "the flag says another level");

/// The cluster that a scenario runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Environment {
    /// Three nodes on 127.0.0.1.
    Loopback,
    /// Three nodes, each in a network namespace of its own. NOT RUN where that is not permitted.
    OwnNetwork,
    /// As [`Environment::Loopback`], with `isolation = fence`.
    Fenced,
    /// As [`Environment::OwnNetwork`], with `isolation = fence`.
    OwnNetworkFenced,
    /// Three nodes on 127.0.0.1 whose devices may be silent for longer than a lease, as by default.
    PatientDevices,
    /// Three nodes on 127.0.0.1 whose faults can be switched.
    Faults,
    /// Three nodes on 127.0.0.1 that take part in no newer feature level than the version before did.
    VersionBefore,
    /// Three nodes on 127.0.0.1 that admit 100 devices a second each: what two cores carry beside everything else, devices and
    /// callers among it.
    Admitting,
    /// Four nodes on 127.0.0.1 in three zones. The first zone has two of them, and at first two of three voters.
    Zones,
    /// As [`Environment::Faults`], one node on a small file system of its own. NOT RUN where that cannot be mounted.
    SmallDisk,
}

impl Environment {
    /// True if its nodes have switches for faults: they are another build.
    pub fn has_faults(self) -> bool {
        matches!(self, Self::Faults | Self::SmallDisk)
    }

    /// True if each node has a network namespace.
    pub(super) fn has_network(self) -> bool {
        matches!(self, Self::OwnNetwork | Self::OwnNetworkFenced)
    }

    /// Flags that a scenario may leave out when it starts a node again.
    pub(crate) fn flags_at_start(self) -> &'static [&'static str] {
        match self {
            Self::VersionBefore => &["--max-feature-level", LEVEL_BEFORE_FLAG],
            _ => &[],
        }
    }

    /// Heartbeats are short, so that devices notice a silent node soon, and so is the grace of a node that stops.
    pub(super) fn plan(self) -> ClusterPlan {
        let heartbeat = if self == Self::PatientDevices { "5s" } else { "1s" };
        let plan = ClusterPlan::of(3).flag("heartbeat-interval", heartbeat).flag("drain-grace", "10s");
        match self {
            Self::Loopback | Self::PatientDevices | Self::VersionBefore => plan,
            Self::Zones => plan.zones(&["a", "a", "b", "c"]),
            Self::Admitting => plan.flag("connect-rate", "100"),
            Self::Faults | Self::SmallDisk => plan.with_faults(),
            Self::OwnNetwork => plan.own_network(),
            Self::Fenced => plan.flag("isolation", "fence"),
            Self::OwnNetworkFenced => plan.own_network().flag("isolation", "fence"),
        }
    }
}
