//! Tests that the API port and the device port serve HTTP/1.1 as well as gRPC.

use std::future::poll_fn;

use rollcall_server::config::table;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use tonic::client::GrpcService;

use super::support::{
    node::{TestNode, connect, page_of},
    secured::SecuredNode,
};

#[tokio::test(flavor = "multi_thread")]
async fn api_and_device_ports_serve_http1_with_usage_hints() {
    let node = TestNode::ready(&[]).await;
    let (status, body) = page_of(&node.device_addr(), "/v1/attach").await.expect("HTTP request failed");
    assert!(status.contains(" 426 ") && body.contains("WebSocket"), "{status}: {body}");
    let (status, body) = page_of(&node.device_addr(), "/attach").await.expect("HTTP request failed");
    assert!(status.contains(" 404 ") && body.contains("/v1/attach"), "{status}: {body}");
    let (status, _) = page_of(&node.api_addr(), "/console").await.expect("HTTP request failed");
    assert!(status.contains(" 307 "), "the path should redirect to the console: {status}");
    let (status, _) = page_of(&node.api_addr(), "/nowhere").await.expect("HTTP request failed");
    assert!(status.starts_with("HTTP/1.1 4"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn http1_connection_past_max_age_receives_connection_close() {
    let node = TestNode::ready(&[(&table::MAX_CONNECTION_AGE, "1s")]).await;
    let mut stream = TcpStream::connect(node.api_addr()).await.expect("failed to connect");
    let request = format!("GET / HTTP/1.1\r\nhost: {}\r\n\r\n", node.api_addr());
    let mut answered = 0;
    loop {
        stream.write_all(request.as_bytes()).await.expect("connection should still be open");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.expect("every request should get a response"));
        }
        let head = String::from_utf8(head).expect("response head should be UTF-8").to_lowercase();
        let length = head.split("content-length: ").nth(1).and_then(|rest| rest.lines().next());
        let mut body =
            vec![0; length.map_or(0, |length| length.parse().expect("content-length should be a number"))];
        stream.read_exact(&mut body).await.expect("response body should be complete");
        if head.contains("connection: close") {
            break;
        }
        answered += 1;
    }
    assert!(answered > 0, "connection was closed before its maximum age");
    assert_eq!(stream.read(&mut [0]).await.expect("connection should close without a reset"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancers_pass_their_default_health_checks_without_credentials() {
    let secured = SecuredNode::ready().await;
    for address in [secured.node.api_addr(), secured.node.device_addr()] {
        let (status, body) = page_of(&address, "/").await.expect("the port should respond");
        assert!(status.contains("200") && body == "ready\n", "{address}: {status} {body}");

        let mut channel = connect(&address).await;
        let request = http::Request::post("/AWS.ALB/healthcheck").header("content-type", "application/grpc");
        let request = request.body(tonic::body::Body::empty()).expect("the request should be valid");
        poll_fn(|cx| channel.poll_ready(cx)).await.expect("the channel should be ready");
        let response = channel.call(request).await.expect("the port should respond");
        assert_eq!(response.headers()["grpc-status"], "12", "{address}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn root_path_redirects_browsers_to_the_console() {
    let node = TestNode::ready(&[]).await;
    let mut stream = TcpStream::connect(node.api_addr()).await.expect("the port should accept");
    let request = b"GET / HTTP/1.1\r\nhost: localhost\r\naccept: text/html\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await.expect("failed to send the request");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("failed to read the response");
    assert!(response.starts_with("HTTP/1.1 307") && response.contains("location: console/"), "{response}");
}
