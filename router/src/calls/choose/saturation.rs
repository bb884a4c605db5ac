//! Limits the attempts that are spent on searching groups which have no spare capacity.
//!
//! A search that finds room is free. One that ends in a queue or fails is charged to its group's
//! budget, which every call to the group refills a little.

use std::{
    hash::BuildHasher,
    sync::atomic::{AtomicBool, Ordering},
};

use rollcall_registry::rng::RandomState;
use rollcall_session::RetryBudget;

use crate::{limits, model::call::Call};

/// The budgets, of which each group uses one, selected by a hash.
pub(in crate::calls) struct Saturation {
    budgets: Box<[RetryBudget]>,
    hasher: RandomState,
    /// Until the first charge, all budgets are full and calls need not look them up.
    was_charged: AtomicBool,
}

impl Saturation {
    pub(in crate::calls) fn new() -> Self {
        let budget = |_| RetryBudget::new(limits::REROUTE_BUDGET, limits::RETRY_EARNS_MILLI);
        let budgets = (0..limits::REROUTE_BUDGETS).map(budget).collect();
        Self { budgets, hasher: RandomState::default(), was_charged: false.into() }
    }

    /// Adds the call's contribution to its group's budget, and returns whether that is exhausted.
    pub(super) fn enter(&self, call: &Call) -> bool {
        self.was_charged.load(Ordering::Relaxed) && {
            let budget = self.budget(call);
            budget.earn();
            !budget.has_token()
        }
    }

    pub(super) fn charge(&self, call: &Call, attempts: u8) {
        self.was_charged.store(true, Ordering::Relaxed);
        let budget = self.budget(call);
        for _ in 0..attempts {
            budget.take();
        }
    }

    fn budget(&self, call: &Call) -> &RetryBudget {
        &self.budgets[self.hasher.hash_one((&call.namespace, &call.group)) as usize % self.budgets.len()]
    }
}
