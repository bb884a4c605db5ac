//! Tests zones: every node reports the zones of its peers, voters are spread across zones, and
//! calls prefer their own zone.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, call, invariants::one_voter_change_at_a_time,
    sleep_for, wait_until,
};

/// The number of consecutive calls that must reach the local device, large enough to rule out a
/// random choice between the two devices.
const IN_A_ROW: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn voters_span_zones_and_calls_prefer_local_zone() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).zones(&["a", "a", "b", "c"]).start().await?;
    let (one, two, three, four) =
        (cluster.node("n1")?, cluster.node("n2")?, cluster.node("n3")?, cluster.node("n4")?);
    wait_until("each zone has one voter", HEAL_TIMEOUT, async || {
        let listed = four.cli(&["nodes", "list", "--output", "json"]).await?.json()?;
        let nodes = listed["nodes"].as_array().cloned().unwrap_or_default();
        let voters = nodes.iter().filter(|node| node["role"] != "learner");
        let mut zones: Vec<&str> = voters.filter_map(|node| node["zone"].as_str()).collect();
        zones.sort_unstable();
        ensure!(zones == ["a", "b", "c"], "{listed}");
        Ok(())
    })
    .await?;
    let voters = three.voters(&cluster.scratch().path().join("judged-log")).await?;
    let found = one_voter_change_at_a_time(&voters);
    ensure!(
        found.is_empty() && voters.len() > 1,
        "voters should change, one at a time: found {found:?} in {voters:?}"
    );
    let mut sets = voters.iter().flat_map(|record| &record.sets).skip_while(|set| set.len() < 3);
    ensure!(sets.all(|set| set.len() >= 3), "voter set shrank below three during rebalancing: {voters:?}");
    let listed = four.cli(&["nodes", "list"]).await?;
    ensure!(listed.stdout.lines().next().is_some_and(|header| header.contains("ZONE")), "{listed:?}");

    let near = DeviceBuilder::new("near", "zoned").attach(&[two.device_url()]).await?;
    // Attach a second device in another zone. The caller's zone then has half of the nodes and half
    // of the devices.
    let far = DeviceBuilder::new("far", "zoned").attach(&[four.device_url()]).await?;
    let api = one.api()?;
    wait_until("calls through n1 stay in its zone", SPREAD_TIMEOUT, async || {
        for _ in 0..IN_A_ROW {
            let answer = api.call(call("zoned", "echo")).await?;
            ensure!(answer.device_id == "near", "call was routed to {} in another zone", answer.device_id);
        }
        Ok(())
    })
    .await?;

    // While the zone's device is busy, calls go to other zones.
    let busy = api.clone();
    let long = tokio::spawn(async move { busy.call(sleep_for("zoned", 2_000)).await });
    near.runs(1).await?;
    let answer = api.call(call("zoned", "echo")).await?;
    ensure!(answer.device_id != "near", "call waited for the busy device instead of using another zone");
    ensure!(long.await??.device_id == "near", "long call should run on the device in the local zone");

    near.shutdown().await;
    far.shutdown().await;
    cluster.finish().await
}
