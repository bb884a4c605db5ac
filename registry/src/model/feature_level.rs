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
    /// The level of a log before its first `RaiseLevel`, and of a member that has not reported one.
    pub const FIRST: Self = Self(0);
    /// From this level on, applying a device command enforces the shares of namespaces, and command
    /// IDs differ between clusters.
    pub const QUOTAS: Self = Self(7);
    /// The lowest level at which this version serves. It still reads and applies everything that
    /// was written at lower levels.
    pub const OLDEST: Self = Self(10);
    /// The formats and commands that version 0.4 adds.
    pub const V0_4: Self = Self(11);
    /// The newest level that this version supports.
    pub const NEWEST: Self = Self::V0_4;
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
