//! Tests the timeouts of device commands. A requested timeout is either granted or rejected. If a
//! handler runs past the timeout, the next attempt waits for that handler instead of starting it
//! again.

use std::path::Path;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, CommandClient, DeviceBuilder, HEAL_TIMEOUT, Process, Proxy, ProxyMode,
    SPREAD_TIMEOUT, SharedCluster, command_to, not_run, python_for_package, refusal, require_node_js,
    sleep_for, wait_until,
};
use rollcall_proto::api::{
    Command, CommandState, GroupPolicy, Reason, SendCommandRequest, command::Result as StoredResult,
};

use super::{millis, set_policy};

const GROUP: &str = "long";
const AGENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../agent");

static CLUSTER: SharedCluster =
    SharedCluster::new(|| ClusterPlan::of(1).flag("max-timeout", "1s").flag("default-timeout", "1s"));

fn sleep(device: &str, length: u32, timeout: u64, max_attempts: u32) -> SendCommandRequest {
    SendCommandRequest {
        payload: length.to_string().into(),
        timeout: millis(timeout),
        max_attempts,
        ..command_to(device, GROUP, "sleep")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn command_timeout_may_exceed_call_maximum_and_ttl() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("granted", GROUP).attach(&cluster.device_urls()).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let request = SendCommandRequest { ttl: millis(3_000), ..sleep("granted", 4_000, 3_600_000, 1) };
    commands.until(&commands.store(request).await?, CommandState::Succeeded).await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_above_group_maximum_is_rejected() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    set_policy(
        node,
        GroupPolicy { group: "brief".into(), max_timeout: millis(500), ..GroupPolicy::default() },
    )
    .await?;
    let commands = CommandClient::of(node)?;
    let request =
        |timeout| SendCommandRequest { timeout: millis(timeout), ..command_to("", "brief", "echo") };
    let refused = refusal(commands.send(request(501)).await)?;
    ensure!(refused.reason == "INVALID_ARGUMENT", "{refused:?}");
    commands.send(request(500)).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_busy_device_does_not_consume_timeout() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let device = DeviceBuilder::new("busy", GROUP).attach(&cluster.device_urls()).await?;
    let call = cluster.nodes[0].start_call(sleep_for(GROUP, 3_000))?;
    device.runs(1).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    commands.until(&commands.store(sleep("busy", 1, 1_500, 1)).await?, CommandState::Succeeded).await?;
    call.await??;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_handler_is_cancelled_after_last_attempt() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("hung", GROUP).attach(&cluster.device_urls()).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let id = commands.store(sleep("hung", 600_000, 1_000, 2)).await?;
    let failed = commands.until(&id, CommandState::Failed).await?;
    let is_deadline = matches!(
        &failed.result,
        Some(StoredResult::Failure(failure)) if failure.reason() == Reason::Deadline
    );
    ensure!(is_deadline && (failed.attempts, device.started()) == (2, 1), "{failed:?}");
    wait_until("the handler is cancelled", SPREAD_TIMEOUT, async || {
        ensure!(device.dropped() == 1, "handler is still running");
        Ok(())
    })
    .await?;
    device.shutdown().await;
    cluster.finish().await
}

/// Sends a command whose handler takes 2.5 s, with a timeout of 1 s, and waits for its success.
async fn outlast_the_timeout(cluster: &Cluster, device: &str) -> anyhow::Result<Command> {
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let store = async || commands.store(sleep(device, 2_500, 1_000, 30)).await;
    let id = wait_until("the device is registered", HEAL_TIMEOUT, store).await?;
    let done = commands.until(&id, CommandState::Succeeded).await?;
    ensure!(done.attempts > 1, "{done:?}");
    Ok(done)
}

#[tokio::test(flavor = "multi_thread")]
async fn next_attempt_joins_running_rust_handler() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("rust", GROUP).attach(&cluster.device_urls()).await?;
    outlast_the_timeout(&cluster, "rust").await?;
    ensure!(device.started() == 1, "handler should start once, started {} times", device.started());
    device.shutdown().await;
    cluster.finish().await
}

/// Starts `program` as a device, and checks that its handler starts only once although the command
/// takes several attempts. The device's `sleep` action must reply with the number of times it has
/// started.
async fn check_handler_starts_once(name: &str, program: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let url = cluster.nodes[0].device_url().replacen("http", "ws", 1);
    let log = cluster.scratch().path().join(format!("{name}.log"));
    let mut device = Process::spawn(name, program, &[arguments, &[&url]].concat(), &log)?;
    let done = outlast_the_timeout(&cluster, name).await;
    device.kill();
    let done = done.map_err(|error| error.context(device.log_tail()))?;
    ensure!(matches!(&done.result, Some(StoredResult::Response(reply)) if reply.payload == "1"), "{done:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn next_attempt_joins_running_python_handler() -> anyhow::Result<()> {
    let Some(python) = python_for_package("asyncio").await else {
        not_run("requires Python with websockets 15");
        return Ok(());
    };
    let program = r#"
import asyncio, sys, time
sys.path.insert(0, sys.argv[1] + "/python/src")
from rollcall_gateway import Device
device = Device("python", group="long")
starts = []
@device.action
def sleep():
    starts.append(None)
    time.sleep(2.5)
    return len(starts)
asyncio.run(device.serve(sys.argv[2]))
"#;
    check_handler_starts_once("python", &python, &["-B", "-c", program, AGENTS]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn next_attempt_joins_running_javascript_handler() -> anyhow::Result<()> {
    let Some(node) = require_node_js() else { return Ok(()) };
    let program = r"
const { Device } = await import(`${process.argv[1]}/js/node.js`);
let starts = 0;
const sleep = async () => {
  starts += 1;
  await new Promise((resolve) => setTimeout(resolve, 2500));
  return starts;
};
new Device(process.argv[2], { id: 'javascript', group: 'long', actions: { sleep } });
";
    check_handler_starts_once("javascript", &node, &["--input-type=module", "--eval", program, AGENTS]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_can_be_cancelled_while_its_node_drains() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "5m").start().await?;
    let holder = &cluster.nodes[1];
    let device = DeviceBuilder::new("draining", GROUP).attach(&[holder.device_url()]).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let running = commands.store(sleep("draining", 600_000, 3_600_000, 1)).await?;
    commands.until(&running, CommandState::Running).await?;
    let cancel = async {
        // By then, the drain has begun.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        commands.cancel(&running).await?;
        wait_until("the handler is cancelled", SPREAD_TIMEOUT, async || {
            ensure!(device.dropped() == 1, "handler is still running");
            Ok(())
        })
        .await?;
        device.shutdown().await;
        Ok(())
    };
    tokio::try_join!(holder.stop_within(HEAL_TIMEOUT), cancel)?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_running_past_ttl_can_be_cancelled() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("late", GROUP).attach(&cluster.device_urls()).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let request = || SendCommandRequest { ttl: millis(3_000), ..sleep("late", 600_000, 3_600_000, 1) };
    let running = commands.store(request()).await?;
    // Send a second command, which waits because the device has a capacity of one. When it expires,
    // the `ttl` of the running command has passed too.
    commands.until(&commands.store(request()).await?, CommandState::Expired).await?;
    ensure!(commands.get(&running).await?.state() == CommandState::Running);
    commands.cancel(&running).await?;
    wait_until("the handler is cancelled", SPREAD_TIMEOUT, async || {
        ensure!(device.dropped() == 1, "handler is still running");
        Ok(())
    })
    .await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_can_be_cancelled_after_its_node_has_died() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, holder, _) = cluster.leader_and_two_others().await?;
    let route = Proxy::to(leader.device_socket())?;
    route.set(ProxyMode::Reset);
    let device = DeviceBuilder::new("moved", GROUP).attach(&[holder.device_url(), route.url()]).await?;
    let commands = CommandClient::of(&leader)?;
    let running = commands.store(sleep("moved", 600_000, 3_600_000, 10)).await?;
    commands.until(&running, CommandState::Running).await?;
    holder.kill9()?;
    commands.cancel(&running).await?;
    route.set(ProxyMode::Forward);
    wait_until("the handler is cancelled", HEAL_TIMEOUT, async || {
        ensure!((device.started(), device.dropped()) == (1, 1), "handler is still running");
        Ok(())
    })
    .await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn default_timeout_of_calls_does_not_limit_a_command() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("installer", GROUP).attach(&cluster.device_urls()).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let request = SendCommandRequest { timeout: None, ..sleep("installer", 2_000, 0, 1) };
    commands.until(&commands.store(request).await?, CommandState::Succeeded).await?;
    device.shutdown().await;
    cluster.finish().await
}
