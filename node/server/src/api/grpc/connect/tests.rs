//! Tests against a stub gRPC service. `node/tests/node/http_callers.rs` tests a complete node.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
};

use axum::{
    Router,
    body::{Body, Bytes},
};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use rollcall_proto::api::{Device, ListDevicesRequest, ListDevicesResponse, WatchDevicesResponse};
use rollcall_proto::grpc_messages::PREFIX_BYTES;
use serde_json::{Value, json};
use tonic::{Status, body::Body as GrpcBody};
use tower::{service_fn, util::BoxCloneSyncService};

use super::{codec::frame, *};

const LIST: &str = "/rollcall.v1.RegistryService/ListDevices";
const WATCH: &str = "/rollcall.v1.RegistryService/WatchDevices";

/// The headers that the stub received, and the body unless it rejected the request.
type Seen = Arc<Mutex<Option<(HeaderMap, Bytes)>>>;

/// Returns a stub service that responds with `messages`, followed by the status `end`.
fn service(messages: Vec<Vec<u8>>, end: Status, seen: Seen) -> Router {
    let answer = move |request: http::Request<GrpcBody>| {
        let (messages, end, seen) = (messages.clone(), end.clone(), Arc::clone(&seen));
        async move {
            if messages.is_empty() {
                return Ok::<_, Infallible>(end.into_http());
            }
            let (head, body) = request.into_parts();
            let body = match body.collect().await {
                Ok(body) => body.to_bytes(),
                Err(status) => return Ok(status.into_http()),
            };
            *seen.lock().unwrap() = Some((head.headers, body));
            let mut trailers = HeaderMap::new();
            end.add_header(&mut trailers).unwrap();
            let messages = messages.into_iter().map(|message| Frame::data(frame(0, &message)));
            let frames = messages.chain([Frame::trailers(trailers)]).map(Ok::<_, Status>).collect::<Vec<_>>();
            Ok(http::Response::new(GrpcBody::new(StreamBody::new(futures::stream::iter(frames)))))
        }
    };
    let connect = Connect {
        grpc: BoxCloneSyncService::new(service_fn(answer)),
        max_payload_bytes: 1 << 20,
        request_timeout: Duration::from_secs(10),
    };
    Router::new().fallback(Connect::serve).with_state(connect)
}

async fn ask(router: Router, path: &str, kind: &str, body: impl Into<Body>) -> (u16, String, Bytes) {
    let request = Request::post(path).header("content-type", kind).header("connect-timeout-ms", "1500");
    let response = router.oneshot(request.body(body.into()).unwrap()).await.unwrap();
    let (head, body) = response.into_parts();
    let kind = head.headers["content-type"].to_str().unwrap().to_owned();
    (head.status.as_u16(), kind, body.collect().await.unwrap().to_bytes())
}

fn phone() -> Device {
    Device { device_id: "phone-1".into(), enabled: true, ..Device::default() }
}

#[tokio::test]
async fn json_is_transcoded_to_and_from_protobuf() {
    let listed = ListDevicesResponse { devices: vec![phone()], index: 7, ..Default::default() };
    let seen = Seen::default();
    let router = service(vec![listed.encode_to_vec()], Status::ok(""), Arc::clone(&seen));
    let (status, kind, body) = ask(
        router.clone(),
        LIST,
        "application/json; charset=utf-8",
        r#"{"group":"sign","connectedOnly":true}"#,
    )
    .await;
    assert_eq!((status, &*kind), (200, "application/json"));
    let body: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(body, json!({"devices": [{"device_id": "phone-1", "enabled": true}], "index": "7"}));
    let (headers, request) = seen.lock().unwrap().take().unwrap();
    assert_eq!(
        (&headers["content-type"], &headers["grpc-timeout"]),
        (&"application/grpc".parse().unwrap(), &"1500m".parse().unwrap())
    );
    let asked = ListDevicesRequest { group: "sign".into(), connected_only: true, ..Default::default() };
    assert_eq!(request, frame(0, &asked.encode_to_vec()));

    let (status, kind, body) = ask(router, LIST, "application/proto", asked.encode_to_vec()).await;
    assert_eq!((status, &*kind), (200, "application/proto"));
    assert_eq!(ListDevicesResponse::decode(body).unwrap(), listed);
}

#[tokio::test]
async fn streams_use_json_lines_or_connect_frames() {
    let event = WatchDevicesResponse { device: Some(phone()), ..Default::default() }.encode_to_vec();
    let (seen, end) = (Seen::default(), Status::unavailable("shutting down"));
    let router = service(vec![event.clone(), event.clone()], end, seen);
    let (status, _, body) = ask(router.clone(), WATCH, "application/json", "").await;
    let lines: Vec<Value> =
        body.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect();
    assert_eq!((status, lines.len()), (200, 3));
    assert_eq!(lines[1]["device"]["device_id"], "phone-1");
    assert_eq!(
        (&lines[2]["error"]["code"], &lines[2]["error"]["message"]),
        (&json!("unavailable"), &json!("shutting down"))
    );

    let (_, kind, body) = ask(router.clone(), WATCH, "application/connect+proto", frame(0, b"")).await;
    let (message, end) = body.split_at(2 * (PREFIX_BYTES + event.len()));
    assert_eq!(
        (&*kind, message),
        ("application/connect+proto", &[frame(0, &event), frame(0, &event)].concat()[..])
    );
    assert_eq!(end[0], codec::END);
    let end: Value = serde_json::from_slice(&end[PREFIX_BYTES..]).unwrap();
    assert_eq!(end["error"]["code"], "unavailable");

    let (_, _, body) = ask(router, WATCH, "application/connect+json", frame(0, b"{}")).await;
    assert_eq!((body[0], &body[PREFIX_BYTES..PREFIX_BYTES + 10]), (0, &b"{\"device\":"[..]));
}

#[tokio::test]
async fn body_is_not_read_when_headers_are_refused() {
    let router = service(Vec::new(), Status::permission_denied("denied"), Seen::default());
    let unread = Body::from_stream(futures::stream::poll_fn(
        |_| -> std::task::Poll<Option<Result<Bytes, Infallible>>> {
            panic!("request body should not be read")
        },
    ));
    let (status, _, body) = ask(router, LIST, "application/json", unread).await;
    let body: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(
        (status, &body["code"], &body["message"]),
        (403, &json!("permission_denied"), &json!("denied"))
    );
}

#[tokio::test]
async fn invalid_request_error_names_the_cause() {
    let router = service(vec![Vec::new()], Status::ok(""), Seen::default());
    for (path, kind, body, status, message) in [
        (LIST, "application/json", r#"{"gruop":"sign"}"#, 400, "gruop"),
        (LIST, "application/json", "{", 400, "EOF"),
        (LIST, "application/x-www-form-urlencoded", "{}", 415, "curl: --json"),
        (LIST, "application/connect+json", "", 415, "application/json"),
        (
            "/rollcall.v1.RegistryService/Nothing",
            "application/json",
            "",
            404,
            "/v1/groups/GROUP/actions/ACTION",
        ),
        ("/rollcall.peer.v1.RaftService/Append", "application/json", "", 404, "unknown path"),
    ] {
        let (code, _, error_body) = ask(router.clone(), path, kind, body).await;
        let error_body: Value = serde_json::from_slice(&error_body).unwrap();
        assert_eq!((code, &error_body["outcome"]), (status, &json!("NOT_EXECUTED")), "{error_body}");
        assert!(error_body["message"].as_str().unwrap().contains(message), "{error_body}");
    }
    let large = vec![b' '; JSON_REQUEST_BYTES + 1];
    assert_eq!(ask(router, LIST, "application/json", large).await.0, 400);
}

#[test]
fn grpc_timeout_has_at_most_eight_digits() {
    let written = |text: &str| grpc_timeout(text).map(|value| value.to_str().unwrap().to_owned());
    assert_eq!(written("0").as_deref(), Some("0m"));
    assert_eq!(written("9999999999").as_deref(), Some("9999999S"));
    assert!(["", "-1", "+1", "1.5", "10000000000"].iter().all(|odd| written(odd).is_none()));
}

#[tokio::test]
async fn request_message_with_unknown_flags_is_refused() {
    let seen = Seen::default();
    let router = service(vec![Vec::new()], Status::ok(""), Arc::clone(&seen));
    let (_, _, body) = ask(router, WATCH, "application/connect+json", frame(codec::END, b"{}")).await;
    let end: Value = serde_json::from_slice(&body[PREFIX_BYTES..]).unwrap();
    assert_eq!(end["error"]["message"], "invalid message flags 0x02");
    assert!(seen.lock().unwrap().is_none());
}
