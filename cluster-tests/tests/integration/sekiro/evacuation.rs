//! Sekiro devices on a node that has lost its cluster.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, HEAL_TIMEOUT, wait_until};
use rollcall_registry::faults::Failpoint;
use tokio::{task::JoinSet, time::sleep};

use super::{address, clients_are, get, phone::Phone};

const GROUP: &str = "roaming";
/// One is the scout, and the other follows it.
const PHONES: [&str; 2] = ["phone-1", "phone-2"];
const RECONNECT_DELAY: Duration = Duration::from_millis(300);

/// Connects to each address in turn until the node disconnects, and replies with that address.
async fn roam(id: &str, addresses: [String; 3]) -> anyhow::Result<()> {
    for address in addresses {
        let mut phone = Phone::register(&address, GROUP, id).await?;
        while let Ok(call) = phone.called().await {
            phone.answer(call.number, &format!("{address:?}")).await?;
        }
        sleep(RECONNECT_DELAY).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_leave_a_node_that_is_cut_off() -> anyhow::Result<()> {
    // The heartbeats keep a phone from leaving because of its own read timeout.
    let plan = ClusterPlan::of(3).flag("sekiro-addr", "127.0.0.1:0");
    let cluster = plan.with_faults().start().await?;
    let nodes = cluster.running();
    let failing = address(&nodes[0])?;
    let healthy = address(&nodes[1])?;
    let mut phones = JoinSet::new();
    for id in PHONES {
        phones.spawn(roam(id, [failing.clone(), failing.clone(), healthy.clone()]));
    }
    clients_are(&healthy, GROUP, &PHONES).await?;

    nodes[0].switch(&[Failpoint::RaftCut]).await?;
    for id in PHONES {
        wait_until("the device replies from a healthy node", HEAL_TIMEOUT, async || {
            let body =
                get(&healthy, &format!("/business/invoke?group={GROUP}&action=a&bind_client={id}")).await?;
            ensure!(body.contains(&healthy) && body.contains(id), "{body}");
            Ok(())
        })
        .await?;
    }
    nodes[0].switch(&[]).await?;
    drop(phones);
    cluster.finish().await
}
