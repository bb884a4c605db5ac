//! Detects when sled begins a new segment of its file, which must be followed by an fsync.
//!
//! sled treats data as durable once it is written. It then reuses the space of older copies, and tells
//! recovery, in the header of the next segment, to begin at that data. If a power failure keeps this
//! header but loses the previous one, sled opens an empty database. With an fsync in every segment, sled
//! relies only on segments that are durable.
//!
//! Counting the bytes given to sled is not enough, because one small change can make it rewrite pages
//! of up to half a segment. Its stable API does not show this, so the version of sled is pinned.

pub(super) struct Segments {
    db: sled::Db,
    /// The position in sled's log up to which it was last synced, once this process has synced it.
    synced: Option<sled::Lsn>,
}

impl Segments {
    pub(super) fn new(db: sled::Db) -> Self {
        Self { db, synced: None }
    }

    /// Records that everything that sled has flushed is durable.
    pub(super) fn synced(&mut self) {
        self.synced = Some(self.db.context.pagecache.log.stable_offset());
    }

    /// Returns whether sled has begun a segment since the last fsync.
    pub(super) fn needs_sync(&self) -> bool {
        self.synced.is_none_or(|synced| self.db.context.pagecache.log.iter_from(synced).segments.len() > 1)
    }
}
