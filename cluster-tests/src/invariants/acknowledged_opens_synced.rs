//! Nothing is acknowledged before a quorum has made it durable.

use std::collections::BTreeSet;

use super::Violation;
use crate::history::{Observation, OwnershipRecord, SyncRecord};

const NAME: &str = "acknowledged_opens_synced";

/// Checks that a majority of the voters synced their logs between each attach request and its
/// acknowledgement. The attaches must be sequential.
pub fn acknowledged_opens_synced(
    owners: &[OwnershipRecord],
    syncs: &[SyncRecord],
    voters: usize,
) -> Vec<Violation> {
    let unsynced = |open: &OwnershipRecord| {
        let within = syncs.iter().filter(|sync| sync.at >= open.from && sync.at <= open.to);
        let by: BTreeSet<_> = within.map(|sync| sync.node.as_str()).collect();
        let opened = matches!(open.observation, Observation::Opened(_));
        (opened && by.len() <= voters / 2)
            .then(|| format!("{open:?} was synced only by {by:?}, which is not a majority"))
    };
    owners.iter().filter_map(unsynced).map(|what| Violation::of(NAME, what)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{ms, observation};

    #[test]
    fn detects_open_synced_by_only_one_node() {
        let opens = [observation(10, 20, Observation::Opened(1))];
        let sync = |node: &str, at| SyncRecord { node: node.into(), at: ms(at) };
        let synced = [sync("n1", 12), sync("n2", 18)];
        assert_eq!(acknowledged_opens_synced(&opens, &synced, 3), []);
        let late = [sync("n1", 12), sync("n1", 15), sync("n2", 21)];
        assert_eq!(acknowledged_opens_synced(&opens, &late, 3).len(), 1);
    }
}
