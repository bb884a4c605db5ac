//! Implements `rebalance = auto`, which moves surplus devices to other nodes whenever the set of
//! nodes is stable.

use rollcall_registry::{
    Registrar, Registry,
    model::ids::{Incarnation, NodeId},
    view::NodeView,
};
use rollcall_router::Router;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::limits::BALANCE_CHECK_INTERVAL;

/// Periodically moves surplus devices, at `per_second` devices per second. Never returns.
pub(super) async fn rebalance_forever(cluster: Registry, router: Router<Registry>, per_second: u32) {
    let mut node_set = NodeSetTracker::default();
    let mut ticks = interval(BALANCE_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if !node_set.is_unchanged(cluster.view().nodes().iter().map(|node| &**node)) {
            continue;
        }
        let held = router.balance().held;
        let asked = router.rebalance(per_second);
        if asked.devices > 0 {
            tracing::info!(
                held,
                asked = asked.devices,
                over_s = asked.over.as_secs_f64(),
                "moving {} devices to other nodes",
                asked.devices
            );
            sleep(asked.over).await;
        }
    }
}

/// Detects changes in the set of nodes. Rebalancing during such a change is pointless, because
/// devices are moving anyway and each node's share is still changing.
#[derive(Debug, Default)]
struct NodeSetTracker {
    seen: Vec<(NodeId, Incarnation, bool, bool)>,
}

impl NodeSetTracker {
    /// Returns whether no node has changed since the previous call.
    fn is_unchanged<'a>(&mut self, nodes: impl Iterator<Item = &'a NodeView>) -> bool {
        let now: Vec<_> = nodes.map(|node| (node.id, node.incarnation, node.up, node.draining)).collect();
        let is_stable = now == self.seen;
        self.seen = now;
        is_stable
    }
}
