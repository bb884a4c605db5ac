//! Plans device moves that even out the number of devices per node.
//!
//! Nodes do not coordinate. Each one derives its own part of the plan from the same replicated
//! session counts.

use rollcall_registry::model::ids::NodeId;

use crate::limits::BALANCE_TOLERANCE_PERCENT;

/// One node's part of the rebalancing plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Balance {
    /// Number of devices that the node holds.
    pub held: u64,
    /// The mean number of devices per node, rounded up.
    pub share: u64,
    /// Number of devices to move to each other node. Empty if `held` exceeds `share` by no more
    /// than [`BALANCE_TOLERANCE_PERCENT`].
    pub moves: Vec<(NodeId, u64)>,
}

impl Balance {
    /// Returns the total number of devices to move.
    pub fn surplus(&self) -> u64 {
        self.moves.iter().map(|(_, devices)| devices).sum()
    }

    /// Computes the plan for node `me`. `nodes` lists every node that accepts devices, with its
    /// current device count.
    pub(crate) fn of(me: NodeId, nodes: &[(NodeId, u64)]) -> Self {
        let held = nodes.iter().find(|(node, _)| *node == me).map_or(0, |(_, held)| *held);
        let total: u64 = nodes.iter().map(|(_, held)| held).sum();
        let share = total.div_ceil((nodes.len() as u64).max(1));
        let mut balance = Self { held, share, moves: Vec::new() };
        if held > share + share * BALANCE_TOLERANCE_PERCENT / 100 {
            balance.moves = distribute(held - share, share, nodes);
        }
        balance
    }
}

/// Distributes `surplus` among the nodes below `share`, in proportion to their deficits. Every
/// overloaded node uses the same proportions.
fn distribute(surplus: u64, share: u64, nodes: &[(NodeId, u64)]) -> Vec<(NodeId, u64)> {
    let mut deficits: Vec<(NodeId, u64)> =
        nodes.iter().filter(|(_, held)| *held < share).map(|(node, held)| (*node, share - held)).collect();
    deficits.sort_unstable_by_key(|(node, deficit)| (std::cmp::Reverse(*deficit), node.0));
    let all: u128 = deficits.iter().map(|(_, deficit)| u128::from(*deficit)).sum();
    let part =
        |deficit: u64| (u128::from(surplus) * u128::from(deficit)).checked_div(all).unwrap_or_default();
    let parts: Vec<_> =
        deficits.iter().map(|(node, deficit)| (*node, u64::try_from(part(*deficit)).unwrap_or(0))).collect();
    // Distribute the remainder from rounding down, at most one device per node.
    let over = surplus.saturating_sub(parts.iter().map(|(_, part)| part).sum());
    let moves = parts.into_iter().zip(0..).map(|((node, part), at)| (node, part + u64::from(at < over)));
    moves.filter(|(_, part)| *part > 0).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nodes(held: &[u64]) -> Vec<(NodeId, u64)> {
        held.iter().zip(1..).map(|(held, id)| (NodeId(id), *held)).collect()
    }

    fn moves(held: &[u64]) -> Vec<Vec<(u64, u64)>> {
        let nodes = nodes(held);
        let plain = |(node, devices): (NodeId, u64)| (node.0, devices);
        nodes.iter().map(|(me, _)| Balance::of(*me, &nodes).moves.into_iter().map(plain).collect()).collect()
    }

    #[test]
    fn surplus_moves_to_nodes_below_their_share() {
        assert_eq!(moves(&[500, 500, 0]), [vec![(3, 166)], vec![(3, 166)], vec![]]);
        assert_eq!(moves(&[900, 200, 100]), [vec![(3, 300), (2, 200)], vec![], vec![]]);
        assert_eq!(moves(&[3, 0, 0]), [vec![(2, 1), (3, 1)], vec![], vec![]]);
    }

    #[test]
    fn nodes_near_their_share_move_nothing() {
        assert_eq!(moves(&[100, 100, 100]), vec![vec![]; 3]);
        assert_eq!(
            moves(&[105, 100, 95]),
            vec![vec![]; 3],
            "imbalance within the tolerance should move nothing"
        );
        assert_eq!(moves(&[2, 1, 1]), vec![vec![]; 3], "one extra device should not count as a surplus");
        assert_eq!(moves(&[70]), [vec![]], "single node should move nothing");
        assert_eq!(Balance::of(NodeId(1), &[]), Balance::default());
    }

    proptest! {
        #[test]
        fn no_node_is_far_above_its_share_after_moves(held in prop::collection::vec(0..10_000_u64, 1..8)) {
            let nodes = nodes(&held);
            let mut after = held.clone();
            for (me, held) in &nodes {
                let balance = Balance::of(*me, &nodes);
                prop_assert!(balance.moves.is_empty() || held - balance.surplus() == balance.share);
                for (to, devices) in balance.moves {
                    prop_assert!(to != *me);
                    after[(to.0 - 1) as usize] += devices;
                    after[(me.0 - 1) as usize] -= devices;
                }
            }
            let share = held.iter().sum::<u64>().div_ceil(held.len() as u64);
            // Each pair of source and destination can add a rounding error of one.
            let upper_bound = share + share / 10 + held.len() as u64;
            prop_assert!(after.iter().all(|held| *held <= upper_bound), "still unbalanced: {held:?} became {after:?}");
        }
    }
}
