//! Tests compressed replies end to end, from the Rust agent through two nodes to each kind of
//! caller.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioExecutor;
use rollcall_agent::{Agent, AgentHandle, Call, Reply};
use rollcall_proto::{
    api::{
        BroadcastRequest, InvokeRequest, InvokeResponse, Outcome, Reason, broadcast_response::Kind,
        broadcast_result, invoke_service_client::InvokeServiceClient,
    },
    client::Client,
};
use rollcall_server::config::table;

use super::support::node::TestNode;

const MARKER: &str = "rollcall-content-encoding";

fn json(items: usize) -> Bytes {
    format!("[{}0]", r#"{"sensor":"door","open":false},"#.repeat(items)).into()
}

/// Attaches a device whose action `report` replies with a JSON array. The request payload is the
/// number of items.
async fn device(node: &TestNode, group: &str) -> AgentHandle {
    let report = |call: Call| async move {
        let items = String::from_utf8_lossy(&call.payload).parse()?;
        Ok(Reply::from(json(items)).content_type("application/json").metadata("unit", "items"))
    };
    let corrupt = |_: Call| async { Ok(Reply::from("not gzip").metadata(MARKER, "gzip")) };
    // Compresses the reply by itself, and so evades the agent's check of the size.
    let packed = |_: Call| async {
        let compressed = rollcall_session::compression::compress(&json(1_000)).unwrap_or_default();
        Ok(Reply::from(compressed).metadata(MARKER, "gzip"))
    };
    let agent = Agent::builder([format!("http://{}", node.device_addr())]).device(group).group(group);
    let agent = agent.action("report", report).action("corrupt", corrupt).action("packed", packed).start();
    agent.attached().await.expect("the device should attach");
    agent
}

fn report(group: &str, items: usize) -> InvokeRequest {
    InvokeRequest {
        group: group.into(),
        action: "report".into(),
        payload: items.to_string().into(),
        connect_wait: Duration::from_secs(20).try_into().ok(),
        ..InvokeRequest::default()
    }
}

async fn raw_invoke(node: &TestNode, request: InvokeRequest) -> InvokeResponse {
    InvokeServiceClient::new(node.api().await)
        .invoke(request)
        .await
        .expect("the call should succeed")
        .into_inner()
}

fn gunzip(compressed: &[u8]) -> Bytes {
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(compressed));
    text.expect("the payload should be gzip").into()
}

fn client(node: &TestNode) -> Client {
    Client::builder([format!("http://{}", node.api_addr())]).build().expect("the address should be valid")
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_is_compressed_only_for_a_caller_that_accepts_it() {
    let holder = TestNode::ready(&[]).await;
    let origin = holder.joined_by_another().await;
    let _device = device(&holder, "doors").await;
    // This call retries until the link between the nodes is up.
    client(&origin).invoke(report("doors", 1)).await.expect("the call should succeed");
    for items in [100, 20_000] {
        let plain = raw_invoke(&origin, report("doors", items)).await;
        assert!(plain.payload == json(items) && !plain.metadata.contains_key(MARKER));
        let compressed =
            raw_invoke(&origin, InvokeRequest { accept_gzip: true, ..report("doors", items) }).await;
        assert_eq!((&*compressed.metadata[MARKER], &*compressed.content_type), ("gzip", "application/json"));
        assert!(gunzip(&compressed.payload) == json(items));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http_maps_compression_to_standard_headers() {
    let node = TestNode::ready(&[]).await;
    let _device = device(&node, "gates").await;
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http();
    for (accepted, is_compressed) in [("deflate, gzip", true), ("gzip;q=0", false), ("br", false)] {
        let request = Request::post(format!("http://{}/v1/groups/gates/actions/report", node.api_addr()));
        let request = request.header("accept-encoding", accepted).body(Full::new(Bytes::from("100")));
        let response = http.request(request.expect("the request should be valid")).await;
        let (head, body) = response.expect("the request should succeed").into_parts();
        let body = body.collect().await.expect("failed to read the body").to_bytes();
        assert_eq!(head.headers.contains_key("content-encoding"), is_compressed, "{accepted}");
        let length = head.headers.get("rollcall-uncompressed-bytes");
        assert_eq!(length, is_compressed.then(|| json(100).len().into()).as_ref());
        assert!(!head.headers.contains_key(format!("rollcall-meta-{MARKER}")));
        assert_eq!(if is_compressed { gunzip(&body) } else { body }, json(100));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_decompresses_transparently_and_metrics_count_transferred_bytes() {
    let node = TestNode::ready(&[]).await;
    let _device = device(&node, "windows").await;
    let client = client(&node);
    let stream = client.stream(1).await.expect("the stream should open");
    for reply in [client.invoke(report("windows", 1_000)).await, stream.call(report("windows", 1_000)).await]
    {
        let reply = reply.expect("the call should succeed");
        assert!(reply.payload == json(1_000));
        assert_eq!(reply.metadata, [("unit".to_owned(), "items".to_owned())].into());
    }
    let (_, metrics) = node.page("/metrics").await;
    let value = |series: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<usize>().ok());
        value.unwrap_or_else(|| panic!("{series} is missing"))
    };
    assert_eq!(
        value(
            r#"rollcall_group_payload_bytes_total{device_namespace="default",group="windows",direction="request"}"#
        ),
        8
    );
    let reply_bytes = value(
        r#"rollcall_group_payload_bytes_total{device_namespace="default",group="windows",direction="reply"}"#,
    );
    assert!((1..json(1_000).len() / 5).contains(&reply_bytes), "{reply_bytes}");
    assert_eq!(value(r#"rollcall_group_call_seconds_count{device_namespace="default",group="windows"}"#), 2);

    let corrupt = InvokeRequest { action: "corrupt".into(), ..report("windows", 0) };
    let error = client.invoke(corrupt).await.expect_err("a corrupt reply should fail the call");
    assert_eq!((error.reason, error.outcome), (Reason::ReplyLost, Outcome::Executed));
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_reply_is_decompressed_for_a_repeat_that_does_not_accept_gzip() {
    let node = TestNode::ready(&[]).await;
    let _device = device(&node, "locks").await;
    let request = InvokeRequest { idempotent: true, request_id: "once".into(), ..report("locks", 100) };
    let first = raw_invoke(&node, InvokeRequest { accept_gzip: true, ..request.clone() }).await;
    assert!(first.metadata.contains_key(MARKER));
    let repeat = raw_invoke(&node, request).await;
    assert!(repeat.payload == json(100) && !repeat.metadata.contains_key(MARKER));

    let InvokeRequest { group, action, payload, .. } = report("locks", 100);
    let request_id = "once".into();
    let repeat =
        BroadcastRequest { group, action, payload, request_id, idempotent: true, ..Default::default() };
    let events = InvokeServiceClient::new(node.api().await).broadcast(repeat).await;
    let events: Vec<_> = events.expect("the broadcast should start").into_inner().collect().await;
    let Some(Kind::Result(result)) = events[1].clone().expect("the broadcast should succeed").kind else {
        panic!("expected a result, got {events:?}")
    };
    assert!(
        matches!(result.result, Some(broadcast_result::Result::Response(reply)) if reply.payload == json(100))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn payload_limit_applies_before_compression() {
    let node = TestNode::ready(&[(&table::MAX_PAYLOAD, "8KiB")]).await;
    let _device = device(&node, "hatches").await;
    let error =
        client(&node).invoke(report("hatches", 1_000)).await.expect_err("the reply should be too large");
    assert_eq!((error.reason, error.outcome), (Reason::PayloadTooLarge, Outcome::Executed));

    let packed = InvokeRequest { action: "packed".into(), ..report("hatches", 0) };
    let error = client(&node).invoke(packed).await.expect_err("the reply should expand too far");
    assert!(error.reason == Reason::ReplyLost && error.message.contains("`max_payload`"), "{error}");
}
