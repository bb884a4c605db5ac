//! Seeded random placement of shards on nodes.

/// An assignment of shards to nodes in equally sized zones. Node `n` is in zone `n % zones`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Placement {
    nodes: usize,
    /// The nodes of each shard, one in each zone.
    members: Vec<Vec<usize>>,
}

impl Placement {
    /// Assigns each shard one node per zone, choosing the less loaded of two random candidates.
    pub(super) fn draw(shards: usize, nodes: usize, zones: usize, seed: u64) -> Self {
        let (mut random, mut held) = (Random(seed), vec![0_usize; nodes]);
        let mut member = |zone: usize| {
            let mut draw = || zone + zones * random.below((nodes - zone).div_ceil(zones));
            let (one, other) = (draw(), draw());
            let node = if held[other] < held[one] { other } else { one };
            held[node] += 1;
            node
        };
        let members = (0..shards).map(|_| (0..zones).map(&mut member).collect()).collect();
        Self { nodes, members }
    }

    /// Returns the fraction of all shards stored on the fullest node.
    pub(super) fn fullest(&self) -> f64 {
        let held = (0..self.nodes).map(|node| self.members.iter().filter(|of| of.contains(&node)).count());
        held.max().unwrap_or(0) as f64 / self.members.len().max(1) as f64
    }
}

/// A `SplitMix64` generator, which yields the same sequence for a seed on every platform.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end.max(1) as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placement_is_deterministic_balanced_and_spans_zones() {
        let placement = Placement::draw(1_024, 100, 3, 7);
        assert_eq!(placement, Placement::draw(1_024, 100, 3, 7));
        for members in &placement.members {
            assert!(members.iter().enumerate().all(|(zone, node)| node % 3 == zone && *node < 100));
        }
        let fullest = placement.fullest();
        assert!((0.03..0.04).contains(&fullest), "{fullest}");
    }
}
