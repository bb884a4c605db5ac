//! The part of a node's memory budget for the large replies of its devices, from their first chunk until
//! they have reached their origin.
//!
//! A quarter of it is set aside for the connections' flow control windows, within which
//! agents may send data without waiting for credit. The rest is used for credit. Each grant of
//! credit covers a whole reply, and grants are made in order of arrival across all connections. The
//! two parts are separate so that unused windows can never block credit.

use std::sync::Arc;

use rollcall_session::Payload;
use rollcall_transport::{Charge, MemoryBudget, MemoryUse};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory for one reply, which is released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    credit: OwnedSemaphorePermit,
    charge: Charge,
}

impl Reservation {
    /// Releases all but `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: u64) {
        let unused = self.credit.num_permits().saturating_sub(bytes as usize);
        drop(self.credit.split(unused));
        self.charge.resize(bytes.min(self.charge.bytes()));
    }

    /// Keeps the credit for as long as `payload` waits for a link. The link or the caller's connection
    /// charges the node's budget from now on.
    pub(crate) fn keep_with(self, payload: Payload) -> Payload {
        payload.holding(self.credit)
    }
}

/// A handle to the node's reply memory budget. Clones share the same budget.
#[derive(Debug, Clone)]
pub(crate) struct ReplyMemory {
    windows: Arc<Semaphore>,
    window_bytes: usize,
    credit: Arc<Semaphore>,
    credit_bytes: usize,
    node: MemoryBudget,
}

impl ReplyMemory {
    pub(crate) fn new(bytes: usize, node: MemoryBudget) -> Self {
        let bytes = bytes.min(Semaphore::MAX_PERMITS);
        let window_bytes = bytes / 4;
        let credit_bytes = bytes - window_bytes;
        let pool = |bytes| Arc::new(Semaphore::new(bytes));
        Self { windows: pool(window_bytes), window_bytes, credit: pool(credit_bytes), credit_bytes, node }
    }

    /// Returns `true` if less than half of the budget for windows is in use.
    pub(crate) fn has_spare_windows(&self) -> bool {
        self.windows.available_permits() > self.window_bytes / 2
    }

    /// Reserves `bytes` for a window, if they are available.
    pub(crate) fn try_reserve_window(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        let window = Arc::clone(&self.windows).try_acquire_many_owned(bytes).ok();
        window.filter(|_| self.node.admits(MemoryUse::DeviceReply, bytes.into()))
    }

    /// Reserves memory for a reply of `bytes` bytes. Returns `None` if the memory is not available
    /// immediately.
    pub(crate) fn try_reserve_reply(&self, bytes: u64) -> Option<Reservation> {
        let credit = Arc::clone(&self.credit).try_acquire_many_owned(self.charge(bytes)).ok()?;
        Some(Reservation { credit, charge: self.node.try_charge(MemoryUse::DeviceReply, bytes)? })
    }

    /// Reserves memory for a reply of `bytes` bytes, waiting until it is available.
    pub(crate) async fn reserve_reply(self, bytes: u64) -> Option<Reservation> {
        let charge = self.charge(bytes);
        // This fails only if the semaphore is closed, which it never is.
        let credit = self.credit.acquire_many_owned(charge).await.ok()?;
        Some(Reservation { credit, charge: self.node.charge_when_free(MemoryUse::DeviceReply, bytes).await })
    }

    /// Returns the number of bytes that are reserved.
    pub(crate) fn reserved(&self) -> usize {
        let free = self.windows.available_permits() + self.credit.available_permits();
        self.window_bytes + self.credit_bytes - free
    }

    /// Returns the number of bytes to reserve for a reply, capped at the budget for credit. A
    /// larger reply thus reserves that entire budget instead of waiting forever.
    fn charge(&self, bytes: u64) -> u32 {
        u32::try_from(bytes.min(self.credit_bytes as u64)).unwrap_or(u32::MAX)
    }
}
