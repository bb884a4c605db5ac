//! Picks the node for a group call.
//!
//! The goal is to avoid forwarding while still giving identical devices equal shares of the calls.
//! Callers are assumed to be spread evenly over the nodes. A node with at least the average
//! capacity for the group serves all of its incoming calls. A node with less serves a proportional
//! part and forwards the rest to nodes with above-average capacity. When the local devices are
//! full, two nodes are picked at random, weighted by capacity, and the call goes to the less loaded
//! one.
//!
//! The same rule applies between zones. A call stays in its zone while the zone has spare capacity,
//! unless the zone has less than its share of the devices.

use rollcall_registry::model::ids::NodeId;

/// A peer that holds matching devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) node: NodeId,
    /// Total capacity of its matching devices. At least 1.
    pub(crate) capacity: u64,
    /// Estimated calls in flight on its devices: the last report plus the calls sent since.
    pub(crate) load: u64,
    pub(crate) pressed: Overload,
    /// Whether the peer is in this node's zone.
    pub(crate) is_near: bool,
}

/// Whether a node reports being overloaded. Placement prefers nodes that are not overloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Overload {
    No,
    Yes,
}

/// The matching devices on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LocalDevices {
    /// Their total capacity.
    pub(crate) capacity: u64,
    /// Whether any of them can start a call immediately.
    pub(crate) has_capacity: bool,
}

/// The inputs to [`choose`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlacementInput<'a> {
    /// `None` if this node has no matching device or has already been tried.
    pub(crate) own: Option<LocalDevices>,
    /// The reachable peers that have not been tried yet.
    pub(crate) holders: &'a [Holder],
    /// Number of nodes over which callers are assumed to be spread.
    pub(crate) nodes: u64,
    /// How many of `nodes` are in this node's zone, including this node, or 0 if it has no zone.
    pub(crate) near_nodes: u64,
    /// Whether an earlier attempt of this call failed on some node.
    pub(crate) again: bool,
}

/// The node chosen for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    /// This node.
    Local,
    /// A peer.
    Remote(NodeId),
    /// No candidate is available.
    Nowhere,
}

/// A low-discrepancy sequence over all `u64` values, based on the golden ratio. Independent random
/// draws would need ten times as many calls to reach the same fairness.
#[derive(Debug)]
pub(crate) struct WeylSequence(std::sync::atomic::AtomicU64);

impl WeylSequence {
    pub(crate) fn new(start: u64) -> Self {
        Self(start.into())
    }

    pub(crate) fn next(&self) -> u64 {
        self.0.fetch_add(0x9e37_79b9_7f4a_7c15, std::sync::atomic::Ordering::Relaxed)
    }
}

impl Holder {
    /// Returns `true` if the node is overloaded or more than half utilised.
    ///
    /// Loads are compared only for such busy nodes. On a node with few devices, a single call
    /// changes the utilisation a lot, so always comparing would give that node less than its share
    /// of the calls.
    fn is_busy(&self) -> bool {
        self.pressed == Overload::Yes || self.load * 2 > self.capacity
    }

    fn is_below(&self, other: &Self) -> bool {
        let share = u128::from(self.load) * u128::from(other.capacity);
        (self.pressed, share) < (other.pressed, u128::from(other.load) * u128::from(self.capacity))
    }
}

/// Chooses the node for a call. `draw` is the next value of a [`WeylSequence`], and `other` is an
/// independent random number.
///
/// A call stays in this node's zone if this node has spare capacity or another node in the zone is
/// at most half utilised. It is then placed among those nodes as if they were the whole cluster.
///
/// A zone with less than its share of the devices keeps only a proportional share of its calls,
/// just as a node does. Otherwise the few devices of a zone that has just restarted would receive
/// all of its calls. A zone with more than its share also receives calls from other zones, so its
/// nodes compute their shares relative to the whole cluster.
pub(crate) fn choose(input: PlacementInput<'_>, draw: u64, other: u64) -> Placement {
    if input.near_nodes == 0 {
        return choose_among(input, whole_cluster(input), |_| true, draw, other);
    }
    let is_near = |holder: &Holder| holder.is_near && !holder.is_busy();
    let is_far = |holder: &Holder| !holder.is_near && !holder.is_busy();
    let own = input.own.filter(|own| own.has_capacity).map_or(0, |own| own.capacity.max(1));
    let near = own + capacity_of(input.holders, is_near);
    if near == 0 {
        return choose_among(input, whole_cluster(input), |_| true, draw, other);
    }
    let all = near + capacity_of(input.holders, is_far);
    // Clamp `near_nodes`, because it is sampled at a different time than `nodes` and may exceed it.
    let near_nodes = input.near_nodes.min(input.nodes);
    let cluster = Pool { nodes: input.nodes, capacity: all };
    let zone = Pool { nodes: near_nodes, capacity: near };
    match divide(draw, near * input.nodes, all * near_nodes) {
        Err(draw) if !input.again => {
            let far = |holder: &Holder| if is_far(holder) { holder.capacity } else { 0 };
            with_surplus(input.holders, far, cluster, draw, other)
                .or_else(|| better_of_two(input.holders, far, draw, other))
                .map_or(Placement::Nowhere, Placement::Remote)
        }
        Ok(draw) | Err(draw) => {
            let pool = if near * input.nodes > all * near_nodes { cluster } else { zone };
            choose_among(input, pool, is_near, draw, other)
        }
    }
}

/// A set of nodes that share calls in proportion to their capacity.
#[derive(Debug, Clone, Copy)]
struct Pool {
    nodes: u64,
    /// Total capacity of the matching devices on those nodes.
    capacity: u64,
}

fn whole_cluster(input: PlacementInput<'_>) -> Pool {
    let own = input.own.map_or(0, |own| own.capacity);
    Pool { nodes: input.nodes, capacity: own + capacity_of(input.holders, |_| true) }
}

fn capacity_of(holders: &[Holder], is_choice: impl Fn(&Holder) -> bool) -> u64 {
    holders.iter().filter(|holder| is_choice(holder)).map(|holder| holder.capacity).sum()
}

/// Returns `Ok` for the fraction `part / whole` of all draws and `Err` for the rest. In both cases
/// the draw is rescaled to the full `u64` range so that it can be reused.
fn divide(draw: u64, part: u64, whole: u64) -> Result<u64, u64> {
    if part == 0 {
        return Err(draw);
    }
    let all = 1_u128 << 64;
    let kept = ((u128::from(part) << 64) / u128::from(whole.max(1))).min(all);
    let draw = u128::from(draw);
    let scaled = |draw: u128, of: u128| u64::try_from((draw << 64) / of).unwrap_or(u64::MAX);
    if draw < kept { Ok(scaled(draw, kept)) } else { Err(scaled(draw - kept, all - kept)) }
}

/// Chooses between this node and the holders that satisfy `is_choice`.
///
/// If callers are spread evenly, every node receives the same share of the calls. A node with
/// below-average capacity serves only a proportional part and forwards the rest to nodes with
/// above-average capacity, so that identical devices are equally loaded. This is the only reason to
/// forward a call while this node has spare capacity.
///
/// If this node is full, or is not a candidate for a retry, two holders are picked at random,
/// weighted by capacity, and the call goes to the less loaded one. This spreads load well. Always
/// picking the least loaded node would instead send all callers to the same node between load
/// reports (Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing", 2001).
fn choose_among(
    input: PlacementInput<'_>,
    pool: Pool,
    is_choice: impl Fn(&Holder) -> bool,
    draw: u64,
    other: u64,
) -> Placement {
    let capacity = |holder: &Holder| if is_choice(holder) { holder.capacity } else { 0 };
    let by_capacity = |draw| better_of_two(input.holders, capacity, draw, other);
    let own = match input.own {
        Some(LocalDevices { has_capacity: false, .. }) => {
            return by_capacity(draw).map_or(Placement::Local, Placement::Remote);
        }
        Some(_) if input.again => return Placement::Local,
        None if input.again => return by_capacity(draw).map_or(Placement::Nowhere, Placement::Remote),
        Some(own) => own.capacity,
        None => 0,
    };
    let Err(draw) = divide(draw, own * pool.nodes, pool.capacity) else { return Placement::Local };
    match with_surplus(input.holders, capacity, pool, draw, other) {
        Some(node) => Placement::Remote(node),
        None if input.own.is_some() => Placement::Local,
        None => by_capacity(draw).map_or(Placement::Nowhere, Placement::Remote),
    }
}

/// Picks two nodes at random and returns the less loaded one. Each node is weighted by its capacity
/// above the pool's average, because calls that enter through that node leave this surplus unused.
fn with_surplus(
    holders: &[Holder],
    capacity: impl Fn(&Holder) -> u64,
    pool: Pool,
    draw: u64,
    other: u64,
) -> Option<NodeId> {
    let surplus = |holder: &Holder| (capacity(holder) * pool.nodes).saturating_sub(pool.capacity);
    better_of_two(holders, surplus, draw, other)
}

fn better_of_two(
    holders: &[Holder],
    weight: impl Fn(&Holder) -> u64,
    draw: u64,
    other: u64,
) -> Option<NodeId> {
    let first = drawn(holders, &weight, draw)?;
    let second = drawn(holders, &weight, other)?;
    Some(if first.is_busy() && second.is_below(first) { second.node } else { first.node })
}

fn drawn<'a>(holders: &'a [Holder], weight: &impl Fn(&Holder) -> u64, draw: u64) -> Option<&'a Holder> {
    let total: u64 = holders.iter().map(weight).sum();
    let mut left = u64::try_from((u128::from(draw) * u128::from(total)) >> 64).ok()?;
    holders.iter().find(|holder| {
        let hit = left < weight(holder);
        left = left.saturating_sub(weight(holder));
        hit
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn holder(node: u64, capacity: u64, load: u64) -> Holder {
        Holder { node: NodeId(node), capacity, load, pressed: Overload::No, is_near: false }
    }

    /// Returns a holder in this node's zone.
    fn near(node: u64, capacity: u64, load: u64) -> Holder {
        Holder { is_near: true, ..holder(node, capacity, load) }
    }

    fn without_own(holders: &[Holder]) -> PlacementInput<'_> {
        PlacementInput { own: None, holders, nodes: 3, near_nodes: 0, again: false }
    }

    const LOW: u64 = 0;
    const HIGH: u64 = u64::MAX;

    #[test]
    fn less_loaded_of_two_candidates_is_chosen() {
        let holders = [holder(1, 10, 9), holder(2, 10, 1)];
        let chosen = |draw, other| choose(without_own(&holders), draw, other);
        assert_eq!(chosen(LOW, HIGH), Placement::Remote(NodeId(2)));
        assert_eq!(chosen(HIGH, LOW), Placement::Remote(NodeId(2)));
        assert_eq!(chosen(LOW, LOW), Placement::Remote(NodeId(1)));
    }

    #[test]
    fn load_is_relative_to_capacity() {
        let holders = [holder(1, 100, 20), holder(2, 10, 5)];
        assert_eq!(choose(without_own(&holders), LOW, HIGH), Placement::Remote(NodeId(1)));
    }

    #[test]
    fn overloaded_node_is_avoided_regardless_of_device_load() {
        let holders = [Holder { pressed: Overload::Yes, ..holder(1, 10, 0) }, holder(2, 10, 9)];
        assert_eq!(choose(without_own(&holders), LOW, HIGH), Placement::Remote(NodeId(2)));
    }

    #[test]
    fn local_node_with_free_capacity_and_fair_share_is_preferred() {
        let holders = [holder(2, 10, 0), holder(3, 10, 0)];
        let own = Some(LocalDevices { capacity: 10, has_capacity: true });
        let input = PlacementInput { own, ..without_own(&holders) };
        for draw in [LOW, HIGH / 2, HIGH] {
            assert_eq!(choose(input, draw, draw), Placement::Local);
        }
        let full = PlacementInput { own: Some(LocalDevices { capacity: 10, has_capacity: false }), ..input };
        assert_eq!(choose(full, LOW, LOW), Placement::Remote(NodeId(2)));
        assert_eq!(choose(PlacementInput { holders: &[], ..full }, LOW, LOW), Placement::Local);
    }

    #[test]
    fn node_with_few_devices_forwards_calls_above_its_share() {
        let holders = [holder(2, 30, 0)];
        let own = Some(LocalDevices { capacity: 10, has_capacity: true });
        let input = PlacementInput { own, nodes: 2, ..without_own(&holders) };
        assert_eq!(choose(input, HIGH / 2 - 1, 0), Placement::Local);
        assert_eq!(choose(input, HIGH / 2 + 1, 0), Placement::Remote(NodeId(2)));
        assert_eq!(choose(PlacementInput { again: true, ..input }, HIGH, 0), Placement::Local);
    }

    #[test]
    fn call_stays_in_zone_with_free_capacity() {
        let chosen = |load, own, draw| {
            let holders = [near(2, 10, load), holder(3, 10, 0)];
            choose(PlacementInput { own, nodes: 4, near_nodes: 2, ..without_own(&holders) }, draw, draw)
        };
        let own = |has_capacity| Some(LocalDevices { capacity: 10, has_capacity });
        for draw in [LOW, HIGH / 2, HIGH] {
            assert_eq!(chosen(5, None, draw), Placement::Remote(NodeId(2)));
            assert_eq!(chosen(5, own(false), draw), Placement::Remote(NodeId(2)));
            assert_eq!(
                chosen(5, own(true), draw),
                Placement::Local,
                "node with its share of the zone's capacity should keep the call"
            );
            assert_eq!(chosen(6, own(true), draw), Placement::Local);
        }
        assert_eq!(chosen(6, None, HIGH), Placement::Remote(NodeId(3)));
        assert_eq!(chosen(6, own(false), HIGH), Placement::Remote(NodeId(3)));
    }

    #[test]
    fn node_with_few_devices_forwards_only_within_its_zone() {
        let holders = [near(2, 30, 0), holder(3, 20, 0)];
        let own = Some(LocalDevices { capacity: 10, has_capacity: true });
        let input = PlacementInput { own, near_nodes: 2, ..without_own(&holders) };
        assert_eq!(choose(input, HIGH / 2 - 1, 0), Placement::Local);
        assert_eq!(choose(input, HIGH / 2 + 1, 0), Placement::Remote(NodeId(2)));
        let alone = PlacementInput { holders: &holders[1..], near_nodes: 1, ..input };
        assert_eq!(choose(alone, HIGH, 0), Placement::Local);
    }

    #[test]
    fn zone_with_few_devices_forwards_calls_above_its_share() {
        let holders = [holder(2, 45, 0), holder(3, 45, 0)];
        let own = Some(LocalDevices { capacity: 10, has_capacity: true });
        // Three nodes in three zones. The first node's share is 30% of the calls that it receives.
        let input = PlacementInput { own, near_nodes: 1, ..without_own(&holders) };
        let tenth = HIGH / 10;
        assert_eq!(choose(input, tenth * 3 - 9, 0), Placement::Local);
        assert_eq!(choose(input, tenth * 3 + 9, 0), Placement::Remote(NodeId(2)));
        assert_eq!(choose(input, HIGH, HIGH), Placement::Remote(NodeId(3)));
        assert_eq!(choose(PlacementInput { again: true, ..input }, HIGH, HIGH), Placement::Local);
    }

    #[test]
    fn equal_devices_get_equal_load_across_zones() {
        // Each node's device count and zone.
        for nodes in [[(18, 'a'), (34, 'b'), (48, 'c')], [(0, 'a'), (40, 'b'), (60, 'b')]] {
            let mut calls = [0_u64; 3];
            for (caller, (capacity, zone)) in nodes.into_iter().enumerate() {
                let others = nodes.into_iter().enumerate().filter(|(at, other)| *at != caller && other.0 > 0);
                let holders: Vec<_> = others
                    .map(|(at, (capacity, of))| Holder {
                        is_near: of == zone,
                        ..holder(at as u64, capacity, 0)
                    })
                    .collect();
                let own = (capacity > 0).then_some(LocalDevices { capacity, has_capacity: true });
                let near_nodes = nodes.iter().filter(|(_, of)| *of == zone).count() as u64;
                let input = PlacementInput { own, near_nodes, ..without_own(&holders) };
                let draws = WeylSequence::new(7);
                for _ in 0..10_000 {
                    match choose(input, draws.next(), 0) {
                        Placement::Local => calls[caller] += 1,
                        Placement::Remote(node) => calls[node.0 as usize] += 1,
                        Placement::Nowhere => unreachable!("placement should find a node with devices"),
                    }
                }
            }
            for (calls, (capacity, _)) in calls.iter().zip(nodes) {
                let share = 30_000 * capacity / 100;
                assert!(calls.abs_diff(share) <= share / 50, "{calls} calls instead of {share}: {nodes:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn call_leaves_zone_only_when_full_or_above_its_share(
            holders in prop::collection::vec((1..100u64, 0..100u64, any::<bool>()), 0..8), draw: u64, other: u64,
            own in prop::option::of((1..100u64, any::<bool>())), nodes in 1..10u64, again: bool,
        ) {
            let holders: Vec<_> = holders.iter().zip(2..).map(|(&(capacity, load, is_near), node)| {
                Holder { is_near, ..holder(node, capacity, load) }
            }).collect();
            let own = own.map(|(capacity, has_capacity)| LocalDevices { capacity, has_capacity });
            let near_nodes = 1 + holders.iter().filter(|holder| holder.is_near).count() as u64;
            let input = PlacementInput { own, holders: &holders, nodes, near_nodes, again };
            let free = |is_near| capacity_of(&holders, |holder| holder.is_near == is_near && !holder.is_busy());
            let near = own.filter(|own| own.has_capacity).map_or(0, |own| own.capacity) + free(true);
            let has_share = near * nodes >= (near + free(false)) * near_nodes.min(nodes);
            match choose(input, draw, other) {
                Placement::Local => prop_assert!(own.is_some()),
                Placement::Remote(node) => {
                    let chosen = holders.iter().find(|holder| holder.node == node).expect("chosen node should be a holder");
                    prop_assert!(chosen.is_near || near == 0 || !has_share && !again, "{:?}", chosen);
                }
                Placement::Nowhere => prop_assert!(own.is_none() && holders.is_empty()),
            }
        }

        #[test]
        fn only_nodes_with_devices_are_chosen(
            capacities in prop::collection::vec(1..100u64, 0..8), load in 0..100u64, draw: u64, other: u64,
            own in prop::option::of((1..100u64, any::<bool>())), nodes in 1..10u64, again: bool,
        ) {
            let holders: Vec<_> = capacities.iter().zip(2..).map(|(&capacity, node)| holder(node, capacity, load)).collect();
            let own = own.map(|(capacity, has_capacity)| LocalDevices { capacity, has_capacity });
            match choose(PlacementInput { own, holders: &holders, nodes, near_nodes: 0, again }, draw, other) {
                Placement::Local => prop_assert!(own.is_some()),
                Placement::Remote(node) => prop_assert!(holders.iter().any(|holder| holder.node == node)),
                Placement::Nowhere => prop_assert!(own.is_none() && holders.is_empty()),
            }
        }
    }
}
