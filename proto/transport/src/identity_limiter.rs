//! Limits the connections per identity, so that one leaked or misused token cannot exhaust a node.
//! A connection counts against the identity of its first request.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

/// Counts connections per identity. Clones share their state, so several listeners can use one
/// limiter.
#[derive(Debug, Clone)]
pub struct IdentityLimiter {
    /// The limit per identity. 0 means unlimited.
    max_connections: u32,
    /// Contains only identities with at least one connection.
    counts: Arc<Mutex<HashMap<Arc<str>, u32>>>,
}

/// Counts a connection against its identity until it is dropped.
#[derive(Debug)]
pub(crate) struct IdentityPermit {
    limiter: IdentityLimiter,
    name: Arc<str>,
}

impl IdentityLimiter {
    /// Creates a limiter that allows `max_connections` connections per identity. 0 means unlimited.
    pub fn new(max_connections: u32) -> Self {
        Self { max_connections, counts: Arc::default() }
    }

    /// Admits a connection for `name`, or returns `None` if that identity is at its limit.
    pub(crate) fn admit(&self, name: &str) -> Option<IdentityPermit> {
        let mut counts = self.counts.lock();
        let name = match counts.get_key_value(name) {
            Some((_, count)) if self.max_connections > 0 && *count >= self.max_connections => return None,
            Some((known, _)) => Arc::clone(known),
            None => name.into(),
        };
        *counts.entry(Arc::clone(&name)).or_default() += 1;
        Some(IdentityPermit { limiter: self.clone(), name })
    }
}

impl Drop for IdentityPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        if let Some(count) = counts.get_mut(&self.name) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_identity_and_entries_released() {
        let limiter = IdentityLimiter::new(2);
        let ours = [limiter.admit("ci"), limiter.admit("ci")];
        assert!(ours.iter().all(Option::is_some) && limiter.admit("ci").is_none());
        let theirs = limiter.admit("cd");
        assert!(theirs.is_some());
        drop(ours);
        assert!(limiter.admit("ci").is_some());
        drop(theirs);
        assert!(limiter.counts.lock().is_empty());
    }

    #[test]
    fn zero_means_no_limit() {
        let limiter = IdentityLimiter::new(0);
        let all: Vec<_> = (0..1_000).map(|_| limiter.admit("ci")).collect();
        assert!(all.iter().all(Option::is_some));
    }
}
