//! Tests the CLI commands that list devices by health, label them and change many at once.

use std::{convert::Infallible, future::ready, process::Output};

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::{BodyExt, Full};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use prost::Message;
use rollcall_proto::api::{Device, ListDevicesResponse, Session, UnansweredNode};
use rollcall_server::config::table;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{
    commands::{ask, code, err, out, run},
    contexts::ask_as,
    support::{device::attach, node::TestNode, secured::SecuredNode},
};

pub(super) async fn devices(node: &TestNode, line: &str) -> Output {
    ask(node, &["devices"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()).await
}

/// Runs a command that must succeed, and returns its JSON output.
pub(super) async fn json_of(node: &TestNode, line: &str) -> Value {
    let output = devices(node, &format!("{line} --json")).await;
    assert_eq!(code(&output), 0, "{line}: {}", err(&output));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Returns the space-separated ids of the devices in the output of a command.
pub(super) async fn ids(node: &TestNode, line: &str) -> String {
    let printed = json_of(node, line).await;
    let devices = printed["devices"].as_array().expect("output should list devices");
    devices.iter().filter_map(|device| device["device_id"].as_str()).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn list_shows_filters_and_sorts_by_health() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "c", &["sign"], &[]).await;
    json_of(&node, "create a --disabled").await;
    json_of(&node, "create b").await;
    assert_eq!(ids(&node, "list --health ready,disabled").await, "a c");
    assert_eq!(ids(&node, "list --sort health").await, "c b a");
    assert_eq!(ids(&node, "list --reverse --limit 2").await, "c b");
    json_of(&node, "create Ärger").await;
    assert_eq!(ids(&node, "list --id-contains äR").await, "Ärger");
    json_of(&node, "delete Ärger").await;
    let device = json_of(&node, "get c").await;
    assert!(device["health"] == "ready" && device["last_seen_time"].is_string(), "{device}");
    let address = device["remote_addr"].as_str().expect("device should have an address");
    for line in ["get c", "list --connected"] {
        let text = out(&devices(&node, line).await);
        assert!(text.contains("ready") && text.contains(address), "{text}");
    }
    let empty = devices(&node, "list --group sing").await;
    assert!(code(&empty) == 0 && err(&empty).contains("did you mean `sign`?"), "{}", err(&empty));
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_change_only_the_matching_devices() {
    let node = TestNode::ready(&[]).await;
    for line in ["a --group sign -l site=1", "b --group sign -l site=2", "c --group print -l site=1"] {
        json_of(&node, &format!("create {line}")).await;
    }
    let planned = devices(&node, "disable -l site=1 --dry-run").await;
    assert_eq!(out(&planned), "a: would be disabled\nc: would be disabled\n");
    assert_eq!(ids(&node, "delete a --dry-run").await, "a");
    assert_eq!(ids(&node, "list --health offline").await, "a b c");

    assert_eq!(ids(&node, "disable --group sign -l site=1").await, "a");
    assert_eq!(ids(&node, "disable --all").await, "b c");
    assert_eq!(ids(&node, "enable a c").await, "a c");
    for line in ["delete --health disabled --dry-run", "delete --health disabled"] {
        let output = devices(&node, line).await;
        assert!(
            code(&output) == 1 && out(&output).contains("would let it attach again"),
            "{line}: {output:?}"
        );
    }
    assert_eq!(ids(&node, "enable --health disabled").await, "b");
    assert_eq!(ids(&node, "delete -l site=2").await, "b");
    for (line, exit_code, expected) in [
        ("delete --group sing", 1, "did you mean `sign`?"),
        ("delete a absent", 1, "NOT_FOUND"),
        ("delete a --group sign", 2, "either name the devices"),
        ("delete -l site=2,site=1", 2, "two values"),
        ("delete a c --etag 5f1c000000000000", 2, "single device"),
    ] {
        let output = devices(&node, line).await;
        assert!(code(&output) == exit_code && err(&output).contains(expected), "{line}: {}", err(&output));
    }
    assert_eq!(ids(&node, "list --health offline").await, "a c");
}

#[tokio::test(flavor = "multi_thread")]
async fn label_keeps_the_other_labels() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[("model", "x")]).await;
    let lines = ["label phone-1 a=1", "label phone-1 b=2", "label phone-1 c=3", "label --group sign d=4-"];
    join_all(lines.map(|line| json_of(&node, line))).await;
    assert_eq!(out(&devices(&node, "label phone-1 a- b=5 absent-").await), "phone-1: labelled (a-, b=5)\n");
    assert_eq!(json_of(&node, "label phone-1 a- b=5").await["unchanged"], 1);
    for (line, expected) in [
        ("label phone-1 model- e=6", "declares the label `model`"),
        ("label phone-1 --group sign e=6", "got `phone-1`"),
        ("label phone-1 e=6 e-", "given twice"),
        ("label e=6", "give a device"),
    ] {
        let printed = err(&devices(&node, line).await);
        assert!(printed.contains(expected), "{line}: {printed}");
    }
    let device = json_of(&node, "get phone-1").await;
    assert_eq!(device["assigned"]["labels"], json!({"b": "5", "c": "3", "d": "4-"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_labels_are_never_misread_silently() {
    let node = TestNode::ready(&[]).await;
    json_of(&node, "create pad").await;
    for (edits, expected) in
        [("a=1,b=2, c=3", "a=1, b=2, c=3"), ("a-,b-,c=4", "a-, b-, c=4"), ("d=x,y", "d=x,y")]
    {
        let output = devices(&node, &format!("label pad {edits}")).await;
        assert_eq!(out(&output), format!("pad: labelled ({expected})\n"));
    }
    for (line, exit_code, expected) in [
        ("label pad a=1,b=2,c", 2, "got `c`"),
        ("update pad -l a=1,a=2", 2, "two values"),
        ("update pad --label a=1,b=2", 0, "is one label"),
        ("update pad --group a,b", 0, "is one group"),
    ] {
        let output = devices(&node, line).await;
        assert!(code(&output) == exit_code && err(&output).contains(expected), "{line}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_reports_the_changes_that_are_not_permitted() {
    let secured = SecuredNode::ready().await;
    for line in ["devices create a --group hall-1", "devices create b --group hall-1 --group sign"] {
        assert_eq!(code(&ask_as(&secured, "admin", line).await), 0);
    }
    for change in ["delete a b", "disable --group hall-1", "label --group hall-1 x=1"] {
        let output = ask_as(&secured, "halls", &format!("devices {change} --dry-run")).await;
        let refusal = "b: would be refused: token:halls may not administer the group `sign`\n";
        assert!(code(&output) == 1 && out(&output).ends_with(refusal), "{change}: {output:?}");
        assert!(err(&output).contains("1 to change, 0 unchanged, 1 not permitted"), "{change}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_or_useless_namespace_is_pointed_out() {
    let node = TestNode::ready(&[]).await;
    // The namespace has no groups.
    json_of(&node, "create pad -n shop").await;
    for line in ["devices list", "devices export", "devices list --group sign", "groups list"] {
        let output = ask(&node, &format!("{line} -n shpo").split(' ').collect::<Vec<_>>()).await;
        assert!(code(&output) == 0 && err(&output).contains("did you mean `shop`?"), "{line}: {output:?}");
    }
    assert_eq!(err(&devices(&node, "list -n shop --connected").await), "");
    let changed = devices(&node, "policy -n shop --registration known").await;
    assert!(code(&changed) == 0 && err(&changed).contains("applies to all namespaces"), "{changed:?}");
    json_of(&node, "delete pad -n shop").await;
    assert_eq!(err(&devices(&node, "list -n shpo").await), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_waits_for_the_request_rate_limit() {
    let node = TestNode::ready(&[(&table::CALLER_RATE, "10")]).await;
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    let rows: Vec<String> = (0..25).map(|number| format!("pad-{number}")).collect();
    std::fs::write(&file, format!("id\n{}", rows.join("\n"))).expect("failed to write the file");
    assert_eq!(json_of(&node, &format!("import {}", file.path().display())).await["changed"], 25);
}

/// Runs `rollcall devices` against a mock node that responds to every request with `page`.
async fn against_mock(page: &ListDevicesResponse, line: &str) -> Output {
    let message = page.encode_to_vec();
    let frame = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
    let respond = tower::service_fn(move |_| {
        let trailers = http::HeaderMap::from_iter([(tonic::Status::GRPC_STATUS, 0.into())]);
        let body = Full::new(frame.clone()).with_trailers(ready(Some(Ok(trailers))));
        ready(Ok::<_, Infallible>(http::Response::new(body)))
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
    let address = listener.local_addr().expect("failed to get the local address");
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("failed to accept a connection");
        let server = auto::Builder::new(TokioExecutor::new());
        server.serve_connection(TokioIo::new(stream), TowerToHyperService::new(respond)).await.ok();
    });
    run(&format!("devices {line} --addr {address}").split(' ').collect::<Vec<_>>()).await
}

#[tokio::test]
async fn health_that_the_node_does_not_report_is_not_guessed() {
    let device = Device {
        device_id: "pad".into(),
        enabled: true,
        session: Some(Session::default()),
        ..Device::default()
    };
    let unanswered = vec![UnansweredNode { node: "n2".into(), problem: "timed out".into() }];
    let page = ListDevicesResponse { devices: vec![device], unanswered, ..ListDevicesResponse::default() };
    let output = against_mock(&page, "list").await;
    assert!(out(&output).contains("unknown"), "{}", out(&output));
    assert_eq!(err(&output), "rollcall: the devices connected to n2 have no health state: timed out\n");
}

#[tokio::test]
async fn list_of_several_pages_is_sorted_by_the_cli() {
    let device = |(id, seconds): (&str, i64)| Device {
        device_id: id.into(),
        last_seen_time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
        ..Device::default()
    };
    let devices = [("a", 20), ("b", 30), ("c", 10)].map(device).into();
    let page = ListDevicesResponse { devices, ..ListDevicesResponse::default() };
    for (flags, expected) in [("last-seen", "Dcab"), ("last-seen --reverse --limit 5000", "Dbac")] {
        let text = out(&against_mock(&page, &format!("list --sort {flags}")).await);
        assert_eq!(text.lines().map(|line| &line[..1]).collect::<String>(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_all_devices_needs_confirmation() {
    let node = TestNode::ready(&[]).await;
    assert_eq!(code(&ask(&node, &["devices", "create", "pad"]).await), 0);
    let refused = ask(&node, &["devices", "delete", "--all"]).await;
    assert!(code(&refused) == 2 && err(&refused).contains("(1): add --yes"), "{refused:?}");
    assert_eq!(code(&ask(&node, &["devices", "get", "pad"]).await), 0);
    assert_eq!(code(&ask(&node, &["devices", "delete", "--all", "--yes"]).await), 0);
    assert_ne!(code(&ask(&node, &["devices", "get", "pad"]).await), 0);
}
