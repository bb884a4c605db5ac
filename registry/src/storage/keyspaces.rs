//! The sled trees and keys.
//!
//! | Tree | Key | Value |
//! |---|---|---|
//! | `raft` | `s/sequence` | sealed u64, incremented with each write |
//! | `raft` | `s/vote` | sealed [`Vote`](rollcall_proto::storage::Vote) |
//! | `raft` | `s/committed` | sealed [`LogId`](rollcall_proto::storage::LogId) |
//! | `raft` | `s/first` | sealed u64, the first index of a log that did not start at 0 |
//! | `raft` | `s/purged` | sealed [`LogId`](rollcall_proto::storage::LogId) |
//! | `raft` | `e` + index (u64) + part (u16), big-endian | a chunk, see `sled_log/chunk.rs` |
//!
//! Everything is in one tree, because sled preserves write order only within a tree. A sealed
//! record has a format version, a length and a checksum; see `seal.rs`.

pub(super) const TREE: &str = "raft";
/// The write counter.
pub(super) const SEQUENCE: &[u8] = b"s/sequence";
pub(super) const VOTE: &[u8] = b"s/vote";
/// The last entry known to be committed.
pub(super) const COMMITTED: &[u8] = b"s/committed";
/// The first index of the log until the first purge. Absent if it is 0.
pub(super) const FIRST: &[u8] = b"s/first";
/// The id of the last purged entry.
pub(super) const PURGED: &[u8] = b"s/purged";

const ENTRY: u8 = b'e';

/// The key of a chunk: the index of its first entry, and the part number if that entry is split
/// across chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChunkKey {
    pub(super) index: u64,
    pub(super) part: u16,
}

impl ChunkKey {
    /// The encoded length of a key.
    pub(super) const BYTES: usize = 11;

    /// Returns the lowest possible key for `index`.
    pub(super) fn first_of(index: u64) -> Self {
        Self { index, part: 0 }
    }

    /// Returns the highest possible key for `index`.
    pub(super) fn last_of(index: u64) -> Self {
        Self { index, part: u16::MAX }
    }

    pub(super) fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [ENTRY; Self::BYTES];
        bytes[1..9].copy_from_slice(&self.index.to_be_bytes());
        bytes[9..].copy_from_slice(&self.part.to_be_bytes());
        bytes
    }

    /// Returns `None` if `bytes` is not a chunk key.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::BYTES] = bytes.try_into().ok()?;
        let (&tag, rest) = bytes.split_first()?;
        let (index, part) = rest.split_at(8);
        (tag == ENTRY).then_some(())?;
        Some(Self {
            index: u64::from_be_bytes(index.try_into().ok()?),
            part: u16::from_be_bytes(part.try_into().ok()?),
        })
    }
}
