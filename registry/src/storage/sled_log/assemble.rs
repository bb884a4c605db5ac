//! Reassembles entries from chunks, which must be supplied in key order.

use bytes::BytesMut;

use super::chunk::{BadChunk, Chunk, Part};
use crate::storage::{StoredEntry, StoredLogId};

#[derive(Debug, Default)]
pub(super) struct Assembler {
    incomplete: Option<IncompleteEntry>,
}

/// A split entry of which only some parts have been read.
#[derive(Debug)]
struct IncompleteEntry {
    log_id: StoredLogId,
    next_part: u16,
    bytes: BytesMut,
}

impl Assembler {
    /// Adds a chunk and returns the entries that it completes.
    pub(super) fn push(&mut self, chunk: Chunk) -> Result<Vec<StoredEntry>, BadChunk> {
        match chunk {
            Chunk::Packed(_) if self.incomplete.is_some() => {
                Err(BadChunk("parts of the preceding entry are missing"))
            }
            Chunk::Packed(entries) => Ok(entries),
            Chunk::Part(part) => Ok(self.push_part(part)?.into_iter().collect()),
        }
    }

    /// Returns whether the last entry is still missing parts.
    pub(super) fn is_incomplete(&self) -> bool {
        self.incomplete.is_some()
    }

    fn push_part(&mut self, part: Part) -> Result<Option<StoredEntry>, BadChunk> {
        let mut entry = match self.incomplete.take() {
            Some(entry) => entry,
            None => IncompleteEntry {
                log_id: part.log_id,
                next_part: 0,
                bytes: BytesMut::with_capacity(part.entry_bytes.min(crate::limits::LOG_ENTRY_BYTES)),
            },
        };
        if entry.log_id != part.log_id || entry.next_part != part.number {
            return Err(BadChunk("parts of the entry are missing"));
        }
        entry.bytes.extend_from_slice(&part.bytes);
        entry.next_part += 1;
        if entry.next_part < part.parts {
            self.incomplete = Some(entry);
            return Ok(None);
        }
        if entry.bytes.len() != part.entry_bytes {
            return Err(BadChunk("the entry's parts have the wrong length"));
        }
        Ok(Some(StoredEntry { log_id: part.log_id, bytes: entry.bytes.freeze() }))
    }
}
