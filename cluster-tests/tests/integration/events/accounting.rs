//! Tests event accounting. Unless a process crashes, every emitted event is either delivered or
//! counted as lost, and a graceful move, shutdown or connection close loses none.

use std::{pin::pin, time::Duration};

use anyhow::ensure;
use futures::FutureExt;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Process, Subscriber, TestDevice, wait_until,
};
use tokio::time::sleep;

const GROUP: &str = "counted";

/// Emits events with the payloads `0`, `1` and so on until `end` resolves, staying below the
/// device's rate limit. Returns the emitted payloads.
pub(super) async fn emit_until(
    device: &TestDevice,
    end: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Vec<String>> {
    let (mut end, mut emitted) = (pin!(end), Vec::new());
    loop {
        let payload = emitted.len().to_string();
        if device.emit("door", payload.clone()).is_ok() {
            emitted.push(payload);
        }
        tokio::select! {
            ended = &mut end => return ended.map(|()| emitted),
            () = sleep(Duration::from_millis(15)) => {}
        }
    }
}

/// Returns the last word of each output line of `command` that contains `word`.
fn printed(command: &Process, word: &str) -> Vec<String> {
    let output = command.output();
    let lines = output.lines().filter(|line| line.contains(word));
    lines.filter_map(|line| line.split_whitespace().last().map(str::to_owned)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limited_events_count_as_lost_for_matching_subscribers() -> anyhow::Result<()> {
    const EVENTS: u64 = 3_000;
    let cluster = Cluster::start(2).await?;
    let (near, far) = (&cluster.nodes[0], &cluster.nodes[1]);
    let device = DeviceBuilder::new("chatty", GROUP).attach(&[near.device_url()]).await?;
    let mut doors =
        [Subscriber::to_topic(near, GROUP, "door").await?, Subscriber::to_topic(far, "*", "do*").await?];
    let mut lights = Subscriber::to_topic(far, GROUP, "light").await?;
    device.emit("light", String::new())?;
    (0..EVENTS).try_for_each(|number| device.emit("door", number.to_string()))?;
    for subscriber in &mut doors {
        let delivered = subscriber.account_for(EVENTS).await?;
        ensure!(
            delivered.len() >= 999 && subscriber.lost() > 0,
            "expected at least 999 delivered events and some losses, {} were delivered",
            delivered.len()
        );
    }
    device.emit("light", String::new())?;
    lights.account_for(2).await?;
    drop((doors, lights));
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_watchers_reconnect_without_gaps_or_duplicates() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("max-connection-age", "1s").start().await?;
    let (node, scratch) = (&cluster.nodes[0], cluster.scratch());
    let mut events = node.start_cli("events", &["events", GROUP], scratch).await?;
    let mut watch = node.start_cli("watch", &["devices", "watch", "--group", "*"], scratch).await?;
    let mut devices = Vec::new();
    while printed(&events, "rollcall.connected").is_empty() || printed(&watch, "connected").is_empty() {
        ensure!(
            events.ended()?.is_none() && watch.ended()?.is_none(),
            "{}{}",
            events.output(),
            watch.output()
        );
        let name = format!("d-{}", devices.len());
        devices.push(DeviceBuilder::new(&name, GROUP).attach(&[node.device_url()]).await?);
        sleep(Duration::from_millis(100)).await;
    }
    // Emit for long enough that each CLI command reaches the maximum connection age and reconnects.
    let emitted = emit_until(&devices[0], sleep(Duration::from_secs(5)).map(Ok)).await?;
    let last = DeviceBuilder::new("last", GROUP).attach(&[node.device_url()]).await?;
    wait_until("both CLI commands have printed each event once", HEAL_TIMEOUT, async || {
        ensure!(printed(&events, "door") == emitted, "{}", events.output());
        let mut changes = printed(&watch, "connected");
        let count = changes.len();
        changes.sort_unstable();
        changes.dedup();
        ensure!(changes.len() == count && printed(&watch, "last").len() == 1, "{}", watch.output());
        Ok(())
    })
    .await?;
    drop((events, watch, devices, last));
    cluster.finish().await
}
