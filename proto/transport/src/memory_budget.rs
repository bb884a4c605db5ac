//! A node's budget for the memory that it holds on behalf of its clients.
//!
//! Everything is counted in one total, but each [`MemoryUse`] is admitted only up to its own fill level.
//! New work stops first, so the replies of the calls in flight always have room to arrive, and nodes cannot
//! wait for each other in a cycle. Memory that is already in use is charged without a check.
//!
//! Uses that can last indefinitely are confined to a [part](MemoryBudget::part) of the budget.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::time::sleep;

use crate::limits::{CALL_HEADROOM_FACTOR, MEMORY_RECHECK, RESERVED_CALLS, UNCOUNTED_BYTES};

/// What memory is needed for, in the order in which the uses are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryUse {
    /// A listing, or the backlog of a slow subscriber.
    Bulk,
    /// A request. The larger it is, the more room it must leave, so that it cannot crowd out smaller ones.
    Call,
    /// A message of a stream, whose calls can be refused only once it has arrived.
    StreamMessage,
    /// A large reply from a local device.
    DeviceReply,
    /// A large reply from another node, or the events of a subscriber that is only slightly behind.
    Delivery,
}

impl MemoryUse {
    /// Returns the fill level up to which this use is admitted, in eighths of the budget.
    fn eighths(self) -> u64 {
        match self {
            Self::Bulk => 4,
            Self::Call => 5,
            Self::StreamMessage => 6,
            Self::DeviceReply => 7,
            Self::Delivery => 8,
        }
    }
}

/// A handle to a budget. Clones share it, and the default has no limit.
#[derive(Debug, Clone)]
pub struct MemoryBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limit: u64,
    used: AtomicU64,
    /// The budget of which this one is a part.
    whole: Option<MemoryBudget>,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl MemoryBudget {
    /// The delay that a refusal suggests. Memory is freed when calls end, which most do sooner.
    pub const RETRY_AFTER: Duration = Duration::from_millis(500);

    pub fn new(limit: u64) -> Self {
        Self(Arc::new(Shared { limit, used: AtomicU64::new(0), whole: None }))
    }

    /// Returns a budget of `limit` bytes whose charges also count against this one.
    #[must_use]
    pub fn part(&self, limit: u64) -> Self {
        Self(Arc::new(Shared { limit, used: AtomicU64::new(0), whole: Some(self.clone()) }))
    }

    pub fn limit(&self) -> u64 {
        self.0.limit
    }

    pub fn used(&self) -> u64 {
        self.0.used.load(Relaxed)
    }

    /// Returns whether `bytes` more fit. A size counts as at most an eighth of the budget, so that a payload
    /// of any size is admitted eventually.
    pub fn admits(&self, purpose: MemoryUse, bytes: u64) -> bool {
        let eighth = self.0.limit / 8;
        let headroom =
            if purpose == MemoryUse::Call { bytes.saturating_mul(CALL_HEADROOM_FACTOR) } else { 0 };
        self.used() + bytes.min(eighth) + headroom.min(eighth) <= eighth * purpose.eighths()
            && self.0.whole.as_ref().is_none_or(|whole| whole.admits(purpose, bytes))
    }

    /// Returns whether a call with a payload of `bytes` is admitted beside `in_flight` others. A few small
    /// calls may exceed the budget by an eighth, so that clients that hold large payloads cannot stop them.
    pub fn admits_call(&self, bytes: u64, in_flight: usize) -> bool {
        if bytes >= UNCOUNTED_BYTES as u64 {
            return self.admits(MemoryUse::Call, bytes);
        }
        self.admits(MemoryUse::Call, 0) || (in_flight < RESERVED_CALLS && self.used() / 9 < self.0.limit / 8)
    }

    /// Adds `bytes`, which wrap around for a release.
    fn add(&self, bytes: u64) {
        self.0.used.fetch_add(bytes, Relaxed);
        if let Some(whole) = &self.0.whole {
            whole.add(bytes);
        }
    }

    /// Charges `bytes`, even if they exceed the budget.
    pub fn charge(&self, bytes: u64) -> Charge {
        let mut charge = Charge { budget: self.clone(), bytes: 0 };
        charge.resize(bytes);
        charge
    }

    /// Charges `bytes` if they are [admitted](Self::admits). Threads that race can exceed the level by one
    /// charge each.
    pub fn try_charge(&self, purpose: MemoryUse, bytes: u64) -> Option<Charge> {
        self.admits(purpose, bytes).then(|| self.charge(bytes))
    }

    /// Waits until `bytes` are admitted, and charges them. It polls, so that a release costs no more than a
    /// subtraction.
    pub async fn charge_when_free(&self, purpose: MemoryUse, bytes: u64) -> Charge {
        while !self.admits(purpose, bytes) {
            sleep(MEMORY_RECHECK).await;
        }
        self.charge(bytes)
    }

    /// Charges `bytes` until the returned buffer and its slices are dropped.
    pub fn hold(&self, bytes: Bytes) -> Bytes {
        if bytes.len() < UNCOUNTED_BYTES {
            return bytes;
        }
        Bytes::from_owner(Charged { _charge: self.charge(bytes.len() as u64), bytes })
    }
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Bytes that count against a budget until this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: MemoryBudget,
    bytes: u64,
}

impl Charge {
    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Keeps this charge until `stream` is dropped.
    pub fn held_by<S: Stream>(self, stream: S) -> impl Stream<Item = S::Item> {
        stream.inspect(move |_| {
            let _held = &self;
        })
    }

    /// Changes the size, even if it then exceeds the budget.
    pub fn resize(&mut self, bytes: u64) {
        let previous = mem::replace(&mut self.bytes, bytes);
        if bytes != previous {
            self.budget.add(bytes.wrapping_sub(previous));
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::{MemoryUse::*, *};

    #[test]
    fn uses_are_refused_in_order_until_memory_is_released() {
        let budget = MemoryBudget::new(800);
        let fill = |purpose| std::iter::from_fn(|| budget.try_charge(purpose, 50)).collect::<Vec<_>>();
        let charges = [Bulk, Call, StreamMessage, DeviceReply, Delivery].map(fill);
        assert_eq!(charges.each_ref().map(Vec::len), [8, 0, 4, 2, 2]);
        drop(charges);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn large_requests_leave_room_for_smaller_ones() {
        let budget = MemoryBudget::new(80 << 20);
        let fill = |bytes| std::iter::from_fn(|| budget.try_charge(Call, bytes)).collect::<Vec<_>>();
        let charges = [10 << 20, 64 << 10, 8 << 10].map(fill);
        assert_eq!(charges.each_ref().map(Vec::len), [4, 96, 448]);
    }

    #[test]
    fn few_small_calls_are_admitted_beside_stuck_payloads() {
        let budget = MemoryBudget::new(80 << 20);
        let mut stuck = budget.charge(80 << 20);
        assert!(budget.admits_call(100, RESERVED_CALLS - 1));
        assert!(!budget.admits_call(100, RESERVED_CALLS) && !budget.admits_call(8 << 10, 0));
        stuck.resize(90 << 20);
        assert!(!budget.admits_call(100, 0));
    }

    #[test]
    fn part_is_limited_by_its_own_size_and_by_the_whole() {
        let whole = MemoryBudget::new(800);
        let part = whole.part(200);
        let charges: Vec<_> = std::iter::from_fn(|| part.try_charge(Delivery, 25)).collect();
        assert_eq!((part.used(), whole.used()), (200, 200));
        drop(charges);
        let _others = whole.charge(800);
        assert!(part.used() == 0 && !part.admits(Delivery, 25));
    }

    #[tokio::test(start_paused = true)]
    async fn payload_larger_than_the_budget_waits_for_the_previous_one() {
        let budget = MemoryBudget::new(800);
        let first = budget.try_charge(Bulk, 5_000).unwrap();
        let mut second = Box::pin(budget.charge_when_free(Bulk, 5_000));
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert_eq!(second.await.bytes(), 5_000);
    }

    #[test]
    fn slice_keeps_its_buffer_charged() {
        let budget = MemoryBudget::default();
        let slice = budget.hold(vec![0; UNCOUNTED_BYTES].into()).slice(..1);
        assert_eq!(budget.used(), UNCOUNTED_BYTES as u64);
        drop(slice);
        assert_eq!(budget.used(), 0);
    }
}
