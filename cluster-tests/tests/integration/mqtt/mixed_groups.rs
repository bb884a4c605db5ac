//! Tests of groups whose devices differ in their subscriptions and maximum packet sizes.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context;
use rollcall_cluster_tests::{MqttConnect, MqttDevice, Node, SPREAD_TIMEOUT, call, refusal};
use rollcall_proto::api::InvokeRequest;
use rollcall_router::limits::REROUTE_BUDGET;
use tokio::task::JoinSet;

use super::plan;

/// Devices of the group `boards` that echo their calls.
#[derive(Default)]
struct Boards(JoinSet<anyhow::Result<()>>);

impl Boards {
    async fn add(&mut self, holder: &Node, id: &str, filter: &str, max_packet: u32) -> anyhow::Result<()> {
        let connect = MqttConnect::new(id, &format!("boards?max_packet={max_packet}")).bytes();
        let (mut device, _) = MqttDevice::connect(holder.mqtt_socket().await?, &connect).await?;
        device.subscribe_to(filter).await?;
        self.0.spawn(device.echo_forever());
        Ok(())
    }
}

fn request(action: &str, bytes: usize) -> InvokeRequest {
    InvokeRequest { payload: vec![0; bytes].into(), ..call("boards", action) }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_calls_find_the_only_device_that_can_receive_them() -> anyhow::Result<()> {
    let cluster = plan(4).start().await?;
    let mut boards = Boards::default();
    for (number, node) in cluster.nodes.iter().enumerate() {
        boards.add(node, &format!("small-{number}"), "call/+/print", 256).await?;
        boards.add(node, &format!("other-{number}"), "call/+/other", 4_096).await?;
    }
    boards.add(&cluster.nodes[0], "large", "call/#", 1_024).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    for node in &cluster.nodes {
        let api = node.api()?;
        for key in ["", "a", "", "b", "", "c", "", "d"] {
            for (action, bytes) in [("print", 900), ("scan", 1)] {
                let reply =
                    api.call(InvokeRequest { affinity_key: key.into(), ..request(action, bytes) }).await;
                assert_eq!(reply.with_context(|| format!("{action} with key {key:?}"))?.device_id, "large");
            }
        }
        // Only the first node has the action, so its refusal is the relevant one.
        let refused = refusal(api.call(request("scan", 2_000)).await)?;
        assert_eq!(refused.reason, "PAYLOAD_TOO_LARGE");
    }

    let api = cluster.nodes[1].api()?;
    for number in 0..REROUTE_BUDGET {
        api.call(request("scan", 1)).await.with_context(|| format!("call {number}"))?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn small_device_gets_exactly_the_group_calls_that_fit() -> anyhow::Result<()> {
    let cluster = plan(2).start().await?;
    let mut boards = Boards::default();
    boards.add(&cluster.nodes[0], "small", "call/+/print", 256).await?;
    boards.add(&cluster.nodes[0], "large", "call/+/print", 1_024).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let largest = 256 - 5 - "call/0123456789ab/print".len();
    for node in &cluster.nodes {
        let api = node.api()?;
        for (bytes, expected) in [(largest, &["large", "small"][..]), (largest + 1, &["large"])] {
            let mut devices = BTreeSet::new();
            for _ in 0..20 {
                devices.insert(api.call(request("print", bytes)).await?.device_id);
            }
            assert_eq!(Vec::from_iter(devices), expected, "{bytes} bytes");
        }
        let explained = node.cli(&["route", "explain", "small", "--action", "scan"]).await?;
        assert!(explained.stdout.contains("no subscription matches"), "{explained:?}");
        let refused = node.cli(&["invoke", "boards", "scan"]).await?;
        assert!(refused.stderr.contains("no subscription") && !refused.stderr.contains('*'), "{refused:?}");
        let explained = node.cli(&["route", "explain", "small"]).await?;
        assert_eq!(explained.code, Some(0), "{explained:?}");
    }
    cluster.finish().await
}

async fn connect(holder: &Node, id: &str, groups: &str) -> anyhow::Result<MqttDevice> {
    let connect = MqttConnect::new(id, groups).bytes();
    Ok(MqttDevice::connect(holder.mqtt_socket().await?, &connect).await?.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn affinity_keys_ignore_devices_that_cannot_receive_the_call() -> anyhow::Result<()> {
    let cluster = plan(3).start().await?;
    let mut boards = Boards::default();
    for (number, node) in cluster.nodes.iter().cycle().take(30).enumerate() {
        boards.add(node, &format!("small-{number}"), "call/#", 256).await?;
        boards.add(node, &format!("other-{number}"), "call/+/other", 4_096).await?;
        boards.0.spawn(connect(node, &format!("sensor-{number}"), "boards").await?.echo_forever());
    }
    for (number, node) in cluster.nodes[..2].iter().cycle().take(4).enumerate() {
        let mut device = connect(node, &format!("printer-{number}"), "boards,printers").await?;
        device.subscribe().await?;
        boards.0.spawn(device.echo_forever());
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    for node in &cluster.nodes {
        let api = node.api()?;
        for key in 0..40 {
            let request = InvokeRequest { affinity_key: key.to_string(), ..request("print", 900) };
            let expected = api.call(InvokeRequest { group: "printers".into(), ..request.clone() }).await?;
            let reply = api.call(request).await?;
            assert_eq!(reply.device_id, expected.device_id, "key {key}");
            assert!(reply.attempts <= 4, "a node refused key {key} twice: {} attempts", reply.attempts);
        }
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_calls_wait_for_a_later_subscription_of_any_new_device() -> anyhow::Result<()> {
    let cluster = plan(2).start().await?;
    let mut boards = Boards::default();
    for (number, node) in cluster.nodes.iter().enumerate() {
        boards.add(node, &format!("other-{number}"), "call/+/other", 256).await?;
    }
    let mut printer = connect(&cluster.nodes[0], "printer", "boards").await?;
    printer.subscribe_to("call/+/other").await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let mut calls = JoinSet::new();
    for node in &cluster.nodes {
        for key in ["", "a", "b"] {
            let api = node.api()?;
            calls.spawn(async move {
                api.call(InvokeRequest { affinity_key: key.into(), ..request("print", 1) }).await
            });
        }
    }
    let early = tokio::time::timeout(Duration::from_millis(300), calls.join_next()).await;
    assert!(early.is_err(), "{early:?}");
    // The waiting calls do not occupy the device.
    let api = cluster.nodes[0].api()?;
    let (reply, echoed) =
        tokio::join!(api.call(InvokeRequest { device_id: "printer".into(), ..request("other", 1) }), async {
            let call = printer.called().await?;
            printer.echo(&call).await
        });
    echoed?;
    reply?;
    printer.subscribe_to("call/+/print").await?;
    boards.0.spawn(printer.echo_forever());
    for reply in calls.join_all().await {
        assert_eq!(reply?.device_id, "printer");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unsubscribed_devices_do_not_use_up_the_attempts_of_a_call() -> anyhow::Result<()> {
    let cluster = plan(4).start().await?;
    let mut boards = Boards::default();
    for (number, node) in cluster.nodes.iter().enumerate() {
        boards
            .0
            .spawn(connect(node, &format!("sensor-{number}"), "boards?capacity=64").await?.echo_forever());
    }
    boards.add(&cluster.nodes[0], "printer", "call/#", 256).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let api = cluster.nodes[1].api()?;
    for _ in 0..REROUTE_BUDGET / 4 {
        futures::future::try_join_all((0..4).map(|_| api.call(request("print", 1)))).await?;
    }
    cluster.finish().await
}
