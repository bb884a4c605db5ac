//! Tests that the API port and the device port serve HTTP/1.1 as well as gRPC.

use rollcall_server::config::table;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::support::node::{TestNode, page_of};

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_speak_http1_beside_grpc_and_say_what_they_are_for() {
    let node = TestNode::ready(&[]).await;
    let (status, body) = page_of(&node.device_addr(), "/v1/attach").await.expect("an answer");
    assert!(status.contains(" 426 ") && body.contains("WebSocket"), "{status}: {body}");
    let (status, body) = page_of(&node.device_addr(), "/").await.expect("an answer");
    assert!(status.contains(" 404 ") && body.contains("/v1/attach"), "{status}: {body}");
    let (status, _) = page_of(&node.api_addr(), "/").await.expect("an answer");
    assert!(status.contains(" 307 "), "people are led to the console: {status}");
    let (status, _) = page_of(&node.api_addr(), "/nowhere").await.expect("an answer");
    assert!(status.starts_with("HTTP/1.1 4"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_connection_by_http1_hears_of_its_end_with_an_answer() {
    let node = TestNode::ready(&[(&table::MAX_CONNECTION_AGE, "1s")]).await;
    let mut stream = TcpStream::connect(node.api_addr()).await.expect("a connection");
    let request = format!("GET / HTTP/1.1\r\nhost: {}\r\n\r\n", node.api_addr());
    let mut answered = 0;
    loop {
        stream.write_all(request.as_bytes()).await.expect("it is open");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.expect("each request has an answer"));
        }
        let head = String::from_utf8(head).expect("text").to_lowercase();
        let length = head.split("content-length: ").nth(1).and_then(|rest| rest.lines().next());
        let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
        stream.read_exact(&mut body).await.expect("each answer is complete");
        if head.contains("connection: close") {
            break;
        }
        answered += 1;
    }
    assert!(answered > 0, "it ends before its age");
    assert_eq!(stream.read(&mut [0]).await.expect("it is closed in good order"), 0);
}
