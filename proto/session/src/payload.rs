//! Payloads that consist of several buffers, so that chunks can be forwarded without being joined.

use std::{any::Any, cmp::Ordering, collections::VecDeque, sync::Arc};

use bytes::{Bytes, BytesMut};

/// A sequence of byte buffers. Only [`Self::into_bytes`] copies them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Payload {
    /// The first part. Empty only if the whole payload is empty.
    first: Bytes,
    /// Boxed to keep the type small: almost all payloads have one part, and thousands wait in
    /// queues.
    rest: Option<Box<Rest>>,
}

/// The parts after the first.
#[derive(Debug, Clone, Default)]
struct Rest {
    parts: VecDeque<Bytes>,
    len: u64,
    /// See [`Payload::holding`].
    guards: Vec<Arc<dyn Any + Send + Sync>>,
}

impl PartialEq for Rest {
    fn eq(&self, other: &Self) -> bool {
        self.parts == other.parts
    }
}

impl Eq for Rest {}

/// A buffer that keeps a guard alive.
struct Guarded<G>(Bytes, G);

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Payload {
    /// Returns the total length in bytes.
    pub fn len(&self) -> u64 {
        self.first.len() as u64 + self.rest.as_ref().map_or(0, |rest| rest.len)
    }

    pub fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    /// Returns the parts in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let rest = self.rest.iter().flat_map(|rest| &rest.parts);
        std::iter::once(&self.first).chain(rest).map(|part| &part[..])
    }

    pub fn push(&mut self, part: Bytes) {
        if self.first.is_empty() {
            self.first = part;
        } else if !part.is_empty() {
            let rest = self.rest.get_or_insert_default();
            rest.len += part.len() as u64;
            rest.parts.push_back(part);
        }
    }

    /// Keeps `guard` until this payload and its clones have been consumed, joined or mapped.
    #[must_use]
    pub fn holding(mut self, guard: impl Any + Send + Sync) -> Self {
        match &mut self.rest {
            Some(rest) => rest.guards.push(Arc::new(guard)),
            None => self.first = Bytes::from_owner(Guarded(self.first, guard)),
        }
        self
    }

    /// Removes up to `limit` bytes from the front of the first part. Returns an empty buffer if the
    /// payload is empty.
    pub fn take(&mut self, limit: usize) -> Bytes {
        let part = self.first.split_to(self.first.len().min(limit));
        if self.first.is_empty() {
            self.first = self.take_second().unwrap_or_default();
        }
        part
    }

    fn take_second(&mut self) -> Option<Bytes> {
        let rest = self.rest.as_mut()?;
        let part = rest.parts.pop_front()?;
        rest.len -= part.len() as u64;
        if rest.parts.is_empty() {
            self.rest = None;
        }
        Some(part)
    }

    /// Replaces each part with the result of `part`, which must have the same length. Useful for
    /// copying slices so that a large underlying buffer can be freed.
    #[must_use]
    pub fn map(self, part: impl Fn(Bytes) -> Bytes) -> Self {
        let rest = self.rest.map(|rest| {
            let parts = rest.parts.into_iter().map(&part).collect();
            Box::new(Rest { parts, len: rest.len, guards: Vec::new() })
        });
        Self { first: part(self.first), rest }
    }

    /// Returns the payload as one buffer, copying only if it has several parts.
    pub fn into_bytes(self) -> Bytes {
        let len = self.len() as usize;
        let Self { first, rest } = self;
        let Some(rest) = rest else { return first };
        let mut whole = BytesMut::with_capacity(len);
        // Consuming the parts frees each one as soon as it has been copied.
        for part in std::iter::once(first).chain(rest.parts) {
            whole.extend_from_slice(&part);
        }
        whole.freeze()
    }
}

impl From<Bytes> for Payload {
    fn from(first: Bytes) -> Self {
        Self { first, rest: None }
    }
}

/// Reassembles a payload from its chunks.
#[derive(Debug)]
pub struct Assembly {
    payload: Payload,
    expected: u64,
}

/// The state of an [`Assembly`] after a chunk was added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assembled {
    /// More chunks are expected.
    Partly,
    /// The payload is complete.
    Whole,
    /// The chunks do not add up to the announced length.
    Mismatch,
}

impl Assembly {
    /// Starts with the `first` part of a payload of `expected` bytes.
    pub fn new(first: Bytes, expected: u64) -> Self {
        Self { payload: first.into(), expected }
    }

    /// Appends a chunk and checks the length so far against the announced length.
    pub fn push(&mut self, part: Bytes, last: bool) -> Assembled {
        self.payload.push(part);
        match self.payload.len().cmp(&self.expected) {
            Ordering::Less if !last => Assembled::Partly,
            Ordering::Equal if last => Assembled::Whole,
            Ordering::Less | Ordering::Equal | Ordering::Greater => Assembled::Mismatch,
        }
    }

    /// Returns the number of bytes received so far.
    pub fn received(&self) -> u64 {
        self.payload.len()
    }

    /// Returns the parts received so far.
    pub fn into_payload(self) -> Payload {
        self.payload
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn parts_concatenate_to_original_payload(data: Vec<u8>, cuts in 1..40usize, limit in 1..40usize) {
            let mut payload = Payload::default();
            for part in data.chunks(cuts) {
                payload.push(Bytes::copy_from_slice(part));
            }
            prop_assert_eq!(payload.clone().into_bytes(), &data[..]);
            prop_assert_eq!(payload.clone().map(|part| Bytes::copy_from_slice(&part)), payload.clone());
            let mut taken = Vec::new();
            while !payload.is_empty() {
                let part = payload.take(limit);
                prop_assert!(!part.is_empty() && part.len() <= limit);
                taken.extend_from_slice(&part);
            }
            prop_assert_eq!(taken, data);
        }
    }

    #[test]
    fn guard_lasts_until_the_last_part_is_reached() {
        let (guard, mut payload) = (Arc::new(()), Payload::default());
        (0..3).for_each(|_| payload.push(Bytes::from_static(b"part")));
        let mut payload = payload.holding(Arc::clone(&guard));
        let holders = [(); 2].map(|()| (payload.take(9), Arc::strong_count(&guard)).1);
        assert_eq!(holders, [2, 1]);
    }

    #[test]
    fn payload_is_one_word_larger_than_bytes() {
        assert_eq!(size_of::<Payload>(), size_of::<Bytes>() + size_of::<usize>());
    }

    #[test]
    fn assembly_must_end_at_announced_length() {
        let part = || Bytes::from_static(b"abc");
        let mut assembly = Assembly::new(part(), 9);
        assert_eq!(assembly.push(part(), false), Assembled::Partly);
        assert_eq!(assembly.push(part(), true), Assembled::Whole);
        assert_eq!(assembly.into_payload().into_bytes(), &b"abcabcabc"[..]);
        assert_eq!(Assembly::new(part(), 9).push(part(), true), Assembled::Mismatch);
        assert_eq!(Assembly::new(part(), 6).push(part(), false), Assembled::Mismatch);
        assert_eq!(Assembly::new(part(), 5).push(part(), true), Assembled::Mismatch);
    }
}
