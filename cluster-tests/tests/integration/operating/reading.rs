//! Tests the read and watch APIs for devices, groups and nodes, and the health, metrics and
//! reflection endpoints.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, RawDevice, RawProfile, SPREAD_TIMEOUT, SharedCluster, call,
    history::{Journal, ReplicaRead},
    invariants::reads_reach_their_index,
    wait_until,
};
use rollcall_proto::api::{
    Consistency, DeviceEventKind, ExplainRouteRequest, GetDeviceRequest, InvokeRequest, ListDevicesRequest,
    ListGroupsRequest, ListNodesRequest, WatchDevicesRequest, WatchDevicesResponse,
};
use tokio::time::timeout;
use tonic::{Code, Streaming};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

pub(super) static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3));

/// Attaches `count` devices over one connection to the first node.
async fn attach_many(cluster: &Cluster, group: &str, count: u32) -> anyhow::Result<RawDevice> {
    let mut connection = RawDevice::handshake(&cluster.nodes[0].device_url()).await?;
    for slot in 1..=count {
        connection.attach(slot, &RawProfile::new(&format!("{group}-{slot:03}"), group)).await?;
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(connection)
}

#[tokio::test(flavor = "multi_thread")]
async fn device_list_is_paginated_on_every_node() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _connection = attach_many(&cluster, "paged", 25).await?;
    let expected: Vec<_> = (1..=25).map(|slot| format!("paged-{slot:03}")).collect();
    for node in &cluster.nodes {
        let mut api = node.api()?;
        let (mut seen, mut sizes, mut page_token) = (Vec::new(), Vec::new(), String::new());
        loop {
            let request =
                ListDevicesRequest { group: "paged".into(), page_size: 10, page_token, ..Default::default() };
            let page = api.registry.list_devices(request).await?.into_inner();
            ensure!(
                page.index > 0 && !page.cluster_id.is_empty(),
                "page is missing the index or cluster ID: {page:?}"
            );
            sizes.push(page.devices.len());
            seen.extend(page.devices.into_iter().map(|device| device.device_id));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        ensure!(seen == expected, "{}: {seen:?}", node.name);
        ensure!(sizes == [10, 10, 5], "{}: {sizes:?}", node.name);
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_list_filters_by_group_node_and_label() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _one = DeviceBuilder::new("f-1", "filtered")
        .label("site", "a")
        .attach(&[cluster.nodes[0].device_url()])
        .await?;
    let _two = DeviceBuilder::new("f-2", "filtered")
        .label("site", "b")
        .attach(&[cluster.nodes[1].device_url()])
        .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let group = || ListDevicesRequest { group: "filtered".into(), ..Default::default() };
    let labels = [("site".to_owned(), "b".to_owned())].into();
    let cases = [
        (group(), vec!["f-1", "f-2"]),
        (ListDevicesRequest { node: "n1".into(), ..group() }, vec!["f-1"]),
        (ListDevicesRequest { labels, ..group() }, vec!["f-2"]),
        (ListDevicesRequest { group: "none-such".into(), ..Default::default() }, vec![]),
    ];
    for (request, expected) in cases {
        let page = cluster.nodes[2].api()?.registry.list_devices(request.clone()).await?.into_inner();
        let seen: Vec<_> = page.devices.iter().map(|device| device.device_id.as_str()).collect();
        ensure!(seen == expected, "{request:?} returned {seen:?}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_page_size_is_accepted_and_negative_is_rejected() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut registry = cluster.nodes[0].api()?.registry;
    registry.list_devices(ListDevicesRequest { page_size: 1_001, ..Default::default() }).await?;
    let answer = registry.list_devices(ListDevicesRequest { page_size: -1, ..Default::default() }).await;
    ensure!(answer.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument), "{answer:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_listed_with_their_counts() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _connection = attach_many(&cluster, "counted", 4).await?;
    for node in &cluster.nodes {
        let groups =
            node.api()?.registry.list_groups(ListGroupsRequest::default()).await?.into_inner().groups;
        let group = groups.iter().find(|group| group.name == "counted").context("the group is missing")?;
        ensure!(group.connected == 4 && group.capacity == 4, "{}: {group:?}", node.name);
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn linearizable_read_sees_acknowledged_attach() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    for round in 0..10 {
        let device_id = format!("fresh-{round}");
        let device =
            DeviceBuilder::new(&device_id, "fresh").attach(&[cluster.nodes[round % 3].device_url()]).await?;
        for node in &cluster.nodes {
            let request = GetDeviceRequest {
                device_id: device_id.clone(),
                consistency: Consistency::Linearizable.into(),
                ..Default::default()
            };
            let seen =
                node.api()?.registry.get_device(request).await?.into_inner().device.unwrap_or_default();
            ensure!(seen.session.is_some(), "{} has no session for {device_id}: {seen:?}", node.name);
        }
        device.shutdown().await;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_with_min_index_sees_earlier_attach() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("indexed", "indexed").attach(&[cluster.nodes[0].device_url()]).await?;
    let request = GetDeviceRequest { device_id: "indexed".into(), ..Default::default() };
    let min_index = cluster.nodes[0].api()?.registry.get_device(request).await?.into_inner().index;
    let journal = Journal::default();
    for node in &cluster.nodes {
        let from = journal.now();
        let answer = node.api()?.call(InvokeRequest { min_index, ..call("indexed", "echo") }).await?;
        journal.read(ReplicaRead {
            by: node.name.clone(),
            device_id: answer.device_id,
            from,
            to: journal.now(),
            min_index,
            index: answer.index,
            epoch: Some(answer.epoch),
        });
    }
    let older = reads_reach_their_index(&journal.replicas());
    ensure!(older.is_empty(), "{older:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_device_returns_not_found() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let request = GetDeviceRequest { device_id: "none-such".into(), ..Default::default() };
    let answer = cluster.nodes[0].api()?.registry.get_device(request).await;
    ensure!(answer.as_ref().is_err_and(|status| status.code() == Code::NotFound), "{answer:?}");
    cluster.finish().await
}

async fn next_change(changes: &mut Streaming<WatchDevicesResponse>) -> anyhow::Result<WatchDevicesResponse> {
    let change =
        timeout(SPREAD_TIMEOUT, changes.message()).await.context("timed out waiting for a change")??;
    change.context("watch ended unexpectedly")
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_delivers_every_change_and_resumes_from_cursor() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let request = WatchDevicesRequest { group: "watched".into(), ..Default::default() };
    let mut changes = cluster.nodes[1].api()?.registry.watch_devices(request.clone()).await?.into_inner();
    let first = next_change(&mut changes).await?;
    ensure!(first.kind() == DeviceEventKind::Unspecified && first.cursor.is_some(), "{first:?}");

    let mut received = Vec::new();
    for round in 0..3 {
        let device =
            DeviceBuilder::new("watched", "watched").attach(&[cluster.nodes[round].device_url()]).await?;
        received.push(next_change(&mut changes).await?);
        device.shutdown().await;
        received.push(next_change(&mut changes).await?);
    }
    let kinds: Vec<_> = received.iter().map(WatchDevicesResponse::kind).collect();
    let round = [DeviceEventKind::Connected, DeviceEventKind::Disconnected];
    ensure!(kinds == [round; 3].concat(), "{kinds:?}");

    // Resuming on another node from the second change's cursor yields exactly the other four
    // changes.
    let after = received[1].cursor.clone();
    let mut rest = cluster.nodes[2]
        .api()?
        .registry
        .watch_devices(WatchDevicesRequest { after, ..request })
        .await?
        .into_inner();
    let mut again = Vec::new();
    while again.len() < 4 {
        let change = next_change(&mut rest).await?;
        if change.kind() != DeviceEventKind::Unspecified {
            again.push(change);
        }
    }
    let cursors = |changes: &[WatchDevicesResponse]| -> Vec<_> {
        changes.iter().map(|change| (change.kind(), change.cursor.clone())).collect()
    };
    ensure!(cursors(&again) == cursors(&received[2..]), "resumed watch has gaps or duplicates: {again:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cursor_from_another_cluster_is_rejected() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let cursor =
        rollcall_proto::api::WatchCursor { cluster_id: "f".repeat(32), index: 1, ..Default::default() };
    let request = WatchDevicesRequest { after: Some(cursor), ..Default::default() };
    let refused = match cluster.nodes[0].api()?.registry.watch_devices(request).await {
        Ok(mut changes) => changes.get_mut().message().await.err(),
        Err(status) => Some(status),
    };
    let code = refused.as_ref().map(tonic::Status::code);
    ensure!(code == Some(Code::OutOfRange) || code == Some(Code::InvalidArgument), "{refused:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_route_reports_steps_up_to_first_failure() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device =
        DeviceBuilder::new("explained", "explained").attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let explain = |device_id: &str| ExplainRouteRequest { device_id: device_id.into(), ..Default::default() };
    let route = wait_until("n1 reports the device as reachable", SPREAD_TIMEOUT, async || {
        let route = cluster.nodes[0].api()?.registry.explain_route(explain("explained")).await?.into_inner();
        ensure!(route.reachable, "{route:?}");
        Ok(route)
    })
    .await?;
    ensure!(route.from == "n1" && route.steps.iter().all(|step| step.ok), "{route:?}");
    let missing = cluster.nodes[0].api()?.registry.explain_route(explain("missing")).await?.into_inner();
    ensure!(!missing.reachable && missing.steps.last().is_some_and(|step| !step.ok), "{missing:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_are_listed_in_name_order() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (mut names, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = ListNodesRequest { page_size: 2, page_token };
        let page = cluster.nodes[2].api()?.cluster.list_nodes(request).await?.into_inner();
        names.extend(page.nodes.into_iter().map(|node| node.name));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    ensure!(names == ["n1", "n2", "n3"], "{names:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn health_is_served_over_grpc_and_http() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    for node in &cluster.nodes {
        let mut health = HealthClient::new(node.api()?.channel);
        for service in ["", "rollcall.v1.InvokeService"] {
            let request = HealthCheckRequest { service: service.into() };
            let status = health.check(request).await?.into_inner().status();
            ensure!(
                status == ServingStatus::Serving,
                "{} reports service {service:?} as {status:?}",
                node.name
            );
        }
        let unknown = health.check(HealthCheckRequest { service: "none.such".into() }).await;
        ensure!(unknown.as_ref().is_err_and(|status| status.code() == Code::NotFound), "{unknown:?}");
        for path in ["/livez", "/readyz"] {
            let (status, body) = node.get(path).await?;
            ensure!(status == 200, "{} {path}: {status} {body}", node.name);
        }
        ensure!(node.get("/none-such").await?.0 == 404, "unknown path should return 404");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_include_calls_without_device_id_labels() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("measured", "measured").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    cluster.nodes[1].api()?.echo("measured", "measured").await?;
    let (status, body) = cluster.nodes[1].get("/metrics").await?;
    ensure!(status == 200, "{status}");
    for name in ["grpc_server_handled_total", "rollcall_calls_total", "rollcall_build_info"] {
        ensure!(body.contains(name), "{name} is missing in:\n{body}");
    }
    let handled = r#"grpc_method="Invoke""#;
    ensure!(body.contains(handled), "{handled} is missing in:\n{body}");
    ensure!(!body.contains("device_id="), "device IDs should not be used as labels:\n{body}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_only_public_services() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut client = ServerReflectionClient::new(cluster.nodes[0].api()?.channel);
    let list = MessageRequest::ListServices(String::new());
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(list) };
    let mut answers = client.server_reflection_info(tokio_stream::once(request)).await?.into_inner();
    let answer = answers.message().await?.and_then(|answer| answer.message_response);
    let Some(MessageResponse::ListServicesResponse(services)) = answer else { bail!("{answer:?}") };
    let services: BTreeSet<_> = services.service.into_iter().map(|service| service.name).collect();
    for name in ["InvokeService", "RegistryService", "ClusterService"] {
        ensure!(services.contains(&format!("rollcall.v1.{name}")), "{name} is missing in {services:?}");
    }
    ensure!(
        !services.iter().any(|name| name.contains("peer")),
        "internal services are exposed: {services:?}"
    );
    cluster.finish().await
}
