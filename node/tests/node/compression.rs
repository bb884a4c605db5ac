//! Tests compressed gRPC and Connect requests, and the errors for requests that a node cannot
//! decode.

use std::io::Write;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use prost::Message;
use rollcall_proto::{
    api::{InvokeRequest, InvokeResponse, ListDevicesRequest, ListDevicesResponse},
    grpc_messages::{self, PREFIX_BYTES},
};
use rollcall_server::config::table;
use serde_json::Value;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::support::{device::attach, node::TestNode};

const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";
const GRPC: (&str, &str) = ("content-type", "application/grpc");
const GRPC_GZIP: [(&str, &str); 2] = [GRPC, ("grpc-encoding", "gzip")];
const JSON: (&str, &str) = ("content-type", "application/json");
const PROTO_GZIP: [(&str, &str); 2] = [("content-type", "application/proto"), ("content-encoding", "GZIP")];

struct Response {
    status: StatusCode,
    /// Headers and trailers.
    headers: HeaderMap,
    body: Bytes,
}

impl Response {
    /// Returns the code, reason and outcome of a gRPC failure.
    fn grpc_failure(&self) -> (Code, String, String) {
        let status = Status::from_header_map(&self.headers).expect("response should have a gRPC status");
        let info =
            status.get_details_error_info().unwrap_or_else(|| panic!("status has no ErrorInfo: {status:?}"));
        (status.code(), info.reason, info.metadata["outcome"].clone())
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}

async fn post(node: &TestNode, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Response {
    let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let mut request = Request::post(format!("http://{}{path}", node.api_addr()));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(Bytes::from(body))).expect("request should be valid");
    let (mut head, body) = client.request(request).await.expect("HTTP request failed").into_parts();
    let body = body.collect().await.expect("failed to read the response body");
    head.headers.extend(body.trailers().cloned().unwrap_or_default());
    Response { status: head.status, headers: head.headers, body: body.to_bytes() }
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).expect("writing to a Vec cannot fail");
    encoder.finish().expect("writing to a Vec cannot fail")
}

fn frame(flags: u8, message: &[u8]) -> Vec<u8> {
    let mut prefix = grpc_messages::prefix(message.len());
    prefix[0] = flags;
    [&prefix[..], message].concat()
}

fn echo(payload_bytes: usize) -> Vec<u8> {
    let payload = vec![7; payload_bytes].into();
    InvokeRequest { group: "g".into(), action: "echo".into(), payload, ..Default::default() }.encode_to_vec()
}

fn not_executed(code: Code, reason: &str) -> (Code, String, String) {
    (code, reason.to_owned(), "NOT_EXECUTED".to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn gzip_requests_are_limited_by_decompressed_size() {
    let node = TestNode::ready(&[(&table::MAX_PAYLOAD, "64KiB")]).await;
    let _device = attach(node.devices().await, "d", &["g"], &[]).await;
    let echoed =
        |message: &[u8]| InvokeResponse::decode(message).expect("failed to decode the reply").payload.len();

    // A gRPC client may leave single messages uncompressed.
    for body in [frame(1, &gzip(&echo(60_000))), frame(0, &echo(60_000))] {
        assert_eq!(echoed(&post(&node, INVOKE, &GRPC_GZIP, body).await.body[PREFIX_BYTES..]), 60_000);
    }
    assert_eq!(echoed(&post(&node, INVOKE, &PROTO_GZIP, gzip(&echo(60_000))).await.body), 60_000);
    let list = frame(1, &gzip(&ListDevicesRequest::default().encode_to_vec()));
    let listed = post(&node, "/rollcall.v1.RegistryService/ListDevices", &GRPC_GZIP, list).await;
    assert_eq!(
        ListDevicesResponse::decode(&listed.body[PREFIX_BYTES..])
            .expect("failed to decode the device list")
            .devices
            .len(),
        1
    );
    let stream = [("content-type", "application/connect+json"), ("connect-content-encoding", "gzip")];
    let broadcast = frame(1, &gzip(br#"{"group":"g","action":"echo","payload":"aGk="}"#));
    let replies = post(&node, "/rollcall.v1.InvokeService/Broadcast", &stream, broadcast).await;
    assert!(String::from_utf8_lossy(&replies.body).contains("aGk="), "{:?}", replies.body);
    assert_eq!(replies.headers["x-accel-buffering"], "no");

    let too_large = gzip(&echo(1_000_000));
    assert!(too_large.len() < 16 * 1024);
    let refused = post(&node, INVOKE, &GRPC_GZIP, frame(1, &too_large)).await;
    assert_eq!(refused.grpc_failure(), not_executed(Code::OutOfRange, "PAYLOAD_TOO_LARGE"));
    let refused = post(&node, INVOKE, &PROTO_GZIP, too_large).await.json();
    assert_eq!(
        (&refused["reason"], &refused["outcome"]),
        (&"PAYLOAD_TOO_LARGE".into(), &"NOT_EXECUTED".into())
    );
    // Health checks need no credentials, so their request size limit is only a few kilobytes.
    let health = frame(1, &gzip(&[0; 100_000]));
    let refused = post(&node, "/grpc.health.v1.Health/Check", &GRPC_GZIP, health).await;
    assert!(
        Status::from_header_map(&refused.headers)
            .expect("response should have a gRPC status")
            .message()
            .contains("4096 bytes after")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn undecodable_grpc_request_is_not_executed() {
    let node = TestNode::ready(&[]).await;
    let invalid = not_executed(Code::InvalidArgument, "INVALID_ARGUMENT");
    let unimplemented = not_executed(Code::Unimplemented, "INVALID_ARGUMENT");
    // Repeat an empty protobuf field: 0x3a is field 7 (`metadata`) of a call, and 0x0a is field 1
    // (`policies`) of a policy request.
    let many_entries = frame(0, &[echo(0), [0x3a, 0].repeat(600_000)].concat());
    let many_policies = frame(0, &[0x0a, 0].repeat(600_000));
    for (path, headers, body, expected) in [
        (INVOKE, &GRPC_GZIP[..], frame(1, b"not gzip"), &invalid),
        (INVOKE, &GRPC_GZIP, [frame(0, &echo(0)), frame(0, &echo(0))].concat(), &invalid),
        (INVOKE, &[GRPC], frame(1, &gzip(&echo(0))), &invalid),
        (INVOKE, &[GRPC], many_entries, &invalid),
        ("/rollcall.v1.RegistryService/ApplyGroupPolicies", &[GRPC], many_policies, &invalid),
        (INVOKE, &[GRPC, ("grpc-encoding", "snappy")], frame(0, &echo(0)), &unimplemented),
        ("/rollcall.v1.InvokeService/Newer", &[GRPC], frame(0, b""), &unimplemented),
        ("/rollcall.v1.NewerService/Get", &[GRPC], frame(0, b""), &unimplemented),
    ] {
        let is_long = body.len() > 1_000_000;
        let refused = post(&node, path, headers, body).await;
        assert_eq!(&refused.grpc_failure(), expected, "{path} {headers:?}");
        let message = Status::from_header_map(&refused.headers)
            .expect("response should have a gRPC status")
            .message()
            .to_owned();
        assert_eq!(message.contains("list elements"), is_long, "{message}");
        assert_eq!(refused.headers.contains_key("grpc-accept-encoding"), message.contains("snappy"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_requests_follow_the_specification() {
    let node = TestNode::ready(&[]).await;
    let nodes = "/rollcall.v1.ClusterService/ListNodes";
    let listed = post(&node, nodes, &[("content-type", "Application/JSON")], "\u{feff}{}".into()).await;
    assert_eq!(listed.json()["nodes"][0]["name"], node.name());

    let unknown = post(&node, "/rollcall.v1.ClusterService/Newer", &[JSON], "{}".into()).await;
    let brotli = post(&node, nodes, &[JSON, ("content-encoding", "br")], "{}".into()).await;
    assert_eq!(brotli.headers["accept-encoding"], "gzip");
    for (refused, status) in [(unknown, 404), (brotli, 501)] {
        assert_eq!((refused.status.as_u16(), &refused.json()["code"]), (status, &"unimplemented".into()));
        assert_eq!(refused.headers["rollcall-outcome"], "NOT_EXECUTED");
    }
}
