//! Decides when an impaired node gives up its lease, free of I/O.
//!
//! Slight packet loss can take long to detect, and most calls succeed meanwhile. A node with that fault
//! keeps its lease while its devices move, so that its withdrawal does not interrupt their calls.

use crate::{clock::BootInstant, health::Impairment, limits::LEASE_KEPT_FOR_MOVES};

/// What a node loses if its lease lapses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stake {
    /// The node is not registered.
    Nothing,
    /// The node is registered, but has no sessions.
    Registration,
    Sessions,
}

#[derive(Debug, Default)]
pub(crate) struct Withdrawal {
    impaired_since: Option<BootInstant>,
}

impl Withdrawal {
    /// Returns whether the node should renew its lease, or register if it has none.
    pub(crate) fn wants_lease(
        &mut self,
        impairment: Option<Impairment>,
        stake: Stake,
        now: BootInstant,
    ) -> bool {
        let Some(impairment) = impairment else {
            self.impaired_since = None;
            return true;
        };
        let lasted = now.since(*self.impaired_since.get_or_insert(now));
        match (impairment, stake) {
            // The node may be unreachable only until the leader has its new address.
            (Impairment::Unreachable, Stake::Nothing) => true,
            (Impairment::Flapping, Stake::Sessions) => lasted < LEASE_KEPT_FOR_MOVES,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lossy_node_keeps_its_lease_for_a_limited_time_while_it_has_sessions() {
        let (lossy, start) = (Some(Impairment::Flapping), BootInstant::default());
        let later = start + LEASE_KEPT_FOR_MOVES;
        let mut withdrawal = Withdrawal::default();
        assert!(withdrawal.wants_lease(lossy, Stake::Sessions, start));
        assert!(!withdrawal.wants_lease(lossy, Stake::Registration, start));
        assert!(!withdrawal.wants_lease(lossy, Stake::Nothing, start));
        assert!(!withdrawal.wants_lease(lossy, Stake::Sessions, later));
        assert!(withdrawal.wants_lease(None, Stake::Sessions, later));
        assert!(withdrawal.wants_lease(lossy, Stake::Sessions, later));
    }

    #[test]
    fn other_faults_end_the_lease_but_an_unreachable_node_registers() {
        let wants_lease =
            |fault, stake| Withdrawal::default().wants_lease(Some(fault), stake, BootInstant::default());
        assert!(!wants_lease(Impairment::DiskStalled, Stake::Sessions));
        assert!(!wants_lease(Impairment::Unreachable, Stake::Registration));
        assert!(wants_lease(Impairment::Unreachable, Stake::Nothing));
    }
}
