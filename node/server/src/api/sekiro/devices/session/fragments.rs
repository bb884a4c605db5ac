//! Reassembles fragmented replies. The 2020 and 2021 versions of Sekiro's browser client split a
//! long reply into messages of 5,120 UTF-16 code units.
//!
//! A split can fall inside a surrogate pair, so fragments are stored as bytes and decoded only when
//! all have arrived.

use std::collections::BTreeMap;

use crate::api::sekiro::{json, text};

/// The smallest average fragment size that is supported. Bounds the number of fragments.
const FRAGMENT_BYTES: usize = 1024;
/// The memory that a fragment takes in addition to its content.
const OVERHEAD_BYTES: usize = 64;

/// One message of a split reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::api::sekiro::devices) struct Fragment {
    pub(in crate::api::sekiro::devices) index: usize,
    /// The number of fragments of the reply.
    pub(in crate::api::sekiro::devices) total: usize,
    /// The content as WTF-8, which is UTF-8 that can hold lone surrogates.
    pub(in crate::api::sekiro::devices) content: Vec<u8>,
}

/// The fragments of one reply that have arrived, in any order.
#[derive(Default)]
pub(super) struct Fragments {
    contents: BTreeMap<usize, Vec<u8>>,
    total: usize,
    bytes: usize,
}

impl Fragments {
    /// The memory in use.
    pub(super) fn memory(&self) -> usize {
        self.bytes + self.contents.len() * OVERHEAD_BYTES
    }

    /// True if `fragment` is the last one missing.
    pub(super) fn is_completed_by(&self, fragment: &Fragment) -> bool {
        self.contents.len() + 1 == fragment.total
    }

    /// Adds a fragment, and returns the reply once it is complete.
    ///
    /// # Errors
    /// Fails if the reply is malformed or longer than `limit` bytes.
    pub(super) fn push(&mut self, fragment: Fragment, limit: usize) -> Result<Option<String>, String> {
        let Fragment { index, total, content } = fragment;
        self.bytes += content.len();
        if self.bytes > limit || total > limit / FRAGMENT_BYTES + 1 {
            return Err(format!(
                "the reply in {total} fragments is too large for the limit of {limit} bytes (see `max_payload`)"
            ));
        }
        if self.contents.is_empty() {
            self.total = total;
        }
        if total != self.total || index >= total || self.contents.insert(index, content).is_some() {
            return Err(format!("fragment {index} of {total} is repeated or does not match the others"));
        }
        if self.contents.len() < total {
            return Ok(None);
        }
        let joined = std::mem::take(self).contents.into_values().collect::<Vec<_>>().concat();
        let reply = text::from_wtf8(&joined).ok_or("the joined fragments are not valid UTF-8")?;
        json::validate(&reply)
            .map_err(|error| format!("the joined fragments are not valid JSON: {error}"))?;
        Ok(Some(reply))
    }
}
