//! Storage for the calls of one session. The parent module implements the transitions between
//! phases.

use std::time::Duration;

use compact_str::CompactString;
use rollcall_registry::model::ids::Epoch;
use slab::Slab;
use tokio::time::Instant;

use crate::model::{call_token::CallToken, delivery::OnLoss};

/// Identifies a call within its session: a sequence number in the high 32 bits and the slab key in
/// the low 32 bits. A tag is not reused within 2^32 calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Tag(pub(crate) u64);

impl Tag {
    fn new(index: usize, sequence: u32) -> Self {
        Self(u64::from(sequence) << 32 | index as u64)
    }

    fn index(self) -> usize {
        (self.0 & u64::from(u32::MAX)) as usize
    }
}

/// The phase of a call. `since` is when the phase began, and `queued` and `write` are the durations
/// of earlier phases.
#[derive(Debug)]
pub(crate) enum Phase<C> {
    /// Waiting for capacity on the device.
    Queued { content: C, since: Instant },
    /// Has capacity and is waiting for the transport.
    Ready { content: C, queued: Duration, since: Instant },
    /// Taken by the transport.
    Written { queued: Duration, write: Duration, since: Instant },
    /// Abandoned by the caller, but the device has not yet confirmed that it stopped.
    Cancelling { since: Instant },
}

impl<W, C> Entry<W, C> {
    pub(crate) fn tag(&self) -> Tag {
        self.tag
    }

    /// Returns `true` if the call counts against the device's capacity.
    pub(crate) fn occupies(&self) -> bool {
        !self.is_stream_request && self.phase.occupies()
    }
}

impl<C> Phase<C> {
    /// Returns `true` if a call in this phase counts against the device's capacity.
    pub(crate) fn occupies(&self) -> bool {
        match self {
            Self::Queued { .. } => false,
            Self::Ready { .. } | Self::Written { .. } | Self::Cancelling { .. } => true,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Entry<W, C> {
    tag: Tag,
    pub(crate) token: CallToken,
    pub(crate) on_loss: OnLoss,
    pub(crate) is_stream_request: bool,
    /// Empty until the call has been written.
    pub(crate) action: CompactString,
    /// The session's epoch when the call was written, or 0 until then.
    pub(crate) epoch: Epoch,
    /// `None` in [`Phase::Cancelling`], when the caller has already received a failure.
    pub(crate) waiter: Option<W>,
    pub(crate) deadline: Instant,
    pub(crate) phase: Phase<C>,
    /// The content, if the call returns to the queue when the device refuses it as busy.
    pub(crate) copy: Option<C>,
}

/// The immutable properties of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallInfo {
    pub(crate) token: CallToken,
    pub(crate) deadline: Instant,
    pub(crate) on_loss: OnLoss,
}

/// A session's calls, indexed by tag.
#[derive(Debug)]
pub(crate) struct CallTable<W, C> {
    entries: Slab<Entry<W, C>>,
    sequence: u32,
    /// A lower bound on all deadlines, which lets most sweeps skip the scan.
    earliest: Option<Instant>,
}

impl<W, C> CallTable<W, C> {
    pub(crate) fn new() -> Self {
        Self { entries: Slab::new(), sequence: 0, earliest: None }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn insert(&mut self, waiter: W, named: CallInfo, phase: Phase<C>) -> Tag {
        let CallInfo { token, deadline, on_loss } = named;
        self.sequence = self.sequence.wrapping_add(1);
        let vacant = self.entries.vacant_entry();
        let tag = Tag::new(vacant.key(), self.sequence);
        vacant.insert(Entry {
            tag,
            token,
            on_loss,
            is_stream_request: false,
            action: CompactString::const_new(""),
            epoch: Epoch(0),
            waiter: Some(waiter),
            deadline,
            phase,
            copy: None,
        });
        self.earliest = Some(self.earliest.map_or(deadline, |earliest| earliest.min(deadline)));
        tag
    }

    pub(crate) fn get_mut(&mut self, tag: Tag) -> Option<&mut Entry<W, C>> {
        self.entries.get_mut(tag.index()).filter(|entry| entry.tag == tag)
    }

    pub(crate) fn get(&self, tag: Tag) -> Option<&Entry<W, C>> {
        self.entries.get(tag.index()).filter(|entry| entry.tag == tag)
    }

    pub(crate) fn remove(&mut self, tag: Tag) -> Option<Entry<W, C>> {
        self.get(tag)?;
        self.entries.try_remove(tag.index())
    }

    /// Returns the calls that are past their deadline and still have a waiter.
    pub(crate) fn overdue(&mut self, now: Instant) -> Vec<Tag> {
        if self.earliest.is_none_or(|earliest| earliest > now) {
            return Vec::new();
        }
        let waiting =
            || self.entries.iter().filter(|(_, entry)| entry.waiter.is_some()).map(|(_, entry)| entry);
        let overdue = waiting().filter(|entry| entry.deadline <= now).map(|entry| entry.tag).collect();
        self.earliest = waiting().filter(|entry| entry.deadline > now).map(|entry| entry.deadline).min();
        overdue
    }

    /// Returns the calls that have not been sent to the device.
    pub(crate) fn unsent(&self) -> Vec<Tag> {
        let unsent = |entry: &Entry<W, C>| matches!(entry.phase, Phase::Queued { .. } | Phase::Ready { .. });
        self.entries.iter().filter(|(_, entry)| unsent(entry)).map(|(_, entry)| entry.tag).collect()
    }

    /// Returns the time of the oldest cancellation that the device has not acknowledged.
    pub(crate) fn unreturned(&self) -> Option<Instant> {
        let since = |entry: &Entry<W, C>| match entry.phase {
            Phase::Cancelling { since } => Some(since),
            Phase::Queued { .. } | Phase::Ready { .. } | Phase::Written { .. } => None,
        };
        self.entries.iter().filter_map(|(_, entry)| since(entry)).min()
    }

    /// Returns the calls that have been sent to the device.
    pub(crate) fn sent(&self) -> impl Iterator<Item = &Entry<W, C>> {
        let sent =
            |entry: &&Entry<W, C>| matches!(entry.phase, Phase::Written { .. } | Phase::Cancelling { .. });
        self.entries.iter().map(|(_, entry)| entry).filter(sent)
    }

    /// Removes and returns all calls.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Entry<W, C>> + '_ {
        self.earliest = None;
        self.entries.drain()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::model::ids::{Incarnation, NodeId};

    use super::*;

    fn due(deadline: Instant) -> CallInfo {
        let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: 1 };
        CallInfo { token, deadline, on_loss: OnLoss::Wait }
    }

    #[test]
    fn stale_tag_does_not_match_reused_slot() {
        let now = Instant::now();
        let mut table = CallTable::<&str, ()>::new();
        let first = table.insert("a", due(now), Phase::Cancelling { since: now });
        assert!(table.remove(first).is_some());
        let second = table.insert("b", due(now), Phase::Cancelling { since: now });
        assert_eq!(first.index(), second.index());
        assert!(table.remove(first).is_none());
        assert!(table.get_mut(second).is_some());
    }

    #[test]
    fn overdue_calls_are_found_regardless_of_insertion_order() {
        let now = Instant::now();
        let at = |ms| now + Duration::from_millis(ms);
        let mut table = CallTable::<u64, ()>::new();
        let tags: Vec<_> = [30, 10, 20]
            .into_iter()
            .map(|ms| table.insert(ms, due(at(ms)), Phase::Cancelling { since: now }))
            .collect();
        assert!(table.overdue(at(9)).is_empty());
        assert_eq!(table.overdue(at(20)), vec![tags[1], tags[2]]);
        table.remove(tags[1]);
        table.remove(tags[2]);
        assert!(table.overdue(at(29)).is_empty());
        assert_eq!(table.overdue(at(30)), vec![tags[0]]);
    }
}
