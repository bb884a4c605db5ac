//! Tests devices that connect over WebSocket, on the same port as gRPC devices.

use std::{fs, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::StreamExt;
use prost::Message as _;
use rollcall_proto::{
    api::{InvokeRequest, InvokeResponse, invoke_service_client::InvokeServiceClient},
    device::{
        AttachResponse, Attached, Call, CloseCode, GoAway, Result as CallResult, attach_request::Frame as Up,
        attach_response::Frame as Down,
    },
};
use rollcall_server::config::table;
use rollcall_testkit::{
    device::{self, ATTACH_PATH, RawDevice, RawProfile, SUBPROTOCOL},
    websocket::{self, WebSocket},
};
use sha2::{Digest, Sha256};
use tokio::{task::JoinHandle, time::timeout};
use tokio_tungstenite::tungstenite::{
    Message,
    protocol::{CloseFrame, frame::coding::CloseCode as WebSocketCode},
};
use tonic::{Status, transport::Channel};

use super::support::{device::attach, node::TestNode};

fn url(node: &TestNode) -> String {
    format!("ws://{}", node.device_addr())
}

fn profile(device_id: &str) -> RawProfile {
    RawProfile::new(device_id, "sign").capacity(100)
}

/// Attaches a device over WebSocket.
async fn connect(node: &TestNode, profile: &RawProfile) -> (RawDevice, Attached) {
    RawDevice::attached(&url(node), profile).await.expect("failed to attach the device")
}

/// Opens a WebSocket with `subprotocols` and the extra `headers`. Also returns the head of the HTTP
/// response.
async fn upgrade(node: &TestNode, subprotocols: &str, headers: &str) -> (WebSocket, String) {
    let headers = format!("sec-websocket-protocol: {subprotocols}\r\n{headers}");
    websocket::connect(&node.device_addr(), ATTACH_PATH, &headers).await.expect("WebSocket upgrade failed")
}

/// Calls `echo` in a background task, so that the test can act as the device.
fn call(api: &Channel, device_id: &str) -> JoinHandle<Result<InvokeResponse, Status>> {
    let mut client = InvokeServiceClient::new(api.clone());
    let request = InvokeRequest {
        group: "sign".into(),
        device_id: device_id.into(),
        action: "echo".into(),
        payload: "hello".into(),
        ..InvokeRequest::default()
    };
    tokio::spawn(async move { client.invoke(request).await.map(|response| response.into_inner()) })
}

/// Returns the next call that `device` receives.
async fn received(device: &mut RawDevice) -> Call {
    match device.recv().await.expect("failed to receive a frame") {
        Some((1, Down::Call(call))) => *call,
        other => panic!("expected Call, got {other:?}"),
    }
}

/// Builds a result frame with `tag` that echoes the payload of `call`.
fn echo(call: Call, tag: u64) -> Up {
    Up::Result(CallResult { tag, ..device::echo(call) }.into())
}

/// Decodes the frame in a WebSocket message.
fn frame(message: Message) -> Down {
    let Message::Binary(frame) = message else { panic!("expected a binary message, got {message:?}") };
    AttachResponse::decode(frame)
        .expect("failed to decode the frame")
        .frame
        .expect("frame type should be known")
}

/// Sends `message` and returns the node's `GoAway` frame and WebSocket close code.
async fn dismissed_after(node: &TestNode, message: Message) -> (GoAway, WebSocketCode) {
    let mut device = RawDevice::handshake(&url(node)).await.expect("device handshake failed");
    device.send_message(message).expect("connection should be open");
    let Some((0, Down::GoAway(go_away))) = device.recv().await.expect("failed to receive a frame") else {
        panic!("expected GoAway")
    };
    match device.recv_message().await.expect("failed to receive a message") {
        Message::Close(Some(close)) => (go_away, close.code),
        other => panic!("expected a close message, got {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_and_grpc_devices_both_receive_calls() {
    let node = TestNode::ready(&[]).await;
    let _other = attach(node.devices().await, "by-grpc", &["sign"], &[]).await;
    let (mut ours, attached) = connect(&node, &profile("by-websocket")).await;
    let api = node.api().await;
    let answer = call(&api, "by-websocket");
    let received = received(&mut ours).await;
    assert_eq!((received.epoch, &received.payload[..]), (attached.epoch, &b"hello"[..]));
    let tag = received.tag;
    ours.send(1, echo(received, tag)).expect("connection should be open");
    let answer = answer.await.expect("call task should not panic").expect("call should succeed");
    assert_eq!((&answer.payload[..], &answer.device_id[..]), (&b"hello"[..], "by-websocket"));
    assert_eq!(
        call(&api, "by-grpc")
            .await
            .expect("call task should not panic")
            .expect("call should succeed")
            .device_id,
        "by-grpc"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnected_device_resumes_session_and_delivers_reply() {
    let node = TestNode::ready(&[]).await;
    let first = profile("phone-1");
    let (mut cut, attached) = connect(&node, &first).await;
    let answer = call(&node.api().await, "phone-1");
    let call = received(&mut cut).await;
    drop(cut);
    let back = first.returning(&attached).finished(&call.token);
    let (back, attached) = connect(&node, &back).await;
    assert!(attached.resumed, "{attached:?}");
    back.send(1, echo(call, 0)).expect("connection should be open");
    assert_eq!(
        answer.await.expect("call task should not panic").expect("call should succeed").payload,
        "hello"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn close_code_determines_whether_session_can_resume() {
    let node = TestNode::ready(&[]).await;
    for (code, is_resumed) in [(4000, true), (1000, false), (1001, false)] {
        let first = profile(&format!("phone-{code}"));
        let (mut ours, attached) = connect(&node, &first).await;
        let close = CloseFrame { code: WebSocketCode::from(code), reason: "".into() };
        ours.send_message(Message::Close(Some(close))).expect("connection should be open");
        assert!(
            matches!(ours.recv_message().await, Ok(Message::Close(_))),
            "node should acknowledge close code {code}"
        );
        let (_, attached) = connect(&node, &first.returning(&attached)).await;
        assert_eq!(attached.resumed, is_resumed, "{code}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_device_gets_the_heartbeat_of_grpc_devices() {
    let node = TestNode::ready(&[]).await;
    let device = RawDevice::handshake(&url(&node)).await.expect("device handshake failed");
    let welcome = device.welcome();
    let seconds = |duration: Option<prost_types::Duration>| {
        duration.expect("Welcome should include the duration").seconds
    };
    let heartbeat = seconds(welcome.heartbeat_interval);
    assert_eq!(heartbeat, 5);
    // A device may need two heartbeat intervals to detect a lost connection.
    assert!(seconds(welcome.resume_window) > 2 * heartbeat, "{welcome:?}");
}

/// Starts a node with two tokens: `secret` may attach devices that match `phone-*`, and `idle` has
/// no permissions.
async fn with_rules(directory: &tempfile::TempDir) -> TestNode {
    let token = |name: &str| {
        let digest: String = Sha256::digest(name).iter().map(|byte| format!("{byte:02x}")).collect();
        format!("[[tokens]]\nname = \"{name}\"\nsha256 = \"{digest}\"\n")
    };
    let role = "[[roles]]\nname = \"phones\"\nmembers = [\"token:secret\"]\n\
                allow = [{ may = [\"attach\"], groups = [\"*\"], devices = [\"phone-*\"] }]\n";
    let rules = directory.path().join("access.toml");
    fs::write(&rules, [token("secret"), token("idle"), role.to_owned()].concat())
        .expect("failed to write the access rules");
    TestNode::ready(&[(&table::ACCESS, rules.to_str().expect("path should be UTF-8"))]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_accepted_as_header_or_subprotocol() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let node = with_rules(&directory).await;
    let offered = format!("{SUBPROTOCOL}, rollcall.bearer.{}", URL_SAFE_NO_PAD.encode("secret"));
    for (device_id, subprotocols, headers) in
        [("phone-1", offered.as_str(), ""), ("phone-2", SUBPROTOCOL, "authorization: Bearer secret\r\n")]
    {
        let (socket, head) = upgrade(&node, subprotocols, headers).await;
        assert!(!head.contains("bearer"), "{head}");
        let mut ours = RawDevice::handshake_over_websocket(socket).await.expect("device handshake failed");
        ours.attach(1, &profile(device_id)).await.expect("failed to attach the device");
        // The token does not permit other device IDs.
        let refused = ours.refused(2, &profile("board-1")).await.expect("attach should be refused");
        let Down::AttachRefused(refused) = refused else { panic!("expected AttachRefused, got {refused:?}") };
        assert_eq!(refused.code(), CloseCode::Forbidden);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_device_receives_reason_in_first_frame() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let node = with_rules(&directory).await;
    for (headers, code) in [
        ("", CloseCode::Unauthenticated),
        ("authorization: Bearer wrong\r\n", CloseCode::Unauthenticated),
        ("authorization: Bearer idle\r\n", CloseCode::Forbidden),
    ] {
        // The node accepts the upgrade and reports the error afterwards, because browsers do not
        // expose the status of a failed upgrade.
        let (mut socket, _) = upgrade(&node, SUBPROTOCOL, headers).await;
        let mut next = async || {
            let message = timeout(Duration::from_secs(20), socket.next())
                .await
                .expect("timed out waiting for a message");
            message.expect("WebSocket should be open").expect("failed to receive a message")
        };
        let Down::GoAway(go_away) = frame(next().await) else { panic!("expected GoAway") };
        assert_eq!(go_away.code(), code, "{headers}");
        assert!(matches!(next().await, Message::Close(Some(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_message_closes_connection_with_reason() {
    let node = TestNode::ready(&[(&table::MAX_PAYLOAD, "1KiB")]).await;
    let large = vec![0; 1 << 20];
    for (message, code, websocket) in [
        (Message::Text("hello".into()), CloseCode::ProtocolError, WebSocketCode::Unsupported),
        (Message::Binary(vec![7; 9].into()), CloseCode::ProtocolError, WebSocketCode::Invalid),
        (Message::Binary(large.into()), CloseCode::TooLarge, WebSocketCode::Size),
    ] {
        let (go_away, closed) = dismissed_after(&node, message).await;
        assert_eq!((go_away.code(), closed), (code, websocket), "{}", go_away.message);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn non_reading_device_is_disconnected_without_blocking_others() {
    let node = TestNode::ready(&[
        (&table::HEARTBEAT_INTERVAL, "1s"),
        (&table::WEBSOCKET_HEARTBEAT, "1s"),
        (&table::RESUME_WINDOW, "5s"),
    ])
    .await;
    let _other = attach(node.devices().await, "other", &["sign"], &[]).await;
    let (mut deaf, _) = connect(&node, &profile("deaf")).await;
    let api = node.api().await;
    let large = InvokeRequest {
        group: "sign".into(),
        device_id: "deaf".into(),
        action: "echo".into(),
        payload: vec![0; 8 << 20].into(),
        ..InvokeRequest::default()
    };
    let calls: Vec<_> = (0..4)
        .map(|_| {
            let (mut client, request) = (InvokeServiceClient::new(api.clone()), large.clone());
            tokio::spawn(async move { client.invoke(request).await })
        })
        .collect();
    assert_eq!(
        call(&api, "other")
            .await
            .expect("call task should not panic")
            .expect("call to the other device should succeed")
            .payload,
        "hello"
    );
    for call in calls {
        assert!(
            call.await.expect("call task should not panic").is_err(),
            "call to the non-reading device should fail"
        );
    }
    // The frames that were already written arrive first, followed by the `GoAway`.
    let mut last = None;
    while let Message::Binary(message) = deaf.recv_message().await.expect("failed to receive a message") {
        last = Some(frame(Message::Binary(message)));
    }
    let Some(Down::GoAway(go_away)) = last else { panic!("last frame should be GoAway") };
    assert!(matches!(go_away.code(), CloseCode::TooSlow | CloseCode::Heartbeat), "{go_away:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_sends_go_away_before_closing_connection() {
    let node = TestNode::ready(&[(&table::DRAIN_GRACE, "2s")]).await;
    let (mut ours, _) = connect(&node, &profile("phone-1")).await;
    node.stop();
    let Some((0, Down::GoAway(go_away))) = ours.recv().await.expect("failed to receive a frame") else {
        panic!("expected GoAway")
    };
    assert_eq!(go_away.code(), CloseCode::GoingAway);
    // The device has no other node to move to, so the node ends its session and closes the
    // connection.
    while ours.recv().await.expect("failed to receive a frame").is_some() {}
    node.ended().await.expect("node should shut down cleanly");
}
