//! Tests that `invoke_devices` holds on every path from a caller to a device.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Api, ClusterPlan, SPREAD_TIMEOUT, TestDevice, call,
    cluster::secured_cluster::{OPERATOR_ROLE, SHOP, SecuredCluster},
    refusal, sleep_for,
    tokens::{TokenIssuer, sha256},
    wait_until,
};
use rollcall_proto::api::{
    BroadcastRequest, CancelCommandRequest, ExplainRouteRequest, InvokeRequest, InvokeStreamRequest,
    SendCommandRequest, broadcast_response, command_service_client::CommandServiceClient,
    invoke_stream_request::Kind, invoke_stream_response::Result as StreamResult,
};
use serde_json::json;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

fn rules(kiosks: &str) -> String {
    format!(
        r#"
        tokens = [{{ name = "shop", sha256 = "{}" }}]
        {OPERATOR_ROLE}
        [[roles]]
        name = "customers"
        members = ["token:shop"]
        allow = [
            {{ may = ["invoke"], groups = ["kiosks"], actions = ["*"], invoke_devices = ["{kiosks}"] }},
            {{ may = ["invoke"], groups = ["spares"], actions = ["*"], invoke_devices = ["{{name}}"] }},
            {{ may = ["invoke"], groups = ["empty"], actions = ["*"] }},
        ]
        "#,
        sha256(SHOP)
    )
}

/// A customer at the first node, and devices at the last one.
struct Fleet {
    secured: SecuredCluster,
    customer: Api,
    /// The kiosks `own-1` and `own-2`, and the spare `shop`.
    own: Vec<TestDevice>,
    foreign: Vec<TestDevice>,
}

impl Fleet {
    async fn start(plan: ClusterPlan) -> anyhow::Result<Self> {
        let cluster = plan.secured().access(&rules("own-*"), &[]).start().await?;
        let secured = SecuredCluster { cluster, issuer: TokenIssuer::new()? };
        let holder = [secured.devices().pop().context("no node")?];
        let operator = secured.cluster.nodes[0].api()?;
        let mut own = Vec::new();
        // `own-spare` matches the pattern for kiosks, which must not follow a call into `spares`.
        for (id, group) in [
            ("own-1", "kiosks"),
            ("own-2", "kiosks"),
            ("shop", "spares"),
            ("other", "kiosks"),
            ("own-spare", "spares"),
        ] {
            own.push(secured.device_builder(id, group, "harness")?.capacity(2).attach(&holder).await?);
            let explain = ExplainRouteRequest { device_id: id.into(), ..Default::default() };
            wait_until("the first node can reach the device", SPREAD_TIMEOUT, async || {
                ensure!(operator.registry.clone().explain_route(explain.clone()).await?.get_ref().reachable);
                Ok(())
            })
            .await?;
        }
        let customer = secured.api(&secured.token("shop", SHOP)?)?;
        Ok(Self { secured, customer, foreign: own.split_off(3), own })
    }

    /// Returns the devices that reply to 40 calls, half of which have an affinity key.
    async fn reached_by(&self, request: InvokeRequest) -> anyhow::Result<Vec<String>> {
        let mut reached = BTreeSet::new();
        for number in 0..40 {
            let affinity_key = if number % 2 == 0 { number.to_string() } else { String::new() };
            reached.insert(
                self.customer.call(InvokeRequest { affinity_key, ..request.clone() }).await?.device_id,
            );
        }
        Ok(reached.into_iter().collect())
    }

    async fn finish(self) -> anyhow::Result<()> {
        ensure!(
            self.foreign.iter().all(|device| device.started() == 0),
            "a forbidden device received a call"
        );
        self.secured.cluster.finish().await
    }
}

fn call_to(device: &str) -> InvokeRequest {
    InvokeRequest { device_id: device.into(), ..sleep_for("kiosks", 0) }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_broadcasts_and_commands_reach_only_permitted_devices() -> anyhow::Result<()> {
    let mut fleet = Fleet::start(ClusterPlan::of(2)).await?;
    let mut operator = fleet.secured.cluster.nodes[0].api()?;
    fleet.customer.call(call_to("own-1")).await?;
    let denied = refusal(fleet.customer.call(call_to("other")).await)?;
    assert_eq!(denied.reason, "PERMISSION_DENIED");
    assert_eq!(refusal(fleet.customer.call(call_to("unknown")).await)?, denied);
    for control in ["open", "tunnel"] {
        let metadata = [("rollcall-stream".into(), control.into())].into();
        assert_eq!(
            refusal(fleet.customer.call(InvokeRequest { metadata, ..call_to("other") }).await)?,
            denied
        );
    }
    assert_eq!(fleet.reached_by(sleep_for("kiosks", 0)).await?, ["own-1", "own-2"]);

    let broadcast = BroadcastRequest { group: "kiosks".into(), action: "echo".into(), ..Default::default() };
    let mut events = fleet.customer.invoke.broadcast(broadcast).await?.into_inner();
    let mut called = BTreeSet::new();
    while let Some(event) = events.message().await? {
        if let Some(broadcast_response::Kind::Result(result)) = event.kind {
            called.insert(result.device_id);
        }
    }
    assert_eq!(Vec::from_iter(called), ["own-1", "own-2"]);

    let mut commands = CommandServiceClient::new(fleet.customer.channel.clone());
    let command = |device: &str| SendCommandRequest {
        group: "kiosks".into(),
        action: "absent".into(),
        device_id: device.into(),
        all_devices: device.is_empty(),
        ..Default::default()
    };
    assert_eq!(refusal(commands.send_command(command("other")).await)?.reason, "PERMISSION_DENIED");
    let sent = commands.send_command(command("")).await?.into_inner();
    assert_eq!((sent.devices, sent.commands), (2, 2));
    for (device, may_cancel) in [("own-1", true), ("other", false)] {
        let sent = CommandServiceClient::new(operator.channel.clone()).send_command(command(device)).await?;
        let command_id = sent.into_inner().command.context("no command")?.command_id;
        assert_eq!(commands.cancel_command(CancelCommandRequest { command_id }).await.is_ok(), may_cancel);
    }

    let explain = ExplainRouteRequest {
        group: "spares".into(),
        action: "echo".into(),
        caller: "token:shop".into(),
        ..Default::default()
    };
    ensure!(operator.registry.explain_route(explain.clone()).await?.get_ref().reachable);
    fleet.own.remove(2).shutdown().await;
    wait_until("the customer has no spare", SPREAD_TIMEOUT, async || {
        ensure!(refusal(fleet.customer.call(sleep_for("spares", 0)).await)?.reason == "NO_DEVICE");
        Ok(())
    })
    .await?;
    ensure!(!operator.registry.explain_route(explain).await?.get_ref().reachable);
    fleet.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn fallbacks_and_copies_follow_the_permission_for_their_target_group() -> anyhow::Result<()> {
    let fleet = Fleet::start(ClusterPlan::of(1)).await?;
    let fallback = json!({"name": "spare", "fallback": {"group": "spares"}});
    let copy = json!({"name": "mirror", "copy": {"group": "spares"}});
    for policy in [
        json!({"group": "empty", "rules": [fallback]}),
        json!({"group": "kiosks", "rules": [fallback, copy]}),
    ] {
        let request = json!({"policy": policy});
        let (status, body) =
            fleet.secured.cluster.nodes[0].post_json("RegistryService/SetGroupPolicy", &request).await?;
        ensure!(status == 200, "{body}");
    }
    for number in 1..=20 {
        let request = if number % 2 == 0 { call_to("own-1") } else { sleep_for("kiosks", 0) };
        fleet
            .customer
            .call(InvokeRequest { idempotent: true, request_id: number.to_string(), ..request })
            .await?;
        fleet.own[2].starts(number).await?;
    }
    assert_eq!(fleet.reached_by(call("empty", "echo")).await?, ["shop"]);
    fleet.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_stream_loses_only_the_calls_that_lose_their_permission() -> anyhow::Result<()> {
    let mut fleet = Fleet::start(ClusterPlan::of(1)).await?;
    let (send, requests) = mpsc::channel(4);
    let mut results = fleet.customer.invoke.invoke_stream(ReceiverStream::new(requests)).await?.into_inner();
    for (tag, device, idempotent) in [(1, "own-1", false), (2, "own-1", true), (3, "own-2", false)] {
        let request = InvokeRequest {
            device_id: device.into(),
            idempotent,
            request_id: tag.to_string(),
            timeout: Some("120s".parse()?),
            ..sleep_for("kiosks", 120_000)
        };
        send.send(InvokeStreamRequest { tag, kind: Some(Kind::Call(request.into())) }).await?;
    }
    fleet.own[0].runs(2).await?;
    fleet.own[1].runs(1).await?;

    fleet.secured.replace_rules(&rules("own-1"))?;
    let lost = timeout(SPREAD_TIMEOUT, results.message()).await??.context("the stream ended")?;
    let is_denied =
        matches!(&lost.result, Some(StreamResult::Failure(it)) if it.message.contains("lost a permission"));
    ensure!(lost.tag == 3 && is_denied, "{lost:?}");
    fleet.own[1].runs(0).await?;
    // Wait for longer than the node takes to review its streams.
    let next = timeout(std::time::Duration::from_secs(7), results.message()).await;
    ensure!(next.is_err() && fleet.own[0].running() == 2, "{next:?}");
    drop((send, results));
    fleet.finish().await
}
