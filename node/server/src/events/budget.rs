//! Divides the memory for buffered events among namespaces.
//!
//! Each subscriber's buffer (its mailbox) may always hold
//! [`SUBSCRIBER_SHARE_BYTES`](crate::limits::SUBSCRIBER_SHARE_BYTES). Only bytes beyond that are
//! charged here, so subscribers that keep up touch no shared counter.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use compact_str::CompactString;
use rollcall_registry::model::policy::Share;
use rollcall_transport::MemoryBudget;

use crate::limits::SUBSCRIBERS_BYTES;

/// The accounts of all namespaces that have a mailbox.
#[derive(Debug, Default)]
pub(super) struct Budget {
    memory: MemoryBudget,
    total: Arc<AtomicU64>,
    accounts: BTreeMap<CompactString, Arc<Account>>,
}

impl Budget {
    pub(super) fn new(memory: MemoryBudget) -> Self {
        Self { memory, ..Self::default() }
    }

    /// Returns the account of `namespace`, creating it if needed.
    pub(super) fn account(&mut self, namespace: &str) -> Arc<Account> {
        self.accounts.retain(|_, account| Arc::strong_count(account) > 1);
        let new = || {
            Arc::new(Account {
                used: AtomicU64::new(0),
                total: Arc::clone(&self.total),
                memory: self.memory.clone(),
            })
        };
        Arc::clone(self.accounts.entry(namespace.into()).or_insert_with(new))
    }

    /// Returns the bytes charged to each namespace, omitting namespaces without a charge.
    #[cfg(test)]
    pub(super) fn usage(&self) -> Vec<(CompactString, u64)> {
        let all = self.accounts.iter().map(|(name, account)| (name.clone(), account.used.load(Relaxed)));
        all.filter(|(_, used)| *used > 0).collect()
    }
}

/// The bytes charged to one namespace.
#[derive(Debug, Default)]
pub(super) struct Account {
    used: AtomicU64,
    total: Arc<AtomicU64>,
    /// The part of the node's budget for events.
    pub(super) memory: MemoryBudget,
}

impl Account {
    /// Charges `bytes` if the namespace's fair share allows it. Concurrent callers can exceed the
    /// share by one event each.
    pub(super) fn try_charge(&self, bytes: usize) -> bool {
        if bytes == 0 {
            return true;
        }
        let (total_used, used) = (self.total.load(Relaxed), self.used.load(Relaxed));
        let capacity = (SUBSCRIBERS_BYTES as u64).min(self.memory.limit() / 2);
        let share = Share { capacity, total_used, used, quota: None };
        let is_allowed = share.allows(bytes as u64);
        if is_allowed {
            self.used.fetch_add(bytes as u64, Relaxed);
            self.total.fetch_add(bytes as u64, Relaxed);
        }
        is_allowed
    }

    /// Releases bytes that were charged.
    pub(super) fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.used.fetch_sub(bytes as u64, Relaxed);
            self.total.fetch_sub(bytes as u64, Relaxed);
        }
    }
}
