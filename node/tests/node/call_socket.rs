//! Tests `InvokeStream` over a WebSocket on the API port.

use std::{fs, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::{SinkExt, StreamExt};
use prost::Message as _;
use rollcall_agent::{Agent, Reply};
use rollcall_proto::api::{
    FramePacket, InvokeRequest, InvokeStreamRequest, InvokeStreamResponse, Reason,
    invoke_stream_request::Kind, invoke_stream_response::Result as CallResult,
};
use rollcall_server::{
    config::table,
    limits::{MESSAGE_OVERHEAD_BYTES, WEBSOCKET_FRAGMENT_BYTES},
};
use rollcall_testkit::websocket::{self, WebSocket};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::{io::AsyncWriteExt, time::timeout};
use tokio_tungstenite::tungstenite::{
    Message,
    protocol::{Role, WebSocketConfig},
};

use super::support::{device::attach, node::TestNode};

const OFFER: &str = "sec-websocket-protocol: rollcall.invoke.v1";
const RULES: &str = r#"
[[tokens]]
name = "shop"
sha256 = "DIGEST"

[[roles]]
name = "callers"
members = ["token:shop"]
allow = [{ may = ["invoke"], groups = ["sign"], actions = ["echo"] }]
"#;

struct Caller(WebSocket);

impl Caller {
    /// Performs the WebSocket handshake. `rest` is appended to the `sec-websocket-protocol` header
    /// line, and may contain further headers.
    async fn handshake(node: &TestNode, rest: &str) -> anyhow::Result<Self> {
        Ok(Self(websocket::connect(&node.api_addr(), "/v1/calls", &format!("{OFFER}{rest}\r\n")).await?.0))
    }

    async fn open(node: &TestNode) -> Self {
        let mut caller = Self::handshake(node, "").await.expect("the handshake should succeed");
        assert!(caller.text().await["ready"]["message_bytes"].is_u64());
        caller
    }

    async fn next(&mut self) -> Message {
        let next =
            timeout(Duration::from_secs(20), self.0.next()).await.expect("timed out waiting for a message");
        next.expect("the socket should be open").expect("the message should be valid")
    }

    async fn text(&mut self) -> Value {
        let Message::Text(text) = self.next().await else { panic!("expected a text message") };
        serde_json::from_str(&text).expect("a text message should be JSON")
    }

    /// Sends one message that contains a call for each tag. Each call's payload is its tag.
    async fn call(&mut self, tags: impl IntoIterator<Item = u64>, action: &str) {
        let frame = |tag: u64| {
            let (group, action, payload) = ("sign".into(), action.into(), tag.to_string().into());
            let call = InvokeRequest { group, action, payload, ..InvokeRequest::default() };
            InvokeStreamRequest { tag, kind: Some(Kind::Call(call.into())) }
        };
        let packet = Kind::Packet(FramePacket { frames: tags.into_iter().map(frame).collect() });
        let message = InvokeStreamRequest { tag: 0, kind: Some(packet) }.encode_to_vec();
        self.0.send(Message::binary(message)).await.expect("failed to send");
    }

    /// Returns the results in the next message: each tag with its reply payload or failure reason.
    async fn results(&mut self) -> Vec<(u64, Result<String, Reason>)> {
        let Message::Binary(message) = self.next().await else { panic!("expected a binary message") };
        let mut first = InvokeStreamResponse::decode(message).expect("the message should decode");
        let more = std::mem::take(&mut first.more);
        let read = |frame: InvokeStreamResponse| match frame.result.expect("a frame should have a result") {
            CallResult::Response(reply) => {
                (frame.tag, Ok(String::from_utf8_lossy(&reply.payload).into_owned()))
            }
            CallResult::Failure(failure) => (frame.tag, Err(failure.reason())),
        };
        std::iter::once(first).chain(more).map(read).collect()
    }

    /// Returns the reason and outcome of the final error, and checks that the node then closes the
    /// socket.
    async fn final_error(&mut self) -> [Value; 2] {
        let error = self.text().await["error"].take();
        assert!(self.next().await.is_close());
        [error["reason"].clone(), error["outcome"].clone()]
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_share_a_socket_and_are_cancelled_when_it_closes() {
    let node = TestNode::ready(&[]).await;
    let mut device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut caller = Caller::open(&node).await;
    caller.call([1_000], "wait").await;
    caller.call(0..500, "echo").await;
    let mut results = Vec::new();
    while results.len() < 500 {
        results.extend(caller.results().await);
    }
    results.sort_by_key(|(tag, _)| *tag);
    assert_eq!(results, (0..500).map(|tag| (tag, Ok(tag.to_string()))).collect::<Vec<_>>());

    for text in ["not JSON", r#"{"later":1}"#, r#"{"ping": {}}"#] {
        caller.0.send(Message::text(text)).await.expect("failed to send");
    }
    assert_eq!(caller.text().await, json!({ "pong": {} }));
    drop(caller);
    let cancelled = timeout(Duration::from_secs(20), device.cancelled.wait_for(|count| *count == 1)).await;
    assert!(matches!(cancelled, Ok(Ok(_))), "the running call should be cancelled");
}

#[tokio::test(flavor = "multi_thread")]
async fn aged_socket_finishes_its_calls_and_refuses_new_ones() {
    let node = TestNode::ready(&[(&table::MAX_CONNECTION_AGE, "3s")]).await;
    let device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut caller = Caller::open(&node).await;
    caller.call([1], "wait").await;
    device.holds(1).await;
    loop {
        caller.call([2], "slow").await;
        match &caller.results().await[..] {
            [(2, Ok(_))] => {}
            results => break assert_eq!(results, [(2, Err(Reason::ShuttingDown))]),
        }
    }
    device.release(1);
    assert_eq!(caller.results().await, [(1, Ok("1".to_owned()))]);
    assert_eq!(caller.final_error().await, ["SHUTTING_DOWN", "NOT_EXECUTED"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_message_ends_the_socket_without_claiming_that_nothing_ran() {
    let node = TestNode::ready(&[(&table::MAX_PAYLOAD, "1KiB")]).await;
    let _device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    for bytes in [9, 1_024 + MESSAGE_OVERHEAD_BYTES + 1] {
        let mut caller = Caller::open(&node).await;
        caller.call([1], "hang").await;
        caller.0.send(Message::binary(vec![7; bytes])).await.expect("failed to send");
        assert_eq!(caller.final_error().await[1], "UNKNOWN", "{bytes} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_stalls_ends_the_socket_but_idleness_does_not() {
    let node = TestNode::ready(&[(&table::REQUEST_TIMEOUT, "1s")]).await;
    let (mut stalled, mut idle) = (Caller::open(&node).await, Caller::open(&node).await);
    idle.0.send(Message::text(format!("{:9000}", ""))).await.expect("failed to send");
    // The start of a masked binary frame of 65,535 bytes.
    let start = [&[0x82, 0xfe, 0xff, 0xff][..], &[0; 9_000]].concat();
    stalled.0.get_mut().write_all(&start).await.expect("failed to send");
    assert_eq!(stalled.final_error().await, ["DEADLINE", "UNKNOWN"]);
    idle.call([1], "echo").await;
    assert_eq!(idle.results().await, [(1, Err(Reason::NoDevice))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_reply_arrives_whole_in_bounded_frames() {
    let node = TestNode::ready(&[]).await;
    let payload = "x".repeat(3 * WEBSOCKET_FRAGMENT_BYTES);
    let reply = Reply::from(payload.clone());
    let agent = Agent::builder([format!("http://{}", node.device_addr())]).device("camera").group("sign");
    let agent = agent.action("large", move |_| std::future::ready(Ok(reply.clone()))).start();
    agent.attached().await.expect("the device should attach");
    let stream = Caller::open(&node).await.0.into_inner();
    let config = WebSocketConfig::default().max_frame_size(Some(WEBSOCKET_FRAGMENT_BYTES));
    let mut caller = Caller(WebSocket::from_raw_socket(stream, Role::Client, Some(config)).await);
    caller.call([1], "large").await;
    assert!(caller.results().await == [(1, Ok(payload))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_applies_access_rules_and_allowed_origins() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let rules = directory.path().join("access.toml");
    let digest = format!("{:x}", Sha256::digest("secret"));
    fs::write(&rules, RULES.replace("DIGEST", &digest)).expect("failed to write the rules");
    let rules = rules.display().to_string();
    let node =
        TestNode::ready(&[(&table::ACCESS, &rules), (&table::ALLOWED_ORIGINS, "https://shop.example")]).await;
    let token = format!(", rollcall.bearer.{}", URL_SAFE_NO_PAD.encode("secret"));
    for (rest, status) in [
        (String::new(), 401),
        ("\r\nauthorization: Bearer wrong".to_owned(), 401),
        (format!("{token}\r\norigin: https://other.example"), 403),
    ] {
        let refused =
            Caller::handshake(&node, &rest).await.err().expect("the handshake should fail").to_string();
        assert!(refused.starts_with(&format!("HTTP/1.1 {status}")), "{rest}: {refused}");
    }
    for rest in
        [format!("{token}\r\norigin: https://shop.example"), "\r\nauthorization: Bearer secret".into()]
    {
        let mut caller = Caller::handshake(&node, &rest).await.expect("the handshake should succeed");
        caller.text().await;
        caller.call([1], "echo").await;
        assert_eq!(caller.results().await, [(1, Err(Reason::NoDevice))]);
        caller.call([2], "reboot").await;
        assert_eq!(caller.results().await, [(2, Err(Reason::PermissionDenied))]);
    }
}
