//! The voters change one at a time.

use std::collections::BTreeSet;

use super::Violation;
use crate::history::VotersRecord;

const NAME: &str = "one_voter_change_at_a_time";

/// Checks that each membership change adds at most one voter and removes at most one, so that the
/// cluster tolerates the loss of any one node throughout. Also checks that no change begins during
/// joint consensus.
pub fn one_voter_change_at_a_time(log: &[VotersRecord]) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut in_force: &[BTreeSet<u64>] = &[];
    for record in log {
        let chain: Vec<_> = in_force.last().into_iter().chain(&record.sets).collect();
        let jumps = chain
            .windows(2)
            .any(|sets| sets[0].difference(sets[1]).count() > 1 || sets[1].difference(sets[0]).count() > 1);
        let overlaps = in_force.len() > 1 && record.sets.len() > 1 && record.sets != in_force;
        if jumps || overlaps {
            found.push(Violation::of(NAME, format!("invalid voter change from {in_force:?} to {record:?}")));
        }
        in_force = &record.sets;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(entries: &[&[&[u64]]]) -> Vec<VotersRecord> {
        let sets = |sets: &&[&[u64]]| sets.iter().map(|set| set.iter().copied().collect()).collect();
        entries.iter().zip(1..).map(|(entry, index)| VotersRecord { index, sets: sets(entry) }).collect()
    }

    #[test]
    fn accepts_single_voter_removal_addition_or_swap() {
        let valid = log(&[
            &[&[1, 2, 3]],
            &[&[1, 2, 3], &[1, 2]],
            &[&[1, 2]],
            &[&[1, 2]],
            &[&[1, 2], &[1, 2, 4]],
            &[&[1, 2, 4]],
            &[&[1, 2, 4], &[1, 2, 5]],
            &[&[1, 2, 5]],
        ]);
        assert_eq!(one_voter_change_at_a_time(&valid), []);
    }

    #[test]
    fn detects_concurrent_voter_changes() {
        assert_eq!(one_voter_change_at_a_time(&log(&[&[&[1, 2, 3]], &[&[1, 2, 3], &[1, 4, 5]]])).len(), 1);
        assert_eq!(one_voter_change_at_a_time(&log(&[&[&[1, 2, 3]], &[&[1]]])).len(), 1);
        let second = log(&[&[&[1, 2, 3]], &[&[1, 2, 3], &[1, 2]], &[&[1, 2], &[1, 2, 4]]]);
        assert_eq!(
            one_voter_change_at_a_time(&second).len(),
            1,
            "starting a change before the previous one ends should be a violation"
        );
    }
}
