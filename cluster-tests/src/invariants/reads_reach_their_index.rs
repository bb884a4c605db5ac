//! A read with `min_index` never returns older state.

use std::collections::HashMap;

use super::Violation;
use crate::history::ReplicaRead;

const NAME: &str = "reads_reach_their_index";

/// Checks that every response has at least the requested index, and shows no session older than one
/// known to be open at that index.
pub fn reads_reach_their_index(observations: &[ReplicaRead]) -> Vec<Violation> {
    let open = open_by_index(observations);
    let newest = |observation: &ReplicaRead| {
        let known =
            open.get(observation.device_id.as_str())?.iter().filter(|(index, _)| *index <= observation.index);
        known.map(|(_, epoch)| *epoch).max()
    };
    let wrong = |observation: &ReplicaRead| {
        if observation.index < observation.min_index {
            return Some(format!("{observation:?}"));
        }
        let (epoch, newest) = (observation.epoch?, newest(observation)?);
        (epoch < newest).then(|| format!("{observation:?} is stale: epoch {newest} was open at that index"))
    };
    observations.iter().filter_map(wrong).map(|what| Violation::of(NAME, what)).collect()
}

/// Returns `(index, epoch)` pairs per device, where the session was opened at or before `index`. A
/// node that returned a session must have applied it by the index of its next response.
fn open_by_index(observations: &[ReplicaRead]) -> HashMap<&str, Vec<(u64, u64)>> {
    let mut before: HashMap<&str, &ReplicaRead> = HashMap::new();
    let mut open: HashMap<&str, Vec<(u64, u64)>> = HashMap::new();
    for observation in observations {
        let Some(earlier) = before.insert(&observation.by, observation) else { continue };
        if let Some(epoch) = earlier.epoch.filter(|_| earlier.to <= observation.from) {
            open.entry(&earlier.device_id).or_default().push((observation.index, epoch));
        }
    }
    open
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::replica_read;

    #[test]
    fn detects_read_below_min_index() {
        let valid = ReplicaRead { min_index: 7, index: 7, ..replica_read("n1", 0, 1) };
        assert_eq!(reads_reach_their_index(std::slice::from_ref(&valid)), []);
        assert_eq!(reads_reach_their_index(&[ReplicaRead { index: 6, ..valid }]).len(), 1);
    }

    #[test]
    fn detects_older_session_at_newer_index() {
        let at = |by, at, epoch, index| ReplicaRead { index, ..replica_read(by, at, epoch) };
        let shown = [at("n1", 0, 5, 10), at("n1", 1, 5, 12)];
        let and = |observation| reads_reach_their_index(&[&shown[..], &[observation]].concat());
        assert_eq!(and(at("n2", 2, 5, 12)), []);
        assert_eq!(and(at("n2", 2, 3, 11)), [], "an older session at a lower index should be accepted");
        assert_eq!(and(at("n2", 2, 3, 12)).len(), 1);
    }
}
