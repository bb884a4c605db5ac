//! Checks that a node's resource usage levels off under load.
//!
//! The first third of the churn is ignored, because bounded caches and tables are still filling. The
//! median of the last third may exceed that of the second only by a tolerance. Peaks would not do: a
//! burst in the second third, such as after a restart, would hide a leak.

use std::fmt;

use super::{NodeUsage, Resource};
use crate::results::Trend;

/// The trend of one resource of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Levelling {
    pub node: String,
    pub resource: Resource,
    /// `None` if there are too few samples.
    pub trend: Option<Trend>,
}

impl Levelling {
    /// The resources that must level off.
    pub(super) const RESOURCES: [Resource; 6] = [
        Resource::Memory,
        Resource::Heap,
        Resource::OpenFiles,
        Resource::Tasks,
        Resource::Data,
        Resource::Commands,
    ];

    /// Computes a trend from the samples of all nodes. Returns `None` for the heap of a node that does
    /// not report it.
    pub(super) fn of(node: &str, resource: Resource, samples: &[NodeUsage]) -> Option<Self> {
        let values: Vec<_> =
            samples.iter().filter(|usage| usage.node == node).map(|usage| usage.of(resource)).collect();
        let is_reported = resource != Resource::Heap || values.iter().any(|bytes| *bytes > 0);
        is_reported.then(|| Self { node: node.to_owned(), resource, trend: Trend::of_medians(&values) })
    }

    /// Returns whether the samples show that the resource has levelled off.
    pub fn is_level(&self) -> bool {
        self.trend.is_some_and(|trend| match self.resource {
            // The allocator and sled release space late.
            Resource::Memory | Resource::Data => trend.is_flat(),
            // The log's caches shrink with each snapshot, and a third is no whole number of such cycles.
            Resource::Heap => trend.is_within(5.0, 6 << 20),
            Resource::Commands => trend.is_within(5.0, 0),
            // These vary with the node's share of the devices and callers.
            Resource::OpenFiles => trend.is_within(10.0, 16),
            Resource::Tasks => trend.is_within(10.0, 48),
            Resource::Pending | Resource::Log => true,
        })
    }
}

impl fmt::Display for Levelling {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, resource, trend } = self;
        let Some(trend) = trend else { return write!(out, "{node}: {resource} has too few samples") };
        write!(
            out,
            "{node}: {resource} {}: {} in the second third, {} in the last ({:+.1} %)",
            if self.is_level() { "levelled off" } else { "grew" },
            resource.show(trend.before),
            resource.show(trend.last),
            trend.growth_percent()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Checks two hours of `n2`, beside a node whose usage is constant.
    fn is_level(resource: Resource, at_minute: impl Fn(u64) -> u64) -> Option<bool> {
        let usage = |node: &str, value| NodeUsage {
            node: node.into(),
            pid: 1,
            pending: Vec::new(),
            values: [value; Resource::ALL.len()],
        };
        let samples: Vec<_> = (0..120).flat_map(|at| [usage("n1", 1), usage("n2", at_minute(at))]).collect();
        Levelling::of("n2", resource, &samples).map(|levelling| levelling.is_level())
    }

    #[test]
    fn slow_leak_of_each_resource_is_detected() {
        let leaks = [
            (100 * MIB, MIB / 2),
            (100 * MIB, MIB / 5),
            (80, 1),
            (200, 2),
            (8 * MIB, MIB / 4),
            (4 * MIB, MIB / 100),
        ];
        for (resource, (start, per_minute)) in Levelling::RESOURCES.into_iter().zip(leaks) {
            assert_eq!(is_level(resource, |_| start), Some(true), "{resource}");
            assert_eq!(is_level(resource, |at| start + at * per_minute), Some(false), "{resource}");
        }
    }

    #[test]
    fn filling_cache_and_compaction_cycle_are_level() {
        assert_eq!(is_level(Resource::Heap, |at| (20 + 2 * at.min(40)) * MIB), Some(true));
        assert_eq!(is_level(Resource::Heap, |at| (80 + 2 * (at % 11)) * MIB), Some(true));
    }

    #[test]
    fn burst_neither_counts_as_a_leak_nor_hides_one() {
        assert_eq!(is_level(Resource::OpenFiles, |at| if at == 100 { 900 } else { 80 }), Some(true));
        assert_eq!(is_level(Resource::OpenFiles, |at| if at == 60 { 900 } else { 80 + at }), Some(false));
    }

    #[test]
    fn missing_samples_fail_but_unreported_heap_is_omitted() {
        assert_eq!(Levelling::of("n1", Resource::Memory, &[]).map(|it| it.is_level()), Some(false));
        assert_eq!(is_level(Resource::Heap, |_| 0), None);
    }
}
