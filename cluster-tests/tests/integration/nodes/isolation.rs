//! Tests the `isolation` setting, which selects the calls that a node serves when it is cut off
//! from Raft but can still exchange forwarded calls with other nodes.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, Series, call, refusal, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::faults::Failpoint;

/// Whether an isolated node serves a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Served {
    Yes,
    No,
}

/// Cuts two nodes off from Raft: one that holds a device, and one that forwards calls to it. Once
/// the holder's lease has expired, checks that it serves calls from its own callers according to
/// `own`, and forwarded calls according to `forwarded`.
async fn serves(isolation: &str, own: Served, forwarded: Served) -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3).with_faults().flag("heartbeat-interval", "3s").flag("isolation", isolation);
    let cluster = plan.start().await?;
    let (leader, caller, holder) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("alone", "alone").capacity(4).attach(&[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    lease_held(&holder).await?;
    for node in [&caller, &holder] {
        node.switch(&[Failpoint::RaftCut]).await?;
    }
    lease_lapsed(&holder).await?;
    let now = (served(&holder).await?, served(&caller).await?);
    ensure!(
        now == (own, forwarded),
        "unexpected behaviour with {isolation}: local calls served: {:?}, forwarded calls served: {:?}",
        now.0,
        now.1
    );
    ensure!(device.started() == [own, forwarded].iter().filter(|served| **served == Served::Yes).count());
    cluster.switch(&[]).await?;
    cluster.settled(HEAL_TIMEOUT).await?;
    device.attached(HEAL_TIMEOUT).await?;
    wait_until("calls are served again", HEAL_TIMEOUT, async || {
        leader.api()?.echo("alone", "alone").await.map(drop)
    })
    .await?;
    cluster.finish().await
}

/// Waits until the metric reports the lease as held. The metric lags, so without this wait a zero
/// could mean that it has not been updated yet rather than that the lease has expired.
async fn lease_held(holder: &Node) -> anyhow::Result<()> {
    wait_until("the metric reports the holder's lease as held", HEAL_TIMEOUT, async || {
        let left = lease_left(holder).await?;
        ensure!(left > Some(0.0), "remaining lease time is {left:?}");
        Ok(())
    })
    .await
}

async fn lease_lapsed(holder: &Node) -> anyhow::Result<()> {
    wait_until("the holder's lease has expired", HEAL_TIMEOUT, async || {
        let left = lease_left(holder).await?;
        ensure!(left == Some(0.0), "remaining lease time is {left:?}");
        Ok(())
    })
    .await
}

async fn lease_left(holder: &Node) -> anyhow::Result<Option<f64>> {
    Ok(Series::find(&holder.metrics().await?, "rollcall_lease_remaining_seconds"))
}

async fn served(through: &Node) -> anyhow::Result<Served> {
    let request = InvokeRequest { device_id: "alone".into(), ..call("alone", "echo") };
    match through.api()?.call(request).await {
        Ok(_) => Ok(Served::Yes),
        Err(status) => {
            let refused = refusal::<()>(Err(status))?;
            ensure!(refused.reason == "HOLDER_FENCED" && refused.outcome == "NOT_EXECUTED", "{refused:?}");
            Ok(Served::No)
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_node_is_not_ready() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).with_faults().start().await?;
    let (_, _, alone) = cluster.leader_and_two_others().await?;
    alone.switch(&[Failpoint::RaftCut]).await?;
    wait_until("the isolated node reports that it is not ready", HEAL_TIMEOUT, async || {
        let (status, reasons) = alone.get("/readyz").await?;
        ensure!(status == 503 && reasons.contains("no leader with a quorum"), "{status}: {reasons}");
        Ok(())
    })
    .await?;
    alone.switch(&[]).await?;
    wait_until("the node is ready again", HEAL_TIMEOUT, async || {
        let (status, body) = alone.get("/readyz").await?;
        ensure!(status == 200 && body.starts_with("ready"), "{status}: {body}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn fence_mode_serves_no_calls() -> anyhow::Result<()> {
    serves("fence", Served::No, Served::No).await
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_local_mode_serves_only_local_calls() -> anyhow::Result<()> {
    serves("serve_local", Served::Yes, Served::No).await
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_all_mode_serves_local_and_forwarded_calls() -> anyhow::Result<()> {
    serves("serve_all", Served::Yes, Served::Yes).await
}
