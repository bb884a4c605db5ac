//! Feature levels, which gate new formats and commands during rolling upgrades.

use std::fmt;

/// The set of formats and commands that a cluster may write. Each level includes the lower ones.
///
/// The leader raises the cluster's level once every member supports a higher one, and the level
/// never decreases. Anything that an older version could not decode, or would drop from its
/// snapshots, is assigned a level and is not written until the cluster has reached it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of a new cluster, and of versions that do not report one. Batches are encoded with
    /// one message per change.
    pub const FIRST: Self = Self(0);
    /// Columnar batch encoding.
    pub const PACKED_BATCHES: Self = Self(1);
    /// Group policies.
    pub const GROUP_POLICIES: Self = Self(1);
    /// Stored access rules.
    pub const ACCESS_RULES: Self = Self(2);
    /// Device keys and enrolment tokens.
    pub const ENROLMENT: Self = Self(3);
    /// Rules and etags in group policies. From this level on, nodes preserve policy fields that
    /// they do not recognize.
    pub const OPEN_GROUP_POLICIES: Self = Self(4);
    /// Device commands.
    pub const DEVICE_COMMANDS: Self = Self(5);
    /// Node zones.
    pub const ZONES: Self = Self(6);
    /// Namespace quotas, and additional fields in group policies and device commands, which a level
    /// 6 node would ignore.
    pub const QUOTAS: Self = Self(7);
    /// Reusable enrolment tokens, and P-256 device keys.
    pub const FLEET_ENROLMENT: Self = Self(8);
    /// Streamed replies and tunnels. They change no stored format, but a stream's requests can pass
    /// through any node.
    pub const STREAMS: Self = Self(9);
    /// Additions to stored access rules, which a level 9 node could not load: discovery, sign-in,
    /// Kubernetes issuers, claim paths and `invoke_devices`.
    pub const EXTENDED_ACCESS_RULES: Self = Self(10);
    /// Dismissals of offline devices.
    pub const DISMISSALS: Self = Self(10);
    /// The newest level that this version supports.
    pub const NEWEST: Self = Self::EXTENDED_ACCESS_RULES;
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
