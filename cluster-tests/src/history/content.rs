//! Payload fingerprints.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The length and hash of a payload. Payloads are not stored, because a run may transfer gigabytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Content {
    pub bytes: usize,
    /// Comparable only within one run.
    pub hash: u64,
}

impl Content {
    pub fn of(payload: &[u8]) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(payload);
        Self { bytes: payload.len(), hash }
    }
}
