//! Tests the plain HTTP API: calls, failures, the JSON mapping of the other methods, and requests
//! from browsers.

use std::time::Duration;

use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use rollcall_server::config::table;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::support::{
    device::{WireDevice, attach},
    node::{TestNode, page_of},
};

/// A timeout that is generous enough for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The test fixture: a node with one attached device, and an HTTP client.
struct Fixture {
    node: TestNode,
    device: WireDevice,
    client: Client<HttpConnector, Full<bytes::Bytes>>,
}

struct HttpResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: bytes::Bytes,
}

impl HttpResponse {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}

impl Fixture {
    async fn open() -> Self {
        let node = TestNode::ready(&[
            (&table::ALLOWED_ORIGINS, "http://localhost:*"),
            (&table::MAX_PAYLOAD, "64KiB"),
        ])
        .await;
        let device = attach(node.devices().await, "café/1", &["a group/1"], &[("site", "hz1")]).await;
        Self { node, device, client: Client::builder(TokioExecutor::new()).build_http() }
    }

    async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<bytes::Bytes>,
    ) -> HttpResponse {
        let mut request = Request::post(format!("http://{}{path}", self.node.api_addr()));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).expect("request should be valid");
        let response = timeout(TIMEOUT, self.client.request(request))
            .await
            .expect("timed out waiting for the response")
            .expect("HTTP request failed");
        let (head, body) = response.into_parts();
        let body = timeout(TIMEOUT, body.collect())
            .await
            .expect("timed out reading the response body")
            .expect("failed to read the response body")
            .to_bytes();
        HttpResponse { status: head.status, headers: head.headers, body }
    }

    /// Sends `bytes` on a new connection and reads until the response contains `until`.
    async fn send(&self, bytes: &[u8], until: &str) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(self.node.api_addr()).await.expect("failed to connect");
        stream.write_all(bytes).await.expect("failed to send the request");
        let mut read = Vec::new();
        let reading = async {
            while !String::from_utf8_lossy(&read).contains(until) {
                let mut part = [0; 4096];
                let bytes = stream.read(&mut part).await.expect("failed to read the response");
                assert!(bytes > 0, "connection closed early after {}", String::from_utf8_lossy(&read));
                read.extend_from_slice(&part[..bytes]);
            }
        };
        timeout(TIMEOUT, reading).await.expect("timed out waiting for the response");
        (stream, String::from_utf8_lossy(&read).into_owned())
    }
}

const GROUP: &str = "/v1/groups/a%20group%2F1/actions";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_calls_from_many_connections_are_batched_to_device() {
    const CALLERS: usize = 32;
    let fixture = Fixture::open().await;
    let request = |action| format!("POST {GROUP}/{action} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut callers = Vec::new();
    for _ in 0..CALLERS {
        callers.push(fixture.send(request("echo").as_bytes(), "200 OK").await.0);
    }
    let (before, request) = (fixture.device.pieces(), request("wait"));
    // Write on the node's only thread, so that the node cannot read any request until all are
    // written.
    let written = tokio::spawn(async move {
        for caller in &callers {
            assert_eq!(
                caller.try_write(request.as_bytes()).expect("failed to send the request"),
                request.len()
            );
        }
        callers
    });
    let _callers = written.await.expect("writer task should not panic");
    fixture.device.holds(CALLERS).await;
    let pieces = fixture.device.pieces() - before;
    assert!(pieces < CALLERS / 2, "calls should be batched, but arrived in {pieces} chunks");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_http_call_maps_body_headers_and_errors() {
    let fixture = Fixture::open().await;
    let headers = [("content-type", "text/x-odd; a=b"), ("rollcall-meta-order", "50%25 f%C3%BCr Zoe")];
    let path = format!("{GROUP}/echo?device_id=caf%C3%A9/1&labels.site=hz1&timeout=20s&request_id=r1");
    let answer = fixture.post(&path, &headers, &b"\0\xff"[..]).await;
    assert_eq!((answer.status, &*answer.body), (StatusCode::OK, &b"\0\xff"[..]));
    for (name, value) in [
        ("content-type", "text/x-odd; a=b"),
        ("rollcall-meta-order", "50%25 f%C3%BCr Zoe"),
        ("rollcall-device-id", "caf%C3%A9/1"),
        ("rollcall-node", fixture.node.name()),
        ("rollcall-request-id", "r1"),
        ("rollcall-attempts", "1"),
        ("cache-control", "no-store"),
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", "sandbox; default-src 'none'"),
    ] {
        assert_eq!(answer.headers[name], value, "{name}");
    }
    assert_eq!(answer.headers["rollcall-epoch"], fixture.device.epoch.to_string());
    assert!(answer.headers["server-timing"].to_str().expect("header should be ASCII").contains("total;dur="));

    for (path, status, reason, outcome) in [
        ("/fail", 424, "DEVICE_ERROR", "EXECUTED"),
        ("/hang?timeout=1s", 424, "DEADLINE", "UNKNOWN"),
        ("/nothing", 404, "ACTION_UNKNOWN", "NOT_EXECUTED"),
        ("/echo?device_id=phone-9", 404, "NOT_CONNECTED", "NOT_EXECUTED"),
        ("/echo?device_id=", 400, "INVALID_ARGUMENT", "NOT_EXECUTED"),
        ("/echo?device=phone-9", 400, "INVALID_ARGUMENT", "NOT_EXECUTED"),
    ] {
        let answer = fixture.post(&format!("{GROUP}{path}"), &[], "").await;
        let body = answer.json();
        assert_eq!((answer.status.as_u16(), &body["reason"]), (status, &json!(reason)), "{body}");
        assert_eq!(
            (&body["outcome"], &answer.headers["rollcall-outcome"]),
            (&json!(outcome), &outcome.parse().expect("outcome should be a valid header value"))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn non_ascii_metadata_round_trips_within_size_limit() {
    let fixture = Fixture::open().await;
    // The device echoes the metadata in its reply.
    for (letters, status, reason) in [(1_500, 200, Value::Null), (4_000, 424, json!("REPLY_LOST"))] {
        let text = "%C3%BC".repeat(letters);
        let answer = fixture.post(&format!("{GROUP}/echo"), &[("rollcall-meta-name", &text)], "{}").await;
        assert_eq!((answer.status.as_u16(), &answer.json()["reason"]), (status, &reason), "{letters}");
        assert_eq!(answer.headers.get("rollcall-meta-name").is_some_and(|it| *it == text), status == 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_cancels_call_and_oversized_body_is_refused_unread() {
    let fixture = Fixture::open().await;
    let request = format!("POST {GROUP}/wait HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n");
    let mut stream = TcpStream::connect(fixture.node.api_addr()).await.expect("failed to connect");
    stream.write_all(request.as_bytes()).await.expect("failed to send the request");
    fixture.device.holds(1).await;
    drop(stream);
    let mut cancelled = fixture.device.cancelled.clone();
    timeout(TIMEOUT, cancelled.wait_for(|count| *count == 1))
        .await
        .expect("timed out waiting for the cancellation")
        .expect("device task should be running");

    // The node responds although no part of the body is sent.
    let head = format!("POST {GROUP}/echo HTTP/1.1\r\nhost: localhost\r\ncontent-length: 70000\r\n\r\n");
    let (_stream, answer) = fixture.send(head.as_bytes(), "PAYLOAD_TOO_LARGE").await;
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_methods_accept_and_return_json() {
    let fixture = Fixture::open().await;
    let kind = [("content-type", "application/json")];
    let answer =
        fixture.post("/rollcall.v1.RegistryService/ListDevices", &kind, r#"{"group":"a group/1"}"#).await;
    assert_eq!(answer.json()["devices"][0]["device_id"], "café/1");
    let answer = fixture.post("/rollcall.v1.RegistryService/ListDevices", &kind, r#"{"grup":"a"}"#).await;
    assert_eq!((answer.status.as_u16(), &answer.json()["reason"]), (400, &json!("INVALID_ARGUMENT")));
    let answer =
        fixture.post("/rollcall.v1.RegistryService/GetDevice", &kind, r#"{"device_id":"phone-9"}"#).await;
    assert_eq!((answer.status.as_u16(), &answer.json()["reason"]), (404, &json!("NO_DEVICE")));

    // The response streams one JSON object per line, without buffering.
    let watch = "POST /rollcall.v1.RegistryService/WatchDevices HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                 content-length: 0\r\n\r\n";
    let (mut stream, _) = fixture.send(watch.as_bytes(), "cursor").await;
    let _other = attach(fixture.node.devices().await, "phone-2", &["other"], &[]).await;
    let reading = async {
        let mut read = Vec::new();
        while !String::from_utf8_lossy(&read).contains("phone-2") {
            assert!(stream.read_buf(&mut read).await.expect("failed to read the watch stream") > 0);
        }
    };
    timeout(TIMEOUT, reading).await.expect("watch should report the new device");
}

#[tokio::test(flavor = "multi_thread")]
async fn console_is_served_unless_disabled() {
    let fixture = Fixture::open().await;
    let get = async |path: &str| page_of(&fixture.node.api_addr(), path).await.expect("HTTP request failed");
    let (status, text) = get("/console/").await;
    assert!(status.contains("200") && text.contains("<title>"), "{status} {text}");
    let own = format!("http://{}", fixture.node.api_addr());
    let headers = [("origin", &*own), ("content-type", "application/json")];
    let answer = fixture.post("/rollcall.v1.ClusterService/WhoAmI", &headers, "{}").await;
    assert_eq!(
        (answer.status, &answer.json()["open"]),
        (StatusCode::OK, &json!(true)),
        "same-origin request from the console should be accepted"
    );

    let without = TestNode::ready(&[(&table::CONSOLE, "false")]).await;
    for path in ["/console/", "/console/index.html"] {
        let (status, _) = page_of(&without.api_addr(), path).await.expect("HTTP request failed");
        assert!(status.contains("404"), "{path}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_from_foreign_origins_are_forbidden() {
    let fixture = Fixture::open().await;
    let call = format!("{GROUP}/echo");
    for (origin, status) in [
        ("http://localhost:5173", 200),
        (&*format!("http://{}", fixture.node.api_addr()), 200),
        ("https://evil.test", 403),
        ("null", 403),
    ] {
        let answer = fixture.post(&call, &[("origin", origin)], "hello").await;
        assert_eq!(answer.status.as_u16(), status, "{origin}");
        let is_readable = answer.headers.contains_key("access-control-allow-origin");
        assert_eq!(is_readable, origin == "http://localhost:5173", "{origin}");
    }
    // Without access rules, a token is not verified, so it does not bypass the origin check.
    let token = [("origin", "https://evil.test"), ("authorization", "Bearer any")];
    assert_eq!(fixture.post(&call, &token, "hello").await.status.as_u16(), 403);
    let rebound = fixture.post(&call, &[("host", "evil.test:7400")], "hello").await;
    assert_eq!(rebound.status.as_u16(), 403, "DNS rebinding request should be forbidden");
    let listing = [("origin", "https://evil.test"), ("content-type", "application/json")];
    assert_eq!(
        fixture.post("/rollcall.v1.RegistryService/ListDevices", &listing, "").await.status.as_u16(),
        403
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_run_concurrently_and_respond_in_order() {
    let fixture = Fixture::open().await;
    let request = |number: u32| {
        format!("POST {GROUP}/wait HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n{number:02}")
    };
    let packet: String = (0..10).map(request).collect();
    let mut stream = TcpStream::connect(fixture.node.api_addr()).await.expect("failed to connect");
    stream.write_all(packet.as_bytes()).await.expect("failed to send the requests");
    // The device withholds its replies until it has received all ten calls.
    fixture.device.holds(10).await;
    fixture.device.release(10);
    let mut read = Vec::new();
    let reading = async {
        while !read.ends_with(b"\r\n\r\n09") {
            assert!(stream.read_buf(&mut read).await.expect("failed to read the response") > 0);
        }
    };
    timeout(TIMEOUT, reading).await.expect("timed out waiting for all responses");
    let answers = String::from_utf8_lossy(&read).into_owned();
    let bodies: Vec<&str> = answers.split("\r\n\r\n").skip(1).map(|rest| &rest[..2]).collect();
    let expected: Vec<String> = (0..10).map(|number| format!("{number:02}")).collect();
    assert_eq!(bodies, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_header_preserves_exact_names_in_both_directions() {
    let fixture = Fixture::open().await;
    let headers = [("rollcall-metadata", "userId=a%2Cb,gr%C3%B6%C3%9Fe=1"), ("rollcall-meta-userid", "a,b")];
    // Small and large calls take different code paths.
    for bytes in [0, 20_000] {
        let response = fixture.post(&format!("{GROUP}/echo"), &headers, vec![0; bytes]).await;
        let mut entries: Vec<_> =
            response.headers["rollcall-metadata"].to_str().expect("ASCII").split(',').collect();
        entries.sort_unstable();
        assert_eq!(entries, ["gr%C3%B6%C3%9Fe=1", "userId=a%2Cb"]);
        assert!(!response.headers.contains_key("rollcall-meta-userid"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_sets_connection_close_only_if_body_is_unread() {
    let fixture = Fixture::open().await;
    let body = vec![b' '; 20_000];
    for (path, kind, is_read) in [
        (format!("{GROUP}/echo?mistyped=1"), "text/plain", false),
        ("/rollcall.v1.RegistryService/ListDevices".to_owned(), "text/plain", false),
        ("/nothing".to_owned(), "application/json", false),
        (format!("{GROUP}/nothing"), "text/plain", true),
        ("/rollcall.v1.RegistryService/ListDevices".to_owned(), "application/json", true),
    ] {
        let response = fixture.post(&path, &[("content-type", kind)], body.clone()).await;
        assert!(response.status.is_client_error(), "{path}: {}", response.status);
        assert_eq!(
            response.headers.get("connection").is_some_and(|value| value == "close"),
            !is_read,
            "{path}"
        );
    }
}
