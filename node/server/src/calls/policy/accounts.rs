//! A bounded table of accounts. An account is the state that a `limit` or `breaker` rule keeps for
//! one group, caller or action.
//!
//! Callers choose group and action names, so they can create any number of accounts. Each namespace
//! therefore gets a fair share of the table. Once a namespace has used up its share, all of its new
//! names map to one overflow account, so invented names neither evade a limit nor affect another
//! namespace. Only namespaces with a policy have accounts, which bounds the number of overflow
//! accounts.

use std::{collections::HashMap, sync::Arc, time::Duration};

use compact_str::{CompactString, format_compact};
use parking_lot::RwLock;

use super::shares::Shares;

/// The minimum time between two scans for idle accounts. Without it, every call of a namespace that
/// has used up its share would scan the table under the write lock.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// The state of one account. It can be evicted while it is idle, that is, while it has no influence
/// on decisions.
pub(super) trait Account: Default {
    /// Returns whether the account can be evicted. `now` is relative to the same instant as in
    /// [`Accounts::get`].
    fn is_idle(&self, now: Duration) -> bool;
}

/// Accounts by name. A name begins with its namespace and a NUL character.
#[derive(Debug)]
pub(super) struct Accounts<T>(RwLock<Table<T>>);

#[derive(Debug)]
struct Table<T> {
    accounts: HashMap<CompactString, Arc<T>>,
    shares: Shares,
    next_sweep: Duration,
}

/// Extracts the namespace from an account name.
pub(super) fn namespace_of(name: &str) -> &str {
    name.split_once('\0').map_or(name, |(namespace, _)| namespace)
}

impl<T: Account> Accounts<T> {
    pub(super) fn new(capacity: usize) -> Self {
        let shares = Shares::new(capacity);
        Self(RwLock::new(Table { accounts: HashMap::new(), shares, next_sweep: Duration::ZERO }))
    }

    /// Returns the account for `name`, creating it if needed. If the namespace has exhausted its
    /// share, returns its overflow account instead.
    pub(super) fn get(&self, name: &str, now: Duration) -> Arc<T> {
        if let Some(known) = self.0.read().accounts.get(name) {
            return Arc::clone(known);
        }
        let namespace = namespace_of(name);
        let table = &mut *self.0.write();
        if table.accounts.contains_key(name) || table.has_capacity(namespace, now) {
            table.open(name.into())
        } else {
            table.open(format_compact!("{namespace}\0"))
        }
    }

    /// Like [`Self::get`], but a missing account is not added to the table.
    pub(super) fn peek(&self, name: &str) -> Arc<T> {
        let namespace = namespace_of(name);
        let table = self.0.read();
        let overflow = || {
            let is_full = !table.shares.of(namespace, None).allows(1);
            table.accounts.get(&format_compact!("{namespace}\0")).filter(|_| is_full)
        };
        table.accounts.get(name).or_else(overflow).cloned().unwrap_or_default()
    }

    /// Visits all accounts, in any order.
    pub(super) fn each(&self, mut visit: impl FnMut(&CompactString, &Arc<T>)) {
        self.0.read().accounts.iter().for_each(|(name, account)| visit(name, account));
    }

    /// Returns the number of accounts per namespace, including idle ones that await eviction.
    #[cfg(test)]
    fn usage(&self) -> Vec<(CompactString, u64)> {
        self.0.read().shares.usage()
    }
}

impl<T: Account> Table<T> {
    fn has_capacity(&mut self, namespace: &str, now: Duration) -> bool {
        if !self.shares.of(namespace, None).allows(1) && now >= self.next_sweep {
            self.next_sweep = now + SWEEP_INTERVAL;
            let is_unused = |_: &CompactString, account: &mut Arc<T>| {
                Arc::strong_count(account) == 1 && account.is_idle(now)
            };
            for (name, _) in self.accounts.extract_if(is_unused) {
                self.shares.release(namespace_of(&name), 1);
            }
        }
        self.shares.of(namespace, None).allows(1)
    }

    fn open(&mut self, name: CompactString) -> Arc<T> {
        let account = self.accounts.entry(name).or_insert_with_key(|name| {
            self.shares.take(namespace_of(name), 1);
            Arc::default()
        });
        Arc::clone(account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// An account that is busy for the first second.
    #[derive(Default)]
    struct Busy;

    impl Account for Busy {
        fn is_idle(&self, now: Duration) -> bool {
            now >= SECOND
        }
    }

    fn flooded() -> Accounts<Busy> {
        let accounts = Accounts::new(160);
        (0..1_000).for_each(|number| drop(accounts.get(&format!("greedy\0{number}"), Duration::ZERO)));
        accounts
    }

    fn are_shared(accounts: &Accounts<Busy>, names: [&str; 2], now: Duration) -> bool {
        Arc::ptr_eq(&accounts.get(names[0], now), &accounts.get(names[1], now))
    }

    #[test]
    fn namespace_overflow_does_not_affect_other_namespaces() {
        let accounts = flooded();
        assert!(are_shared(&accounts, ["greedy\0a", "greedy\0b"], Duration::ZERO));
        assert!(!are_shared(&accounts, ["modest\0a", "modest\0b"], Duration::ZERO));
        assert_eq!(accounts.usage(), [("greedy".into(), 151), ("modest".into(), 2)]);
    }

    #[test]
    fn idle_accounts_are_dropped_unless_a_call_holds_them() {
        let accounts = flooded();
        let held = accounts.get("greedy\x000", Duration::ZERO);
        assert!(!are_shared(&accounts, ["greedy\0a", "greedy\0b"], SECOND));
        assert!(Arc::ptr_eq(&held, &accounts.get("greedy\x000", SECOND)));
        assert_eq!(accounts.usage(), [("greedy".into(), 3)]);
    }
}
