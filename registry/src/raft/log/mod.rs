//! The Raft log: entry encoding, the openraft storage adapter, and compaction.

pub(super) mod compaction;
pub(super) mod compactor;
pub mod entry_codec;
pub(super) mod entry_size;
pub mod logged_command;
pub(super) mod purge_floor;
mod recent_entries;
pub mod storage;
