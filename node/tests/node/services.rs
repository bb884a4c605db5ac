//! Tests a node's services through its public interfaces: calls, devices, cluster status, health
//! checks, HTTP endpoints and draining.

use std::time::Duration;

use super::support::{
    device::{self, Ending, attach},
    node::{Place, TestNode},
};
use rollcall_proto::api::{
    Consistency, DeviceEventKind, DeviceOrder, DisconnectDeviceRequest, ExplainRouteRequest,
    GetClusterRequest, GetDeviceRequest, InvokeRequest, ListDevicesRequest, ListGroupsRequest,
    ListNodesRequest, NodeRole, NodeState, SaveSnapshotRequest, WatchDevicesRequest,
    cluster_service_client::ClusterServiceClient, invoke_service_client::InvokeServiceClient,
    registry_service_client::RegistryServiceClient,
};
use rollcall_server::config::table;
use rollcall_testkit::device::{RawDevice, RawProfile};
use tokio::time::Instant;
use tonic::{Code, Request, Status};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tonic_types::StatusExt;

fn call(action: &str) -> InvokeRequest {
    InvokeRequest { group: "sign".into(), action: action.into(), ..InvokeRequest::default() }
}

fn reason(status: &Status) -> String {
    status.get_details_error_info().expect("status should carry ErrorInfo").reason
}

fn fact(status: &Status, key: &str) -> Option<String> {
    status.get_details_error_info().expect("status should carry ErrorInfo").metadata.get(key).cloned()
}

#[tokio::test(flavor = "multi_thread")]
async fn call_reaches_device_and_returns_its_reply() {
    let node = TestNode::ready(&[]).await;
    let held = attach(node.devices().await, "phone-1", &["sign"], &[("site", "hz1")]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    let request = InvokeRequest {
        payload: "hello".into(),
        content_type: "text/plain".into(),
        metadata: [("trace".to_owned(), "7".to_owned())].into(),
        labels: [("site".to_owned(), "hz1".to_owned())].into(),
        request_id: "r-1".into(),
        ..call("echo")
    };
    let response = client.invoke(request).await.expect("call should succeed").into_inner();
    assert_eq!(response.payload, "hello");
    assert_eq!(response.content_type, "text/plain");
    assert_eq!(response.metadata["trace"], "7");
    assert_eq!(response.device_id, "phone-1");
    assert_eq!(response.epoch, held.epoch);
    assert_eq!(response.node, node.name());
    assert_eq!(response.request_id, "r-1");
    assert_eq!(response.attempts, 1);
    assert_eq!(response.cluster_id.len(), 32);
    assert!(response.timings.expect("reply should include timings").total.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_calls_report_code_reason_and_outcome() {
    let node = TestNode::ready(&[(&table::MAX_PAYLOAD, "1KiB")]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    let cases = [
        (InvokeRequest { group: "print".into(), ..call("echo") }, Code::FailedPrecondition, "NO_DEVICE"),
        (InvokeRequest { device_id: "x".into(), ..call("echo") }, Code::FailedPrecondition, "NOT_CONNECTED"),
        (call("dance"), Code::Unimplemented, "ACTION_UNKNOWN"),
        (InvokeRequest { group: String::new(), ..call("echo") }, Code::InvalidArgument, "INVALID_ARGUMENT"),
        (
            InvokeRequest { payload: vec![0; 1_025].into(), ..call("echo") },
            Code::OutOfRange,
            "PAYLOAD_TOO_LARGE",
        ),
        (
            InvokeRequest { payload: vec![0; 100_000].into(), ..call("echo") },
            Code::OutOfRange,
            "PAYLOAD_TOO_LARGE",
        ),
    ];
    for (request, code, expected) in cases {
        let status = client.invoke(request).await.expect_err(expected);
        assert_eq!((status.code(), reason(&status).as_str()), (code, expected), "{status}");
        assert_eq!(fact(&status, "outcome").as_deref(), Some("NOT_EXECUTED"), "{expected}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_error_is_reported_as_executed() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    let status = client.invoke(call("fail")).await.expect_err("call should fail");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::Unknown, "DEVICE_ERROR"));
    assert_eq!(fact(&status, "outcome").as_deref(), Some("EXECUTED"));
    assert_eq!(fact(&status, "device_id").as_deref(), Some("phone-1"));
    assert!(status.message().contains("it broke"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn timed_out_call_reports_its_stage() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    let by_field =
        InvokeRequest { timeout: Some(prost_types::Duration { seconds: 1, nanos: 0 }), ..call("hang") };
    let status = client.invoke(by_field).await.expect_err("call should time out");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::DeadlineExceeded, "DEADLINE"));
    assert_eq!(fact(&status, "stage").as_deref(), Some("device"));
    assert_eq!(fact(&status, "outcome").as_deref(), Some("UNKNOWN"));

    // Set the timeout header manually, because tonic's client would otherwise time out the call
    // itself and hide the node's response. Repeat the call because tonic's timer is due only
    // slightly after the router's timer, and may fire first on a loaded machine.
    let mut status = Status::ok("");
    for _ in 0..20 {
        let mut by_header = Request::new(call("hang"));
        by_header
            .metadata_mut()
            .insert("grpc-timeout", "400m".parse().expect("header value should be valid"));
        status = client.invoke(by_header).await.expect_err("call should time out");
        if status.get_details_error_info().is_some() {
            break;
        }
    }
    assert_eq!((status.code(), reason(&status).as_str()), (Code::DeadlineExceeded, "DEADLINE"), "{status}");
    assert_eq!(
        fact(&status, "stage").as_deref(),
        Some("device"),
        "router's timeout should fire before tonic's"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_disconnect_cancels_call_at_device() {
    let node = TestNode::ready(&[]).await;
    let mut held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    let calling = tokio::spawn(async move { client.invoke(call("wait")).await });
    held.holds(1).await;
    calling.abort();
    let cancelled =
        tokio::time::timeout(Duration::from_secs(5), held.cancelled.wait_for(|count| *count == 1));
    cancelled.await.expect("timed out waiting for the cancellation").expect("device task should be running");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_sorted_list_has_each_device_once_and_in_its_current_state() {
    const DEVICES: u32 = 120;
    let node = TestNode::ready(&[]).await;
    let url = format!("http://{}", node.device_addr());
    let mut connection = RawDevice::handshake(&url).await.expect("failed to connect");
    for number in 1..=DEVICES {
        let profile = RawProfile::new(&format!("d{number}"), "all");
        connection.attach(number, &profile).await.expect("failed to attach");
    }
    let mut client = RegistryServiceClient::new(node.api().await);
    let mut request = ListDevicesRequest {
        order: DeviceOrder::Natural.into(),
        descending: true,
        connected_only: true,
        page_size: 3,
        ..Default::default()
    };
    let mut listed = Vec::new();
    loop {
        let page = client.list_devices(request.clone()).await.expect("failed to list").into_inner();
        listed.extend(page.devices.into_iter().map(|device| device.device_id));
        // The search for the second page has already found this device.
        if listed.len() == 6 {
            let disconnect = DisconnectDeviceRequest { device_id: "d112".into(), ..Default::default() };
            client.disconnect_device(disconnect).await.expect("failed to disconnect");
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let expected = (1..=DEVICES).rev().filter(|number| *number != 112).map(|number| format!("d{number}"));
    assert_eq!(listed, expected.collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn device_list_supports_filters_and_pagination() {
    let node = TestNode::ready(&[]).await;
    let mut held = Vec::new();
    for at in 0..5 {
        let group = if at % 2 == 0 { "even" } else { "odd" };
        held.push(attach(node.devices().await, &format!("d{at}"), &["all", group], &[]).await);
    }
    let mut client = RegistryServiceClient::new(node.api().await);
    let mut request = ListDevicesRequest { group: "all".into(), page_size: 2, ..Default::default() };
    let mut pages = Vec::new();
    loop {
        let page =
            client.list_devices(request.clone()).await.expect("ListDevices should succeed").into_inner();
        pages.push(page.devices.iter().map(|device| device.device_id.clone()).collect::<Vec<_>>());
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    assert_eq!(pages, [vec!["d0", "d1"], vec!["d2", "d3"], vec!["d4"]]);

    request.group = "odd".into();
    let status =
        client.list_devices(request).await.expect_err("page token should be rejected with different filters");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(fact(&status, "field").as_deref(), Some("page_token"));

    let elsewhere = ListDevicesRequest { node: "nobody".into(), ..Default::default() };
    assert!(
        client
            .list_devices(elsewhere)
            .await
            .expect("ListDevices should succeed")
            .into_inner()
            .devices
            .is_empty()
    );

    let groups = client
        .list_groups(ListGroupsRequest::default())
        .await
        .expect("ListGroups should succeed")
        .into_inner()
        .groups;
    let counts: Vec<_> = groups.iter().map(|group| (group.name.as_str(), group.connected)).collect();
    assert_eq!(counts, [("all", 5), ("even", 3), ("odd", 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_honor_consistency_and_min_index() {
    let node = TestNode::ready(&[]).await;
    let held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = RegistryServiceClient::new(node.api().await);
    let request = GetDeviceRequest {
        device_id: "phone-1".into(),
        consistency: Consistency::Linearizable as i32,
        ..Default::default()
    };
    let answer = client.get_device(request.clone()).await.expect("GetDevice should succeed").into_inner();
    let session = answer
        .device
        .expect("response should contain the device")
        .session
        .expect("device should have a session");
    assert_eq!(session.epoch, held.epoch);
    assert_eq!(session.actions, ["blob", "echo", "fail", "hang", "slow", "wait"]);

    let ahead = GetDeviceRequest { min_index: answer.index + 100, ..request.clone() };
    let status = client.get_device(ahead).await.expect_err("read with a future min_index should fail");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "REPLICA_BEHIND"));

    let unknown = GetDeviceRequest { device_id: "nobody".into(), ..Default::default() };
    assert_eq!(
        client.get_device(unknown).await.expect_err("unknown device should not be found").code(),
        Code::NotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_reports_device_connect_and_disconnect() {
    let node = TestNode::ready(&[]).await;
    let mut client = RegistryServiceClient::new(node.api().await);
    let request = WatchDevicesRequest { group: "sign".into(), ..Default::default() };
    let mut changes = client.watch_devices(request).await.expect("WatchDevices should succeed").into_inner();
    let first = changes.message().await.expect("watch should not fail").expect("watch should not end");
    assert_eq!(first.kind(), DeviceEventKind::Unspecified);
    assert!(first.cursor.is_some());

    let other = attach(node.devices().await, "printer-1", &["print"], &[]).await;
    let held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let opened = changes.message().await.expect("watch should not fail").expect("watch should not end");
    assert_eq!(opened.kind(), DeviceEventKind::Connected);
    let device = opened.device.expect("event should contain the device");
    assert_eq!(device.device_id, "phone-1");
    assert_eq!(device.session.expect("device should have a session").epoch, held.epoch);
    drop(other);

    let mut registry = RegistryServiceClient::new(node.api().await);
    let end = DisconnectDeviceRequest { device_id: "phone-1".into(), ..Default::default() };
    let ended = registry.disconnect_device(end).await.expect("DisconnectDevice should succeed").into_inner();
    assert_eq!(ended.epoch, held.epoch);
    let closed = changes.message().await.expect("watch should not fail").expect("watch should not end");
    assert_eq!(closed.kind(), DeviceEventKind::Disconnected);
    assert_eq!(closed.device.expect("event should contain the device").session, None);
    assert_eq!(closed.cursor.expect("event should contain a cursor").index, ended.index);

    let mut ended = held.ended;
    let ending = tokio::time::timeout(Duration::from_secs(5), ended.wait_for(Option::is_some)).await;
    let ending = ending
        .expect("timed out waiting for the session to end")
        .expect("device should report the end of its session")
        .clone();
    assert!(matches!(ending, Some(Ending::Closed(_))), "{ending:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_requires_matching_epoch() {
    let node = TestNode::ready(&[]).await;
    let held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = RegistryServiceClient::new(node.api().await);
    let end = |device: &str, epoch| DisconnectDeviceRequest {
        device_id: device.into(),
        epoch,
        ..Default::default()
    };
    let status = client
        .disconnect_device(end("phone-1", held.epoch + 1))
        .await
        .expect_err("disconnect with the wrong epoch should fail");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::FailedPrecondition, "EPOCH_MISMATCH"));
    assert_eq!(fact(&status, "epoch"), Some(held.epoch.to_string()));
    let status = client
        .disconnect_device(end("nobody", 0))
        .await
        .expect_err("disconnecting an unknown device should fail");
    assert_eq!(status.code(), Code::NotFound);
    client
        .disconnect_device(end("phone-1", held.epoch))
        .await
        .expect("disconnect with the current epoch should succeed");
    let status =
        client.disconnect_device(end("phone-1", 0)).await.expect_err("second disconnect should fail");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::FailedPrecondition, "NOT_CONNECTED"));
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_route_lists_each_step() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = RegistryServiceClient::new(node.api().await);
    let ask = |device: &str, from: &str| ExplainRouteRequest {
        device_id: device.into(),
        from: from.into(),
        ..Default::default()
    };
    let route =
        client.explain_route(ask("phone-1", "")).await.expect("ExplainRoute should succeed").into_inner();
    assert!(route.reachable);
    let steps: Vec<_> = route.steps.iter().map(|step| step.name.as_str()).collect();
    assert_eq!(steps, ["access", "registry", "session", "holder", "device", "delivery"]);

    let route =
        client.explain_route(ask("nobody", "")).await.expect("ExplainRoute should succeed").into_inner();
    assert!(!route.reachable);
    assert_eq!(
        route.steps.last().expect("route should have a step").detail,
        "device default/nobody is not in the registry"
    );

    let to_group = |action: &str| ExplainRouteRequest {
        group: "sign".into(),
        action: action.into(),
        ..Default::default()
    };
    let route =
        client.explain_route(to_group("echo")).await.expect("ExplainRoute should succeed").into_inner();
    let steps: Vec<_> = route.steps.iter().map(|step| step.name.as_str()).collect();
    assert_eq!(
        (route.reachable, &*steps),
        (true, &["access", "registry", "holder", "device", "delivery"][..])
    );
    let route =
        client.explain_route(to_group("dance")).await.expect("ExplainRoute should succeed").into_inner();
    assert!(!route.reachable && route.steps.len() == 2, "{route:?}");
    let status = client
        .explain_route(to_group(""))
        .await
        .expect_err("group route without an action should be rejected");
    assert_eq!(reason(&status), "INVALID_ARGUMENT");

    let status = client
        .explain_route(ask("phone-1", "elsewhere"))
        .await
        .expect_err("route from another node should be rejected");
    assert_eq!(reason(&status), "OTHER_NODE");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_service_reports_cluster_and_nodes() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = ClusterServiceClient::new(node.api().await);
    let cluster =
        client.get_cluster(GetClusterRequest {}).await.expect("GetCluster should succeed").into_inner();
    assert_eq!(cluster.leader, node.name());
    assert_eq!((cluster.voters, cluster.failure_tolerance), (1, 0));
    assert_eq!((cluster.devices, cluster.sessions), (1, 1));
    assert!(cluster.has_quorum);
    let nodes = client
        .list_nodes(ListNodesRequest::default())
        .await
        .expect("ListNodes should succeed")
        .into_inner()
        .nodes;
    assert_eq!(nodes.len(), 1);
    assert_eq!((nodes[0].role(), nodes[0].state()), (NodeRole::Leader, NodeState::Up));
    assert_eq!(nodes[0].sessions, 1);
    assert_eq!(nodes[0].api_addr, node.api_addr());
}

#[tokio::test(flavor = "multi_thread")]
async fn health_follows_readiness() {
    let node = TestNode::ready(&[]).await;
    let mut client = HealthClient::new(node.api().await);
    let ask = |service: &str| HealthCheckRequest { service: service.into() };
    for service in ["", "readiness", "liveness", "rollcall.v1.InvokeService"] {
        let answer = client.check(ask(service)).await.expect(service).into_inner();
        assert_eq!(answer.status(), ServingStatus::Serving, "{service}");
    }
    assert_eq!(
        client.check(ask("nobody")).await.expect_err("unknown service should not be found").code(),
        Code::NotFound
    );
    let mut unknown = client.watch(ask("nobody")).await.expect("health watch should open").into_inner();
    let first =
        unknown.message().await.expect("health watch should not fail").expect("health watch should not end");
    assert_eq!(first.status(), ServingStatus::ServiceUnknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn http_listener_serves_liveness_and_metrics() {
    let node = TestNode::ready(&[]).await;
    assert_eq!(node.page("/livez").await, ("HTTP/1.1 200 OK".to_owned(), "alive\n".to_owned()));
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    InvokeServiceClient::new(node.api().await).invoke(call("echo")).await.expect("call should succeed");
    let (status, metrics) = node.page("/metrics").await;
    assert_eq!(status, "HTTP/1.1 200 OK");
    for line in [
        "rollcall_build_info{version=\"",
        "grpc_server_started_total{grpc_type=\"unary\",grpc_service=\"rollcall.v1.InvokeService\",grpc_method=\"Invoke\"}",
        "grpc_method=\"Invoke\",grpc_code=\"OK\"}",
        "grpc_server_handling_seconds_bucket{",
        "rollcall_log_lines_dropped_total 0",
    ] {
        assert!(metrics.contains(line), "{line} is missing in\n{metrics}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_shutdown_sends_go_away_and_succeeds() {
    let node = TestNode::ready(&[(&table::DRAIN_GRACE, "2s")]).await;
    let held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    client.invoke(call("echo")).await.expect("call should succeed");
    node.stop();
    let mut ended = held.ended;
    let ending = tokio::time::timeout(Duration::from_secs(5), ended.wait_for(Option::is_some)).await;
    let ending = ending
        .expect("timed out waiting for GoAway")
        .expect("device should report the end of its session")
        .clone();
    assert!(matches!(ending, Some(Ending::GoAway(_))), "{ending:?}");
    node.ended().await.expect("node should shut down cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_quorum_stays_ready_and_serves_local_requests() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let other = node.joined_by_another().await;
    let mut cluster = ClusterServiceClient::new(node.api().await);
    let deadline = Instant::now() + Duration::from_secs(30);
    while cluster
        .get_cluster(GetClusterRequest {})
        .await
        .expect("GetCluster should succeed")
        .into_inner()
        .voters
        < 2
    {
        assert!(Instant::now() < deadline, "timed out waiting for the second node to become a voter");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    other.stop();
    other.ended().await.expect("node should shut down cleanly");
    node.wait_for_page("/readyz", "200 OK", "degraded\n").await;

    InvokeServiceClient::new(node.api().await)
        .invoke(call("echo"))
        .await
        .expect("local call should succeed without a quorum");
    let mut registry = RegistryServiceClient::new(node.api().await);
    let read = |consistency: Consistency| GetDeviceRequest {
        device_id: "phone-1".into(),
        consistency: consistency as i32,
        ..Default::default()
    };
    let status = registry
        .get_device(read(Consistency::Linearizable))
        .await
        .expect_err("linearizable read should fail without a leader");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "NO_LEADER"));
    registry.get_device(read(Consistency::Local)).await.expect("local read should succeed without a leader");
    let status = cluster
        .save_snapshot(SaveSnapshotRequest { stale: false })
        .await
        .expect_err("consistent backup should fail without a leader");
    assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "NO_LEADER"));
    cluster
        .save_snapshot(SaveSnapshotRequest { stale: true })
        .await
        .expect("stale backup should succeed without a leader");
}

#[tokio::test(flavor = "multi_thread")]
async fn port_in_use_error_names_the_setting() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("failed to bind a port");
    let address = taken.local_addr().expect("failed to get the local address").to_string();
    let settings = Place::new().settings(&[(&table::DEVICE_ADDR, &address)]);
    let metrics =
        rollcall_server::telemetry::install_metrics().expect("failed to install the metrics recorder");
    let stop = tokio_util::sync::CancellationToken::new();
    let served = rollcall_server::lifecycle::serve(settings, metrics, stop).await;
    let error = served.expect_err("startup should fail when a port is in use").to_string();
    assert!(error.starts_with(&format!("cannot listen on {address} for devices: ")), "{error}");
    assert!(error.ends_with("(set by `device_addr`, --device-addr or ROLLCALL_DEVICE_ADDR)"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_join_or_bootstrap_suggests_bootstrap_flag() {
    let place = Place::new();
    let settings = place.settings(&[(&table::BOOTSTRAP_EXPECT, "0")]);
    let metrics =
        rollcall_server::telemetry::install_metrics().expect("failed to install the metrics recorder");
    let stop = tokio_util::sync::CancellationToken::new();
    let served = rollcall_server::lifecycle::serve(settings, metrics, stop).await;
    let error = served.expect_err("startup should fail without a cluster to join").to_string();
    assert!(error.contains("--bootstrap-expect 1"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn payload_of_60_kb_round_trips() {
    let node = TestNode::ready(&[]).await;
    let _held = device::attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = InvokeServiceClient::new(node.api().await);
    let payload: Vec<u8> = (0..60_000_u32).map(|at| at as u8).collect();
    let request = InvokeRequest { payload: payload.clone().into(), ..call("echo") };
    let response = client.invoke(request).await.expect("call should succeed").into_inner();
    assert_eq!(response.payload, payload);
}
