//! `RebalanceNode`: asks the devices above this node's fair share to move to other nodes.

use rollcall_proto::api::{RebalanceNodeRequest, RebalanceNodeResponse};
use rollcall_registry::Registry;
use rollcall_router::{DeviceMoves, Router};

/// Asks surplus devices to move. A dry run only counts them.
pub(super) fn rebalance(
    cluster: &Registry,
    router: &Router<Registry>,
    request: &RebalanceNodeRequest,
) -> RebalanceNodeResponse {
    let balance = router.balance();
    let per_second = if request.per_second == 0 { u32::MAX } else { request.per_second };
    let asked = if request.dry_run { DeviceMoves::default() } else { router.rebalance(per_second) };
    if asked.devices > 0 {
        tracing::info!(
            held = balance.held,
            share = balance.share,
            asked = asked.devices,
            over_s = asked.over.as_secs_f64(),
            "rebalancing devices to other nodes at an operator's request"
        );
    }
    RebalanceNodeResponse {
        node: cluster.status().name,
        sessions: balance.held,
        share: balance.share,
        surplus: balance.surplus(),
        asked: asked.devices as u64,
        over: asked.over.try_into().ok(),
    }
}
