//! Measures one cluster size: starts a new cluster, fills it with devices, runs lookups, calls,
//! listings and a snapshot, and finally restarts and replaces a node.

use std::time::Duration;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, FORM_TIMEOUT, HEAL_TIMEOUT, Node,
    cluster::runbook::run_cli,
    host::footprint::{most_resident_bytes, resident_bytes},
    wait_until,
};
use rollcall_proto::api::{
    GetDeviceRequest, ListDevicesRequest, SaveSnapshotRequest, registry_service_client::RegistryServiceClient,
};
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

use super::{
    Size,
    devices::{Devices, device_id},
};
use crate::{
    limits::{
        FOUNDERS, FREE_MEMORY_SHARE, GROWTH_CALLS, GROWTH_PAGE, GROWTH_REST, GROWTH_SETTLED,
        GROWTH_SLOW_START, GROWTH_TIMEOUT, MESSAGE_BYTES, SAMPLE, SESSION_BYTES, SMALL_RATE,
    },
    load::{self, Caller},
    processor,
    router::{
        devices as called,
        unary::{UnaryCaller, connect, echo},
    },
    size_table::{Column, Follows},
    stats::Spread,
};

const MIB: f64 = 1024.0 * 1024.0;

/// The table's columns, in the order of the values returned by [`measure`].
pub(super) const COLUMNS: &[Column] = &[
    Column { name: "connected", unit: "devices", follows: Follows::Work },
    Column { name: "memory of a node", unit: "MiB", follows: Follows::Work },
    Column { name: "memory at most", unit: "MiB", follows: Follows::Work },
    Column { name: "records created", unit: "/s", follows: Follows::Rate },
    Column { name: "attaches", unit: "/s", follows: Follows::Rate },
    Column { name: "look-up, p50", unit: "µs", follows: Follows::Nothing },
    Column { name: "call, p50", unit: "µs", follows: Follows::Nothing },
    Column { name: "call, p99", unit: "µs", follows: Follows::Nothing },
    Column { name: "first page of devices", unit: "ms", follows: Follows::Nothing },
    Column { name: "all pages", unit: "s", follows: Follows::Work },
    Column { name: "snapshot", unit: "s", follows: Follows::Work },
    Column { name: "its size", unit: "MiB", follows: Follows::Work },
    Column { name: "restart", unit: "s", follows: Follows::Work },
    Column { name: "catch-up", unit: "s", follows: Follows::Work },
];

/// Measures one size and returns a value for each of [`COLUMNS`].
pub(super) async fn measure(size: Size, connected_percent: u64) -> anyhow::Result<Vec<f64>> {
    let cluster = start(size.nodes).await?;
    let urls = cluster.device_urls();
    // The devices that receive calls attach to the first two nodes, because the last node is
    // restarted below.
    let called = called::start(&urls[..2], None).await?;
    let mut devices = Devices::start(&urls, size.groups)?;
    let created = devices.create(size.devices).await?;
    wait_for_devices(&cluster, size.devices).await?;
    wait_until_idle(&cluster).await?;
    let connected = devices_to_connect(size, connected_percent, free_memory()?);
    let attached = devices.connect(connected).await?;
    cluster.caught_up(GROWTH_TIMEOUT).await?;
    sleep(GROWTH_SLOW_START).await;
    wait_until_idle(&cluster).await?;

    let memory = max_memory_mib(&cluster, resident_bytes)?;
    let channel = connect(&cluster.nodes[0].api_url()).await?;
    let look_up = LookUp { client: RegistryServiceClient::new(channel.clone()), devices: size.devices };
    let look_up = load::round_trips(look_up, SAMPLE).await?.percentile_us(0.5);
    let caller = UnaryCaller::new(channel.clone(), echo(&called::group(1)));
    let calls = load::at_rate(caller, SMALL_RATE, GROWTH_CALLS).await?;
    let sessions = cluster.nodes[0].api()?.cluster().await?.sessions;
    ensure!(sessions >= connected, "only {sessions} of {connected} devices are still connected");
    let (first_page, all_pages) = list(channel, size.devices).await?;
    let last = cluster.nodes.last().context("the cluster has no nodes")?;
    let (snapshot, bytes) = save_snapshot(last).await?;
    let peak_memory = max_memory_mib(&cluster, most_resident_bytes)?;
    last.kill9()?;
    let restart = start_and_wait(last, size.devices).await?;
    last.kill9()?;
    // If the killed node was the leader, the remaining nodes must first elect a new leader.
    cluster.leader(HEAL_TIMEOUT).await?;
    run_cli(&cluster.nodes[0], &["nodes", "remove", &last.name]).await?;
    run_cli(&cluster.nodes[0], &["nodes", "admit", &last.name]).await?;
    last.wipe()?;
    let catch_up = start_and_wait(last, size.devices).await?;

    drop((devices, called));
    cluster.finish().await?;
    Ok(vec![
        connected as f64,
        memory,
        peak_memory,
        created,
        attached,
        look_up,
        calls.percentile_us(0.5),
        calls.percentile_us(0.99),
        first_page.as_secs_f64() * 1e3,
        all_pages.as_secs_f64(),
        snapshot.as_secs_f64(),
        bytes as f64 / MIB,
        restart.as_secs_f64(),
        catch_up.as_secs_f64(),
    ])
}

/// Bootstraps a cluster of three nodes, and adds more until it has `nodes`.
async fn start(nodes: u16) -> anyhow::Result<Cluster> {
    let founders = u16::try_from(FOUNDERS)?;
    // Start even if tests are running other clusters on this machine. The report includes the load
    // average, which reveals such interference.
    let plan = ClusterPlan::of(founders).beside_another().flag("connect-rate", "1000000");
    let mut cluster = plan.start().await?;
    for _ in founders..nodes {
        cluster.add_node()?.start()?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    Ok(cluster)
}

/// Returns the highest memory usage of any node, in MiB.
fn max_memory_mib(cluster: &Cluster, memory: impl Fn(u32) -> anyhow::Result<u64>) -> anyhow::Result<f64> {
    let mut max_bytes = 0;
    for node in &cluster.nodes {
        max_bytes = max_bytes.max(memory(node.pid()?)?);
    }
    Ok(max_bytes as f64 / MIB)
}

/// Returns the number of devices to keep connected: `percent` of all devices, limited by free
/// memory.
fn devices_to_connect(size: Size, percent: u64, free_bytes: u64) -> u64 {
    let fit = free_bytes / FREE_MEMORY_SHARE / SESSION_BYTES;
    (size.devices * percent / 100).clamp(1, fit.max(1))
}

/// Returns the machine's available memory in bytes.
fn free_memory() -> anyhow::Result<u64> {
    let text = std::fs::read_to_string("/proc/meminfo")?;
    let free = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let kilobytes = free
        .and_then(|free| free.split_whitespace().next())
        .context("/proc/meminfo has no MemAvailable value")?;
    Ok(kilobytes.parse::<u64>()? * 1024)
}

/// Waits until each node has the records of all devices.
async fn wait_for_devices(cluster: &Cluster, devices: u64) -> anyhow::Result<()> {
    wait_until("all nodes have all devices", GROWTH_TIMEOUT, async || {
        for node in cluster.running() {
            check_devices(&node, devices).await?;
        }
        Ok(())
    })
    .await
}

/// Waits until the nodes finish the background work caused by a burst of attaches, mainly
/// snapshots.
async fn wait_until_idle(cluster: &Cluster) -> anyhow::Result<()> {
    wait_until("the nodes are idle", GROWTH_TIMEOUT, async || {
        let before = processor::seconds(&cluster.nodes)?;
        sleep(GROWTH_SETTLED).await;
        let share = (processor::seconds(&cluster.nodes)? - before) / GROWTH_SETTLED.as_secs_f64();
        ensure!(share < GROWTH_REST, "the nodes still use {share:.2} CPUs");
        Ok(())
    })
    .await
}

async fn check_devices(node: &Node, devices: u64) -> anyhow::Result<()> {
    let has = node.api()?.cluster().await?.devices;
    ensure!(has >= devices, "{} has {has} of {devices} devices", node.name);
    Ok(())
}

/// Starts `node` and returns the time until it is ready and has all device records.
async fn start_and_wait(node: &Node, devices: u64) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    node.start()?;
    wait_until(&format!("{} is ready", node.name), GROWTH_TIMEOUT, async || {
        let (status, body) = node.get("/readyz").await?;
        ensure!(status == 200, "{status} {body}");
        check_devices(node, devices).await
    })
    .await?;
    Ok(begun.elapsed())
}

/// Downloads a backup. Returns the time from the request to the last byte, and the size in bytes.
async fn save_snapshot(node: &Node) -> anyhow::Result<(Duration, u64)> {
    let begun = Instant::now();
    let mut api = node.api()?;
    // A stale snapshot is sufficient, because the state is not changing.
    let mut parts = api.cluster.save_snapshot(SaveSnapshotRequest { stale: true }).await?.into_inner();
    let mut bytes = 0;
    while let Some(part) = parts.message().await? {
        bytes += part.data.len() as u64;
    }
    Ok((begun.elapsed(), bytes))
}

/// Returns the time to list the first page of devices (median of five), and the time to list all
/// pages.
async fn list(channel: Channel, devices: u64) -> anyhow::Result<(Duration, Duration)> {
    let mut client = RegistryServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
    let page = ListDevicesRequest { page_size: GROWTH_PAGE, ..Default::default() };
    let mut first = Vec::new();
    for _ in 0..5 {
        let begun = Instant::now();
        client.list_devices(page.clone()).await?;
        first.push(begun.elapsed().as_secs_f64());
    }
    let first = Spread::of(&first).context("no page latency was measured")?.median;
    let (begun, mut listed, mut page_token) = (Instant::now(), 0, String::new());
    loop {
        let page = client.list_devices(ListDevicesRequest { page_token, ..page.clone() }).await?.into_inner();
        listed += page.devices.len() as u64;
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    ensure!(listed >= devices, "listed only {listed} of {devices} devices");
    Ok((Duration::from_secs_f64(first), begun.elapsed()))
}

/// Looks up random devices sequentially.
struct LookUp {
    client: RegistryServiceClient<Channel>,
    devices: u64,
}

impl Caller for LookUp {
    async fn call(&mut self) -> anyhow::Result<u64> {
        let device_id = device_id(rand::random::<u64>() % self.devices);
        self.client.get_device(GetDeviceRequest { device_id, ..Default::default() }).await?;
        Ok(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connected_devices_are_limited_by_free_memory() {
        let size = Size { devices: 10_000_000, groups: 1, nodes: 3 };
        assert_eq!(devices_to_connect(size, 20, 24 << 30), 2_000_000);
        assert_eq!(devices_to_connect(size, 20, 6 << 20), (6 << 20) / FREE_MEMORY_SHARE / SESSION_BYTES);
        assert_eq!(
            devices_to_connect(Size { devices: 3, ..size }, 20, 24 << 30),
            1,
            "at least one device should connect"
        );
    }
}
