//! A node's view of its own lease, which it checks before delivering a forwarded call.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::{
    clock::BootInstant,
    faults::{self, Failpoint},
    limits::LEASE_MARGIN,
    model::ids::Incarnation,
};

/// This node's lease. Reads are lock-free.
#[derive(Debug, Default)]
pub struct NodeLease {
    /// 0 if the node is not registered.
    incarnation: AtomicU64,
    /// The expiry time minus the safety margin, as a [`BootInstant`] in milliseconds.
    holds_until: AtomicU64,
}

impl NodeLease {
    /// Returns whether the lease is valid at `now`.
    pub fn held(&self, now: BootInstant) -> bool {
        let until = self.holds_until.load(Ordering::Acquire);
        now.as_millis() < until || (until > 0 && faults::is_on(Failpoint::LeaseUnwatched))
    }

    /// Returns how long after `now` the lease stays valid without renewal, or zero if it has
    /// expired.
    pub fn remaining(&self, now: BootInstant) -> Duration {
        let until = self.holds_until.load(Ordering::Acquire);
        Duration::from_millis(until.saturating_sub(now.as_millis()))
    }

    /// Returns this node's incarnation, or 0 if it is not registered.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.load(Ordering::Acquire))
    }

    /// Records a new registration. The lease becomes valid with the first acknowledged heartbeat.
    pub fn registered(&self, incarnation: Incarnation) {
        self.begin(incarnation);
    }

    /// Records that the incarnation has ended. The node has no lease until it registers again.
    pub fn lapsed(&self) {
        self.begin(Incarnation(0));
    }

    /// Invalidates the lease because the leader reported `incarnation` as ended. The corresponding
    /// log entry will be applied shortly.
    pub fn refused(&self, incarnation: Incarnation) {
        if self.incarnation() == incarnation {
            self.holds_until.store(0, Ordering::Release);
        }
    }

    /// Extends the lease after the leader granted `ttl` to a heartbeat sent at `sent`.
    ///
    /// Measuring from `sent` ensures that a delayed response cannot make the lease last longer here
    /// than on the leader.
    pub fn renewed(&self, incarnation: Incarnation, sent: BootInstant, ttl: Duration) {
        if self.incarnation() == incarnation {
            let until = sent + ttl.saturating_sub(margin());
            self.holds_until.fetch_max(until.as_millis(), Ordering::AcqRel);
            // The apply task may have ended the incarnation and cleared `holds_until` concurrently.
            // In that case `fetch_max` may have overwritten the cleared value, so clear it again.
            if self.incarnation() != incarnation {
                self.holds_until.store(0, Ordering::Release);
            }
        }
    }

    /// Stores the incarnation first, so that a reader that observes the cleared expiry also
    /// observes the new incarnation.
    fn begin(&self, incarnation: Incarnation) {
        self.incarnation.store(incarnation.0, Ordering::Release);
        self.holds_until.store(0, Ordering::Release);
    }
}

/// Returns how long before expiry the node stops using its lease.
fn margin() -> Duration {
    if faults::is_on(Failpoint::MarginOff) { Duration::ZERO } else { LEASE_MARGIN }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::LEASE_TTL;

    #[test]
    fn lease_expires_locally_one_margin_before_ttl() {
        let lease = NodeLease::default();
        lease.registered(Incarnation(5));
        let sent = BootInstant::from_millis(1_000);
        lease.renewed(Incarnation(5), sent, LEASE_TTL);
        assert!(lease.held(sent));
        assert!(lease.held(BootInstant::from_millis((sent + (LEASE_TTL - LEASE_MARGIN)).as_millis() - 1)));
        assert!(!lease.held(sent + (LEASE_TTL - LEASE_MARGIN)));
    }

    #[test]
    fn late_grant_for_older_incarnation_is_ignored() {
        let lease = NodeLease::default();
        lease.registered(Incarnation(5));
        lease.lapsed();
        lease.registered(Incarnation(9));
        lease.renewed(Incarnation(5), BootInstant::from_millis(1_000), LEASE_TTL);
        assert!(!lease.held(BootInstant::from_millis(1_000)));
    }

    #[test]
    fn new_incarnation_does_not_inherit_lease() {
        let lease = NodeLease::default();
        lease.registered(Incarnation(5));
        lease.renewed(Incarnation(5), BootInstant::from_millis(1_000), LEASE_TTL);
        lease.registered(Incarnation(9));
        assert!(!lease.held(BootInstant::from_millis(1_000)));
    }

    #[test]
    fn lease_refused_by_leader_is_no_longer_held() {
        let lease = NodeLease::default();
        lease.registered(Incarnation(5));
        lease.renewed(Incarnation(5), BootInstant::from_millis(1_000), LEASE_TTL);
        lease.refused(Incarnation(4));
        assert!(lease.held(BootInstant::from_millis(1_000)));
        lease.refused(Incarnation(5));
        assert!(!lease.held(BootInstant::from_millis(1_000)));
    }
}
