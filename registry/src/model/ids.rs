//! Newtypes for ids, epochs, indexes and keys.

use std::fmt;

use compact_str::CompactString;

use crate::limits::EPOCH_POSITION_BITS;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A node's id. Assigned by the cluster, never reused and never 0.
    NodeId
}
number! {
    /// Identifies the period from a node's registration until it stops or its lease lapses. The
    /// value is the log index of the registration; 0 means that the node has never been up.
    Incarnation
}
number! {
    /// Orders the sessions of a device. Unique within the cluster and strictly increasing; 0 means
    /// that there has been no session.
    ///
    /// An epoch combines the index of the entry that opened the session with the position in its
    /// batch, offset by the cluster's epoch base. Epochs of different clusters are not comparable.
    Epoch
}
number! {
    /// Identifies a rollout. Built like the ids of its device commands, and below all of them.
    RolloutId
}
number! {
    /// A position in the Raft log. 0 is the position before the first entry.
    LogIndex
}
number! {
    /// Identifies one agent process. Random and never 0.
    InstanceId
}
number! {
    /// Orders the attaches of one agent process.
    AttachNumber
}
number! {
    /// The sequence number of a batch within a node's incarnation, starting at 1.
    BatchNumber
}
number! {
    /// The number of times that a node has started on its data directory.
    BootCounter
}
number! {
    /// Milliseconds since the Unix epoch, according to the proposing node's clock. Used only for
    /// expiry and display; 0 means unknown.
    UnixMillis
}
number! {
    /// The version of a record, replaced on every administrative change. Random and non-zero; 0
    /// denotes a device-owned record.
    ///
    /// The proposing node generates the etag, so a duplicate proposal can be recognized without a
    /// deduplication table.
    Etag
}
number! {
    /// Counts a node's registrations since its start, beginning at 1.
    RegistrationCounter
}
number! {
    /// A device command's id. Never reused, increasing in log order, and never 0.
    DeviceCommandId
}
number! {
    /// Identifies one delivery attempt of a device command. Never reused; 0 means no attempt.
    AttemptId
}

impl Epoch {
    /// Returns the epoch of the session opened by the change at `position` in the batch at `index`.
    ///
    /// Epochs increase with `(index, position)` as long as a batch has at most
    /// 2^[`EPOCH_POSITION_BITS`] changes.
    pub fn new(base: u64, index: LogIndex, position: u32) -> Self {
        Self(base.saturating_add((index.0 << EPOCH_POSITION_BITS) | u64::from(position)))
    }
}

impl DeviceCommandId {
    /// Derives the offset of a cluster's command ids from 48 bits of its random id.
    ///
    /// Agents deduplicate commands by id, so a newly founded cluster must not repeat the ids of its
    /// predecessor. An id with this offset added stays below 2^53, the largest integer that every
    /// JSON parser represents exactly.
    pub(crate) fn base_of(cluster: ClusterId) -> u64 {
        (cluster.0 % (1 << 48)) as u64
    }

    /// Returns the id of the command at `position` in the entry at `index`. Ids are built like
    /// epochs, so they stay unique across a restore.
    pub fn new(base: u64, index: LogIndex, position: u32) -> Self {
        Self(Epoch::new(base, index, position).0)
    }
}

impl AttemptId {
    /// Returns the id of the attempt at `position` in the entry at `index`.
    pub fn new(base: u64, index: LogIndex, position: u32) -> Self {
        Self(Epoch::new(base, index, position).0)
    }
}

macro_rules! opaque {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u128);

        impl $name {
            /// Returns the big-endian encoding used on the wire and on disk.
            pub fn to_bytes(self) -> [u8; 16] {
                self.0.to_be_bytes()
            }

            /// The inverse of [`Self::to_bytes`]. Returns `None` unless `bytes` is exactly 16 bytes
            /// long.
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(|bytes| Self(u128::from_be_bytes(bytes)))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }
    };
}

opaque! {
    /// A cluster's id, generated randomly when it is founded. Epochs, indexes and tokens are only
    /// meaningful within one cluster.
    ClusterId
}
opaque! {
    /// A data directory's id, generated randomly when it is created. A known node that presents a
    /// different id has lost its disk.
    StorageId
}

/// The namespace used when a request does not specify one.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Identifies a device by namespace and id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeviceKey {
    pub namespace: CompactString,
    /// Unique within the namespace.
    pub device: CompactString,
}

impl DeviceKey {
    /// Creates a key. An empty `namespace` means [`DEFAULT_NAMESPACE`].
    pub fn new(namespace: &str, device: &str) -> Self {
        Self { namespace: namespace_or_default(namespace).into(), device: device.into() }
    }
}

impl fmt::Display for DeviceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.device)
    }
}

/// Identifies a group by namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKey {
    pub namespace: CompactString,
    /// Unique within the namespace.
    pub group: CompactString,
}

impl GroupKey {
    /// Creates a key. An empty `namespace` means [`DEFAULT_NAMESPACE`].
    pub fn new(namespace: &str, group: &str) -> Self {
        Self { namespace: namespace_or_default(namespace).into(), group: group.into() }
    }
}

impl fmt::Display for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.group)
    }
}

/// Returns `namespace`, or [`DEFAULT_NAMESPACE`] if it is empty.
pub fn namespace_or_default(namespace: &str) -> &str {
    if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace }
}
