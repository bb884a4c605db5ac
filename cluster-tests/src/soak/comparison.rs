//! Compares a node's resource usage before and after the churn, with a tolerance per resource.

use std::time::Duration;

use super::{NodeUsage, Resource, churn::MAX_COMMAND_BYTES};

/// Relative memory tolerance. An allocator releases a page only when everything on it is freed, so
/// retention depends on the allocation order.
const MEMORY_PERCENT: u64 = 15;
/// Minimum memory tolerance, for small nodes in which allocator caches are a larger share.
const MEMORY_BYTES: u64 = 24 << 20;
/// Tolerance for open files. Peer connections are opened on demand and then stay open.
const FILES: u64 = 8;
/// Tolerance for tasks. Each peer connection that is opened on demand adds a few.
const TASKS: u64 = 32;
/// Relative tolerance for the data directory. The log grows between snapshots, and sled reclaims
/// space late.
const DATA_PERCENT: u64 = 50;
/// Minimum tolerance for a nearly empty data directory.
const DATA_BYTES: u64 = 32 << 20;
/// The permitted log rate. It covers ten failed calls per second, a few audit records and
/// occasional peer restarts.
const LOG_BYTES_PER_SECOND: u64 = 8 << 10;

/// One resource of a node, before and after.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    pub node: String,
    pub resource: Resource,
    pub before: u64,
    pub after: u64,
    /// The highest acceptable value of `after`.
    pub most: u64,
}

impl Comparison {
    /// Returns whether the growth exceeds the tolerance.
    pub fn has_grown(&self) -> bool {
        self.after > self.most
    }
}

/// Compares a node's usage before and after a churn phase of length `churn`. Only growth is
/// limited, because a node that was restarted uses less than before. The heap is omitted if the
/// node does not report it.
pub fn compare(before: &NodeUsage, after: &NodeUsage, churn: Duration) -> Vec<Comparison> {
    let compared = |resource| {
        let (before, after_value) = (before.of(resource), after.of(resource));
        let most = most(resource, before, churn);
        Comparison { node: after.node.clone(), resource, before, after: after_value, most }
    };
    let is_reported = |resource: &Resource| *resource != Resource::Heap || after.of(Resource::Heap) > 0;
    Resource::ALL.into_iter().filter(is_reported).map(compared).collect()
}

fn most(resource: Resource, before: u64, churn: Duration) -> u64 {
    match resource {
        Resource::Memory | Resource::Heap => before + (before * MEMORY_PERCENT / 100).max(MEMORY_BYTES),
        Resource::OpenFiles => before + FILES,
        Resource::Tasks => before + TASKS,
        // Without devices and callers nothing may be pending, regardless of the baseline.
        Resource::Pending => 0,
        Resource::Data => before + (before * DATA_PERCENT / 100).max(DATA_BYTES),
        Resource::Log => before + LOG_BYTES_PER_SECOND * churn.as_secs().max(1),
        // Ended commands outlive the test.
        Resource::Commands => MAX_COMMAND_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn usage(values: [u64; Resource::ALL.len()]) -> NodeUsage {
        NodeUsage { node: "n1".into(), pid: 1, pending: Vec::new(), values }
    }

    fn grown(before: &NodeUsage, after: &NodeUsage) -> Vec<Resource> {
        let compared = compare(before, after, HOUR).into_iter();
        compared.filter(Comparison::has_grown).map(|one| one.resource).collect()
    }

    #[test]
    fn usage_within_tolerance_of_baseline_is_not_growth() {
        let before = usage([200 << 20, 80 << 20, 60, 150, 0, 80 << 20, 1 << 20, 0]);
        assert_eq!(grown(&before, &before), []);
        let nearly = usage([220 << 20, 90 << 20, 62, 160, 0, 100 << 20, 20 << 20, 0]);
        assert_eq!(grown(&before, &nearly), []);
        let restarted = usage([90 << 20, 40 << 20, 55, 140, 0, 80 << 20, 1 << 10, 0]);
        assert_eq!(grown(&before, &restarted), []);
    }

    #[test]
    fn growth_of_each_resource_is_reported() {
        let before = usage([200 << 20, 80 << 20, 60, 150, 0, 80 << 20, 1 << 20, 0]);
        let leaks = [300 << 20, 150 << 20, 400, 1_000, 1, 500 << 20, 1 << 30, 20 << 20];
        for (targets, leak) in leaks.into_iter().enumerate() {
            let mut after = before.clone();
            after.values[targets] = leak;
            assert_eq!(grown(&before, &after), [Resource::ALL[targets]]);
        }
    }

    #[test]
    fn pending_work_is_reported_even_if_in_baseline() {
        let left = usage([0, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(grown(&left, &left), [Resource::Pending]);
    }

    #[test]
    fn unreported_heap_size_is_not_compared() {
        let without = usage([200 << 20, 0, 60, 150, 0, 80 << 20, 1 << 20, 0]);
        let compared = compare(&without, &without, HOUR);
        assert!(compared.iter().all(|one| one.resource != Resource::Heap));
        assert_eq!(compared.len(), Resource::ALL.len() - 1);
    }
}
