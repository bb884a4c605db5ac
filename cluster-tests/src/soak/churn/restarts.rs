//! Node restarts during the soak test.

use anyhow::ensure;
use rollcall_proto::api::RebalanceNodeRequest;

use super::{tally::ChurnEvent, targets::Targets};
use crate::{
    Cluster,
    soak::{TIMEOUT, idle::transfer_leadership_to},
};

/// Restarts one node, by SIGKILL or SIGTERM depending on `number`, and then asks all nodes to
/// rebalance their devices. The first node is never chosen, because it must run for the whole test.
pub(in crate::soak) async fn restart_node(
    cluster: &Cluster,
    targets: &Targets,
    number: usize,
) -> anyhow::Result<()> {
    let others = &targets.nodes[1..];
    let lost = &others[number % others.len()];
    targets.mqtt_addresses.lock().remove(&lost.name);
    // Alternate so that each node is both killed and stopped.
    if (number + number / others.len()).is_multiple_of(2) {
        lost.kill9()?;
        lost.start()?;
        targets.tally.add(ChurnEvent::Killed);
    } else {
        let status = lost.stop_within(TIMEOUT).await?;
        ensure!(status.success(), "{} did not exit cleanly: {status}", lost.name);
        lost.start()?;
        targets.tally.add(ChurnEvent::Restarted);
    }
    cluster.settled(TIMEOUT).await?;
    let mqtt_address = lost.mqtt_socket().await?;
    targets.mqtt_addresses.lock().insert(lost.name.clone(), mqtt_address);
    // The first node leads for half of the time, so that a leak in either role accumulates in it. In
    // the other half, the leader is the node that restarts next.
    let leader =
        if number.is_multiple_of(2) { &others[(number + 1) % others.len()] } else { targets.survivor() };
    transfer_leadership_to(cluster, leader).await?;
    for node in &targets.nodes {
        let asked = node.api()?.cluster.rebalance_node(RebalanceNodeRequest::default()).await;
        // Count zero moved devices if the node refuses the request, which an overloaded node may
        // do.
        targets.tally.add_many(ChurnEvent::Moved, asked.map_or(0, |answer| answer.into_inner().asked));
    }
    Ok(())
}
