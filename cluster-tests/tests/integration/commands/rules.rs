//! Tests that a policy rule holds back only the device commands that it matches.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, CommandClient, DeviceBuilder, SPREAD_TIMEOUT, SharedCluster, command_to, sleep_for,
    wait_until,
};
use rollcall_proto::api::{
    AllowRule, CallMatch, CommandState, DenyRule, GroupPolicy, LimitRule, PolicyRule, SendCommandRequest,
    policy_rule::Kind,
};

use super::set_policy;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(2));

fn policy(group: &str, name: &str, when: CallMatch, kind: Kind) -> GroupPolicy {
    let rule = PolicyRule { name: name.into(), when: Some(when), kind: Some(kind) };
    GroupPolicy { group: group.into(), rules: vec![rule], ..GroupPolicy::default() }
}

fn of_action(action: &str) -> CallMatch {
    CallMatch { actions: vec![action.into()], ..CallMatch::default() }
}

fn from_loopback() -> CallMatch {
    CallMatch { addresses: vec!["127.0.0.0/8".into()], ..CallMatch::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_rule_holds_only_matching_command_until_changed() -> anyhow::Result<()> {
    const GROUP: &str = "denied";
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let device = DeviceBuilder::new("denied", GROUP).attach(&[node.device_url()]).await?;
    set_policy(node, policy(GROUP, "stop", of_action("blob"), Kind::Deny(DenyRule::default()))).await?;
    let commands = CommandClient::of(node)?;
    let denied = SendCommandRequest { payload: "1".into(), ..command_to("denied", GROUP, "blob") };
    let denied = commands.store(denied).await?;
    let permitted = commands.store(command_to("denied", GROUP, "echo")).await?;
    commands.until(&permitted, CommandState::Succeeded).await?;
    let shown = node.cli(&["commands", "get", &denied]).await?.stdout;
    ensure!(shown.contains("queued") && shown.contains("held back by rule `stop`"), "{shown}");

    set_policy(node, policy(GROUP, "stop", of_action("fail"), Kind::Deny(DenyRule::default()))).await?;
    let done = commands.until_within(&denied, CommandState::Succeeded, SPREAD_TIMEOUT).await?;
    ensure!(done.held_by.is_empty(), "{done:?}");
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_deny_rule_holds_command_waiting_for_busy_device() -> anyhow::Result<()> {
    const GROUP: &str = "busy";
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let device = DeviceBuilder::new("busy", GROUP).attach(&[node.device_url()]).await?;
    let call = node.start_call(sleep_for(GROUP, 25_000))?;
    device.runs(1).await?;
    let commands = CommandClient::of(node)?;
    let id = commands.store(command_to("busy", GROUP, "echo")).await?;
    commands.until(&id, CommandState::Sent).await?;
    set_policy(node, policy(GROUP, "stop", of_action("echo"), Kind::Deny(DenyRule::default()))).await?;
    let held = commands.until_within(&id, CommandState::Queued, SPREAD_TIMEOUT).await?;
    ensure!(held.held_by == "stop" && held.attempts == 0, "{held:?}");
    call.abort();
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_limit_rule_holding_command() -> anyhow::Result<()> {
    const GROUP: &str = "limited";
    let cluster = CLUSTER.acquire().await?;
    let urls = [cluster.nodes[0].device_url()];
    let first = DeviceBuilder::new("limited-1", GROUP).attach(&urls).await?;
    let second = DeviceBuilder::new("limited-2", GROUP).attach(&urls).await?;
    let limit = Kind::Limit(LimitRule { in_flight: 1, ..LimitRule::default() });
    set_policy(&cluster.nodes[0], policy(GROUP, "one-at-a-time", of_action("sleep"), limit)).await?;
    let commands = CommandClient::of(&cluster.nodes[1])?;
    let sleep = |device, millis: &'static str| SendCommandRequest {
        payload: millis.into(),
        concurrent: true,
        ..command_to(device, GROUP, "sleep")
    };
    let running = commands.store(sleep("limited-1", "60000")).await?;
    commands.until(&running, CommandState::Running).await?;
    let held = commands.store(sleep("limited-2", "1")).await?;
    let other = commands
        .store(SendCommandRequest { concurrent: true, ..command_to("limited-2", GROUP, "echo") })
        .await?;
    commands.until(&other, CommandState::Succeeded).await?;
    wait_until("the held command names the rule", SPREAD_TIMEOUT, async || {
        let command = commands.get(&held).await?;
        ensure!(command.held_by == "one-at-a-time", "{command:?}");
        Ok(())
    })
    .await?;
    commands.cancel(&running).await?;
    commands.until(&held, CommandState::Succeeded).await?;
    first.shutdown().await;
    second.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn address_rules_match_command_sender() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let urls = [cluster.nodes[1].device_url()];
    let closed = DeviceBuilder::new("closed", "closed").attach(&urls).await?;
    let office = DeviceBuilder::new("office", "office").attach(&urls).await?;
    set_policy(node, policy("closed", "not-here", from_loopback(), Kind::Deny(DenyRule::default()))).await?;
    set_policy(node, policy("office", "only-here", from_loopback(), Kind::Allow(AllowRule {}))).await?;
    let commands = CommandClient::of(node)?;
    let denied = commands.store(command_to("closed", "closed", "echo")).await?;
    let allowed = commands.store(command_to("office", "office", "echo")).await?;
    commands.until(&allowed, CommandState::Succeeded).await?;
    let denied = commands.get(&denied).await?;
    ensure!(denied.held_by == "not-here" && closed.started() == 0, "{denied:?}");
    closed.shutdown().await;
    office.shutdown().await;
    cluster.finish().await
}
