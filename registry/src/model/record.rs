//! The ownership of a device record, and an administrator's overrides for it.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;

use super::{
    ids::{Etag, UnixMillis},
    profile::Profile,
};

/// An administrator's settings for a device, which override its announced profile.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Assignment {
    /// Replaces the announced groups, unless empty. Sorted and deduplicated.
    pub groups: Vec<CompactString>,
    /// Overrides announced labels with the same key. Sorted by key.
    pub labels: Vec<(CompactString, CompactString)>,
    /// Whether the device may attach and be called.
    pub enabled: bool,
}

impl Default for Assignment {
    fn default() -> Self {
        Self { groups: Vec::new(), labels: Vec::new(), enabled: true }
    }
}

impl Assignment {
    /// Returns the effective profile: the announced profile `own` with this assignment applied.
    pub fn over(&self, own: &Arc<Profile>) -> Arc<Profile> {
        if self.groups.is_empty() && self.labels.is_empty() {
            return Arc::clone(own);
        }
        let groups = if self.groups.is_empty() { own.groups.clone() } else { self.groups.clone() };
        let labels: BTreeMap<_, _> = own.labels.iter().chain(&self.labels).cloned().collect();
        let labels = labels.into_iter().collect();
        let (actions, descriptions) = (own.actions.clone(), own.descriptions.clone());
        Arc::new(Profile {
            groups,
            labels,
            actions,
            capacity: own.capacity,
            descriptions,
            agent: own.agent.clone(),
        })
    }
}

/// The owner of a device record, which determines whether it expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordOwner {
    /// The record was created by the device's first attach, and expires after the record TTL.
    Device {
        /// When the device's last session ended. 0 if it has a session or the time is unknown.
        away_since: UnixMillis,
    },
    /// An administrator created or changed the record. It is kept until it is deleted.
    Administrator {
        /// Replaced on every administrative change.
        etag: Etag,
        assigned: Arc<Assignment>,
    },
}

impl RecordOwner {
    /// Returns the record's etag, or 0 for a device-owned record.
    pub fn etag(&self) -> Etag {
        match self {
            Self::Device { .. } => Etag(0),
            Self::Administrator { etag, .. } => *etag,
        }
    }

    /// Sets the disconnect time of a device-owned record. That of any other is in its last end.
    pub(crate) fn away_since(self, at: UnixMillis) -> Self {
        match self {
            Self::Device { .. } => Self::Device { away_since: at },
            Self::Administrator { .. } => self,
        }
    }
}
