//! Per-connection resource accounting, shared between the socket and the requests on it.
//!
//! The budget tracks whether the connection has made a request, which identity it counts against,
//! its unauthenticated requests, and the memory held by its requests and replies. The memory limit
//! keeps one caller from exhausting the node's [`MemoryBudget`], to which the same bytes are charged.
//!
//! Memory is charged by wrapping a `Bytes` in an owner that releases the charge when the last clone
//! is dropped. Messages below `UNCOUNTED_BYTES` are not charged, because the limit on concurrent
//! streams already bounds their total size.

use std::{
    any::Any,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use thiserror::Error;

use crate::{
    Charge, MemoryBudget, MemoryUse,
    identity_limiter::{IdentityLimiter, IdentityPermit},
    limits::{RESPONSE_LIMIT_FACTOR, UNCOUNTED_BYTES},
    unauthenticated_limiter::{UnauthenticatedLimiter, UnauthenticatedRequest},
};

/// A shared handle to one connection's accounting. The default handle counts nothing.
#[derive(Debug, Clone, Default)]
pub struct ConnectionBudget(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    is_active: AtomicBool,
    has_received: AtomicBool,
    has_streamed: AtomicBool,
    kept: OnceLock<Box<dyn Any + Send + Sync>>,
    /// The number of bytes read from the socket. It wraps around.
    reads: AtomicU32,
    identity: OnceLock<IdentityPermit>,
    /// The memory limit in bytes.
    max_bytes: u64,
    node: MemoryBudget,
    /// The bytes of partially received requests. They are counted separately, so that complete
    /// requests cannot prevent partial ones from finishing.
    arriving: AtomicU64,
    /// The bytes of requests in progress and of replies that the client has not read.
    held: AtomicU64,
    unauthenticated: Arc<UnauthenticatedLimiter>,
}

/// The memory limit that has been reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum OverLimit {
    #[error("the connection has reached its memory limit")]
    Connection,
    #[error("the node has reached its memory limit")]
    Node,
}

impl ConnectionBudget {
    /// The default budget, as a constant that can be borrowed.
    pub const UNCOUNTED: Self = Self(None);

    /// Creates a budget with a memory limit of `max_bytes` bytes, or without a limit if it is
    /// `None`.
    pub fn new(max_bytes: Option<u64>) -> Self {
        Self::within(MemoryBudget::default(), max_bytes)
    }

    /// Like [`Self::new`], but all memory also counts against `node`.
    pub fn within(node: MemoryBudget, max_bytes: Option<u64>) -> Self {
        Self(Some(Arc::new(Shared {
            is_active: AtomicBool::default(),
            has_received: AtomicBool::default(),
            has_streamed: AtomicBool::default(),
            kept: OnceLock::new(),
            reads: AtomicU32::default(),
            identity: OnceLock::new(),
            max_bytes: max_bytes.unwrap_or(u64::MAX),
            node,
            arriving: AtomicU64::default(),
            held: AtomicU64::default(),
            unauthenticated: Arc::new(UnauthenticatedLimiter::new()),
        })))
    }

    /// Returns the node's budget, unless this handle counts nothing.
    pub fn node(&self) -> Option<&MemoryBudget> {
        Some(&self.0.as_ref()?.node)
    }

    /// Records the connection's first request, which disables the first-request timeout.
    pub fn mark_active(&self) {
        if let Some(shared) = &self.0 {
            shared.is_active.store(true, Relaxed);
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| shared.is_active.load(Relaxed))
    }

    /// Records that the connection carries a streamed reply, whose reader may be far behind.
    pub fn mark_streaming(&self) {
        if let Some(shared) = &self.0 {
            shared.has_streamed.store(true, Relaxed);
        }
    }

    pub(crate) fn has_streamed(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.has_streamed.load(Relaxed))
    }

    /// Keeps `guard` until the connection and its requests have ended, unless it already keeps one.
    pub fn keep_until_closed(&self, guard: impl Any + Send + Sync) {
        if let Some(shared) = &self.0 {
            shared.kept.get_or_init(|| Box::new(guard));
        }
    }

    /// Records that bytes have arrived.
    pub(crate) fn note_received(&self, bytes: usize) {
        if let Some(shared) = &self.0 {
            shared.has_received.store(true, Relaxed);
        }
        self.note_progress(bytes);
    }

    /// Adds `bytes` to [`Self::reads`], even if they cannot be read yet.
    pub(crate) fn note_progress(&self, bytes: usize) {
        if let Some(shared) = &self.0 {
            // Only the task that reads the socket writes this, so no atomic addition is needed.
            shared.reads.store(shared.reads.load(Relaxed).wrapping_add(bytes as u32), Relaxed);
        }
    }

    /// Returns about how many bytes have arrived. It wraps around.
    pub fn reads(&self) -> u32 {
        self.0.as_ref().map_or(0, |shared| shared.reads.load(Relaxed))
    }

    /// Returns true if bytes have arrived since the previous call.
    pub fn has_received(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.has_received.swap(false, Relaxed))
    }

    /// Counts the connection against `name`, unless it already counts against an identity. Returns
    /// false if `name` has reached its connection limit.
    pub fn admit_identity(&self, name: &str, limiter: &IdentityLimiter) -> bool {
        let Some(shared) = &self.0 else { return true };
        if shared.identity.get().is_some() {
            return true;
        }
        // If two first requests race, only one permit is stored and the other is released.
        limiter.admit(name).map(|permit| shared.identity.set(permit)).is_some()
    }

    /// Counts an unauthenticated request until the returned guard is dropped. Returns `None` if the
    /// connection has too many.
    pub fn admit_unauthenticated(&self) -> Option<UnauthenticatedRequest> {
        match &self.0 {
            Some(shared) => shared.unauthenticated.admit(),
            None => Some(UnauthenticatedRequest(None)),
        }
    }

    /// Returns true if new credentials may be verified now. Verification is throttled after
    /// repeated failures.
    pub fn may_try_credentials(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| shared.unauthenticated.may_check())
    }

    /// Records the result of verifying credentials.
    pub fn tried_credentials(&self, accepted: bool) {
        if let Some(shared) = &self.0 {
            shared.unauthenticated.checked(accepted);
        }
    }

    /// Charges a request payload to the connection until the returned buffer is dropped.
    ///
    /// # Errors
    ///
    /// Returns [`OverLimit`] if the connection is at its limit, even if the payload is small, or if the node
    /// has no memory for a large one.
    pub fn hold_request(&self, payload: Bytes) -> Result<Bytes, OverLimit> {
        let is_refused = |node: &MemoryBudget| !node.admits(MemoryUse::Call, payload.len() as u64);
        if payload.len() >= UNCOUNTED_BYTES && self.node().is_some_and(is_refused) {
            return Err(OverLimit::Node);
        }
        self.hold(payload, 1)
    }

    /// Charges a reply to the connection until the returned buffer is dropped. Replies have a
    /// higher limit so that running requests can finish, and small replies are always accepted.
    ///
    /// # Errors
    ///
    /// Returns [`OverLimit`] if the connection is at that higher limit.
    pub fn hold_response(&self, answer: Bytes) -> Result<Bytes, OverLimit> {
        if answer.len() < UNCOUNTED_BYTES { Ok(answer) } else { self.hold(answer, RESPONSE_LIMIT_FACTOR) }
    }

    fn hold(&self, bytes: Bytes, limit_factor: u64) -> Result<Bytes, OverLimit> {
        let Some(shared) = &self.0 else { return Ok(bytes) };
        if shared.held.load(Relaxed) >= shared.max_bytes.saturating_mul(limit_factor) {
            return Err(OverLimit::Connection);
        }
        Ok(Self::count(shared, bytes))
    }

    /// Charges a copy of a reply that [`Self::hold_response`] has already accepted, without
    /// checking the limit again.
    pub fn hold_copy(&self, answer: Bytes) -> Bytes {
        match &self.0 {
            Some(shared) => Self::count(shared, answer),
            None => answer,
        }
    }

    fn count(shared: &Arc<Shared>, bytes: Bytes) -> Bytes {
        if bytes.len() < UNCOUNTED_BYTES {
            return bytes;
        }
        shared.held.fetch_add(bytes.len() as u64, Relaxed);
        Bytes::from_owner(HeldBytes {
            _charge: shared.node.charge(bytes.len() as u64),
            bytes,
            by: Arc::clone(shared),
        })
    }
}

/// A buffer that is charged to a connection until it is dropped.
struct HeldBytes {
    bytes: Bytes,
    by: Arc<Shared>,
    _charge: Charge,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.by.held.fetch_sub(self.bytes.len() as u64, Relaxed);
    }
}

/// Charges a partially received request to its connection and its node until it is dropped.
#[derive(Debug)]
pub struct PartialRequest {
    budget: ConnectionBudget,
    purpose: MemoryUse,
    /// `None` while the request is small.
    charge: Option<Charge>,
}

impl PartialRequest {
    pub fn new(budget: ConnectionBudget) -> Self {
        Self::for_use(budget, MemoryUse::Call)
    }

    pub fn for_use(budget: ConnectionBudget, purpose: MemoryUse) -> Self {
        Self { budget, purpose, charge: None }
    }

    fn counted(&self) -> u64 {
        self.charge.as_ref().map_or(0, Charge::bytes)
    }

    /// Sets the number of bytes that the request currently needs.
    ///
    /// # Errors
    ///
    /// Fails, leaving the charge unchanged, if the connection's partial requests together would exceed
    /// the limit, or the node has no memory for this one.
    pub fn resize(&mut self, bytes: u64) -> Result<(), OverLimit> {
        let bytes = if bytes < UNCOUNTED_BYTES as u64 { 0 } else { bytes };
        let previous = self.counted();
        let Some(shared) = self.budget.0.as_ref().filter(|_| bytes != previous) else { return Ok(()) };
        if let Some(more) = bytes.checked_sub(previous) {
            if shared.arriving.load(Relaxed).saturating_add(more) > shared.max_bytes {
                return Err(OverLimit::Connection);
            }
            // A request that already has most of the memory in use is not waiting for others.
            if !shared.node.admits(self.purpose, bytes) && 2 * previous < shared.node.used() {
                return Err(OverLimit::Node);
            }
        }
        shared.arriving.fetch_add(bytes.wrapping_sub(previous), Relaxed);
        self.charge.get_or_insert_with(|| shared.node.charge(0)).resize(bytes);
        Ok(())
    }
}

impl Drop for PartialRequest {
    fn drop(&mut self) {
        // Shrinking cannot fail.
        let _ = self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAX: u64 = 10 * UNCOUNTED_BYTES as u64;

    fn payload(pieces: usize) -> Bytes {
        Bytes::from(vec![7; pieces * UNCOUNTED_BYTES])
    }

    fn count(budget: &ConnectionBudget) -> (u64, u64) {
        let shared = budget.0.as_ref().unwrap();
        (shared.arriving.load(Relaxed), shared.held.load(Relaxed))
    }

    #[test]
    fn full_budget_rejects_requests_but_accepts_responses() {
        let budget = ConnectionBudget::new(Some(MAX));
        let first = budget.hold_request(payload(10)).unwrap();
        assert_eq!(first, payload(10), "payload should be unchanged");
        assert_eq!(budget.hold_request(Bytes::from_static(b"small")), Err(OverLimit::Connection));
        let answer = budget.hold_response(payload(10)).unwrap();
        assert_eq!(budget.hold_response(payload(1)), Err(OverLimit::Connection));
        let copy = budget.hold_copy(payload(1));
        assert_eq!(count(&budget).1, 21 * UNCOUNTED_BYTES as u64, "copy should count against the budget");
        drop(copy);
        assert!(budget.hold_response(Bytes::from_static(b"small")).is_ok());
        let part = answer.slice(..9);
        drop((first, answer));
        assert!(budget.hold_request(payload(1)).is_err(), "slice should keep the whole payload charged");
        drop(part);
        assert_eq!(count(&budget), (0, 0));
    }

    #[test]
    fn complete_requests_do_not_block_partial_requests() {
        let budget = ConnectionBudget::new(Some(MAX));
        let _there = budget.hold_request(payload(10)).unwrap();
        let [mut one, mut other] = [0, 0].map(|_| PartialRequest::new(budget.clone()));
        assert!(one.resize(MAX).is_ok());
        assert_eq!(other.resize(UNCOUNTED_BYTES as u64), Err(OverLimit::Connection));
        assert!(other.resize(UNCOUNTED_BYTES as u64 - 1).is_ok());
        drop(one);
        assert!(other.resize(MAX).is_ok());
    }

    #[test]
    fn connections_share_the_memory_of_their_node() {
        let node = MemoryBudget::new(16 * UNCOUNTED_BYTES as u64);
        let [one, other] = [(); 2].map(|()| ConnectionBudget::within(node.clone(), Some(MAX)));
        let held = one.hold_request(payload(8)).unwrap();
        assert_eq!(other.hold_request(payload(1)), Err(OverLimit::Node));
        assert_eq!(PartialRequest::new(other.clone()).resize(MAX), Err(OverLimit::Node));
        assert!(other.hold_request(Bytes::from_static(b"small")).is_ok());
        let reply = other.hold_response(payload(9)).expect("a reply that has arrived should be kept");
        assert_eq!(node.used(), 17 * UNCOUNTED_BYTES as u64);
        drop((held, reply));
        assert_eq!(node.used(), 0);
    }

    #[test]
    fn unlimited_budget_accepts_any_size() {
        for budget in [ConnectionBudget::default(), ConnectionBudget::new(None)] {
            let all: Result<Vec<_>, _> = (0..100).map(|_| budget.hold_response(payload(1))).collect();
            assert!(all.is_ok() && PartialRequest::new(budget).resize(1 << 40).is_ok());
        }
    }

    proptest! {
        #[test]
        fn budget_is_released_on_drop(
            steps in prop::collection::vec((0..3_usize, 0..4 * UNCOUNTED_BYTES as u64), 0..40),
        ) {
            let budget = ConnectionBudget::new(Some(MAX));
            let mut arriving = [0; 3].map(|_| PartialRequest::new(budget.clone()));
            let mut held = Vec::new();
            for (which, bytes) in steps {
                let _ = arriving[which].resize(bytes);
                held.extend(budget.hold_request(vec![1; bytes as usize].into()));
                prop_assert_eq!(count(&budget).0, arriving.iter().map(PartialRequest::counted).sum::<u64>());
            }
            drop((arriving, held));
            prop_assert_eq!(count(&budget), (0, 0));
        }
    }
}
