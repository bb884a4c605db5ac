//! Tests what each front end reports for a JWT while the node has no keys of its issuer.

use std::{fs, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::StreamExt;
use prost::Message;
use rollcall_proto::{
    api::{InvokeRequest, Reason, invoke_service_client::InvokeServiceClient},
    client::{CallError, RetryDecision, judge},
    device::{AttachResponse, CloseCode, attach_response::Frame},
};
use rollcall_server::config::table;
use rollcall_testkit::{
    device::{ATTACH_PATH, SUBPROTOCOL},
    websocket,
};
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tonic::Request;

use super::{
    commands::run,
    support::node::{Place, TestNode},
};

/// Sends an HTTP request without a body, and returns the whole response.
async fn http(address: &str, line: &str, token: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("failed to connect");
    let head = format!(
        "host: {address}\r\nauthorization: Bearer {token}\r\ncontent-type: application/json\r\ncontent-length: 0\r\nconnection: close"
    );
    stream.write_all(format!("{line} HTTP/1.1\r\n{head}\r\n\r\n").as_bytes()).await.expect("failed to send");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("failed to read the response");
    response
}

/// Connects with the MQTT protocol `level`, and returns the code in CONNACK.
async fn connack(address: &str, level: u8, password: &str) -> u8 {
    let text = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
    let properties = if level == 5 { vec![0] } else { Vec::new() };
    let body =
        [text("MQTT"), vec![level, 0xc2, 0, 30], properties, text("m1"), text("meters"), text(password)]
            .concat();
    assert!(body.len() < 128, "the length should fit into one byte");
    let mut stream = TcpStream::connect(address).await.expect("failed to connect");
    stream.write_all(&[vec![0x10, body.len() as u8], body].concat()).await.expect("failed to send");
    // A reason string can make the length take two bytes.
    let [_, length] = stream.read_u16().await.expect("no CONNACK").to_be_bytes();
    if length >= 128 {
        stream.read_u8().await.expect("CONNACK is incomplete");
    }
    stream.read_u16().await.expect("CONNACK is incomplete").to_be_bytes()[1]
}

#[tokio::test(flavor = "multi_thread")]
async fn token_that_cannot_be_verified_gets_a_retryable_error_on_every_port() {
    let provider = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind");
    let keys = format!("http://{}/keys", provider.local_addr().expect("no address"));
    tokio::spawn(async move { axum::serve(provider, axum::Router::new()).await });
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let [rules, admin] =
        ["access.toml", "admin"].map(|name| directory.path().join(name).display().to_string());
    let text = format!(
        "issuers = [{{ name = 'factory', issuer = 'corp', audience = 'rollcall', keys = '{keys}' }}]\n\
         tokens = [{{ name = 'admin', sha256 = '{:x}' }}]\n\
         [[roles]]\nname = 'admins'\nmembers = ['token:admin']\n\
         allow = [{{ may = ['read', 'administer'], namespaces = ['*'], groups = ['*'] }}]",
        Sha256::digest("admin")
    );
    fs::write(&rules, text).expect("failed to write the rules");
    fs::write(&admin, "admin").expect("failed to write the token");
    let place = Place::new();
    let [mqtt, sekiro] = [":1883", ":5612"].map(|port| place.api_addr().replace(":7400", port));
    let settings = [(&table::ACCESS, &*rules), (&table::MQTT_ADDR, &mqtt), (&table::SEKIRO_ADDR, &sekiro)];
    let node = TestNode::ready_at(place, &settings).await;
    let token = [r#"{"alg":"EdDSA"}"#, r#"{"iss":"corp"}"#, "signature"]
        .map(|it| URL_SAFE_NO_PAD.encode(it))
        .join(".");

    // More calls than one connection may make with invalid tokens.
    let mut client = InvokeServiceClient::new(node.api().await);
    for _ in 0..100 {
        let mut request = Request::new(InvokeRequest::default());
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("ASCII"));
        let error = CallError::from(client.invoke(request).await.expect_err("the call should fail"));
        assert_eq!(error.reason, Reason::IssuerUnavailable);
        assert_eq!(judge(&error, false), RetryDecision::Again(Some(Duration::from_secs(1))));
    }

    for line in ["POST /v1/groups/meters/actions/read", "POST /rollcall.v1.RegistryService/ListDevices"] {
        let response = http(&node.api_addr(), line, &token).await;
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("retry-after: 1"), "{response}");
    }

    let headers = format!("sec-websocket-protocol: {SUBPROTOCOL}\r\nauthorization: Bearer {token}\r\n");
    let (mut socket, _) =
        websocket::connect(&node.device_addr(), ATTACH_PATH, &headers).await.expect("no upgrade");
    let message = socket.next().await.expect("no message").expect("failed to read");
    let frame = AttachResponse::decode(message.into_data()).expect("invalid frame").frame;
    assert!(matches!(&frame, Some(Frame::GoAway(it)) if it.code() == CloseCode::Unavailable), "{frame:?}");

    // "Server unavailable" in each version.
    assert_eq!([connack(&mqtt, 4, &token).await, connack(&mqtt, 5, &token).await], [3, 0x88]);

    let response = http(&sekiro, "GET /business/invoke?group=meters&action=read", &token).await;
    assert!(response.contains(r#""status":-1"#) && response.contains("ISSUER_UNAVAILABLE"), "{response}");
    let header = format!("authorization: Bearer {token}\r\n");
    let refused =
        websocket::connect(&sekiro, "/business/register?group=meters&clientId=m1", &header).await.err();
    assert!(refused.as_ref().is_some_and(|it| it.to_string().starts_with("HTTP/1.1 503")), "{refused:?}");

    let doctor =
        run(&["doctor", "--addr", &format!("http://{}", node.api_addr()), "--token-file", &admin]).await;
    let printed = String::from_utf8_lossy(&doctor.stdout);
    assert!(printed.contains("the issuer `factory`, and cannot verify its tokens"), "{printed}");
}
