//! No device runs more calls than its capacity.

use std::collections::BTreeMap;

use super::Violation;
use crate::history::Execution;

const NAME: &str = "within_capacity";

/// Checks that no agent process ran more than `capacity` handlers concurrently. An unfinished
/// execution counts until the end of the history.
pub fn within_capacity(executions: &[Execution], capacity: usize) -> Vec<Violation> {
    let mut edges: BTreeMap<(&str, u64), Vec<(std::time::Duration, i64)>> = BTreeMap::new();
    for execution in executions {
        let of_device = edges.entry((&execution.device_id, execution.process)).or_default();
        of_device.push((execution.started_at, 1));
        of_device.extend(execution.ended_at.map(|at| (at, -1)));
    }
    let peak = |mut edges: Vec<(std::time::Duration, i64)>| {
        // At equal times, ends sort before starts.
        edges.sort_unstable();
        let mut running = 0;
        edges.into_iter().fold(0, |peak, (_, step)| {
            running += step;
            i64::max(peak, running)
        })
    };
    edges
        .into_iter()
        .map(|((device, _), edges)| (device, peak(edges)))
        .filter(|(_, peak)| usize::try_from(*peak).is_ok_and(|peak| peak > capacity))
        .map(|(device, peak)| {
            Violation::of(
                NAME,
                format!("{device} ran {peak} calls concurrently, but its capacity is {capacity}"),
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::execution;

    #[test]
    fn consecutive_executions_fit_capacity_of_one() {
        assert_eq!(within_capacity(&[execution("a", 1, 0, 5), execution("b", 1, 5, 9)], 1), []);
    }

    #[test]
    fn detects_executions_above_capacity() {
        let runs = [execution("a", 1, 0, 5), execution("b", 1, 4, 9)];
        assert_eq!(within_capacity(&runs, 2), []);
        assert_eq!(within_capacity(&runs, 1).len(), 1);
        let [one, other] = runs;
        assert_eq!(within_capacity(&[one, Execution { process: 1, ..other }], 1), []);
    }
}
