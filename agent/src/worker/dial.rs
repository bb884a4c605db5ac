//! Opens a connection, which is one `DeviceService/Attach` RPC. The agent does the gRPC framing
//! itself.

use std::{sync::Arc, time::Duration};

use http::{
    HeaderValue, Method, Request, StatusCode, Uri, Version,
    header::{AUTHORIZATION, CONTENT_TYPE, TE, USER_AGENT},
    uri::PathAndQuery,
};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rollcall_proto::device::{AttachRequest, CloseCode, Credentials, Hello, attach_request::Frame};
use rollcall_transport::{Access, KEY_REVOKED, limits::TCP_KEEPALIVE};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Code, Status, body::Body};

use super::{frame_reader::FrameReader, receive_watch::ReceiveWatch, shell::Dialled};
use crate::{
    core::{ConnectionId, Fault},
    limits,
    outbox::{Outbox, OutboxBody},
};

const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
/// The default agent name, also sent as the user agent.
const PROGRAM: &str = concat!("rollcall-agent/", env!("CARGO_PKG_VERSION"));

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The settings that apply to all connections of an agent.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionOptions {
    /// The agent's name and version.
    pub(crate) agent: String,
    /// The heartbeat interval to request, or `None` for the node's default.
    pub(crate) heartbeat: Option<Duration>,
    /// Whether replies are compressed for callers that accept it.
    pub(crate) compression: bool,
}

impl Default for ConnectionOptions {
    fn default() -> Self {
        Self { agent: PROGRAM.to_owned(), heartbeat: None, compression: true }
    }
}

/// Builds the first frame of a connection.
pub(super) fn hello(options: &ConnectionOptions) -> AttachRequest {
    let hello = Hello {
        protocol_min: limits::PROTOCOL_MIN,
        protocol_max: limits::PROTOCOL_MAX,
        agent: options.agent.clone(),
        credit: true,
        streams: true,
        resends: true,
        acks: true,
        window_bytes: limits::CALL_WINDOW_BYTES,
        heartbeat_interval: options.heartbeat.and_then(|interval| interval.try_into().ok()),
    };
    AttachRequest { slot: 0, frame: Some(Frame::Hello(hello)) }
}

/// Builds a `Credentials` frame with the current token, or returns `None` if the device has none.
pub(super) async fn credentials(access: &Access) -> Option<AttachRequest> {
    let value = access.authorization().await?;
    let token = value.to_str().ok()?.strip_prefix("Bearer ")?.to_owned();
    Some(AttachRequest { slot: 0, frame: Some(Frame::Credentials(Credentials { token })) })
}

/// Opens a connection to `server` and sends the outcome to `dialled`.
pub(super) async fn run(
    connection: ConnectionId,
    server: String,
    access: Access,
    heartbeat: Option<Duration>,
    outbox: Arc<Outbox>,
    dialled: mpsc::UnboundedSender<Dialled>,
) {
    let opened = open(&server, &access, heartbeat, outbox).await;
    // The receiver is only dropped when the agent has stopped.
    let _ = dialled.send(Dialled(connection, opened));
}

async fn open(
    server: &str,
    access: &Access,
    heartbeat: Option<Duration>,
    outbox: Arc<Outbox>,
) -> Result<FrameReader, Fault> {
    let unreachable = |error: BoxError| Fault::transient(format!("{server}: {}", root(&*error)));
    let uri = attach_uri(server).map_err(unreachable)?;
    let mut requests = connect(&uri, access, heartbeat, &outbox).await.map_err(unreachable)?;
    let responded = async { requests.send_request(request(uri, outbox, access.authorization().await)).await };
    let response = timeout(limits::DIAL_TIMEOUT, responded).await.map_err(|_elapsed| {
        Fault::transient(format!(
            "{server} did not respond to the Attach request within {:?}",
            limits::DIAL_TIMEOUT
        ))
    })?;
    let response = response.map_err(|error| fault(server, &Status::from_error(error.into())))?;
    let status = Status::from_header_map(response.headers()).or_else(|| http_status(response.status()));
    match status.filter(|status| status.code() != Code::Ok) {
        Some(status) => Err(refused(server, access, &status)),
        None => Ok(FrameReader::new(Body::new(response.into_body()))),
    }
}

fn attach_uri(server: &str) -> Result<Uri, BoxError> {
    let mut parts = server.parse::<Uri>()?.into_parts();
    parts.path_and_query = Some(PathAndQuery::from_static(ATTACH));
    Ok(Uri::from_parts(parts)?)
}

/// Opens an HTTP/2 connection for a single request. Uses hyper directly, because tonic's channel
/// buffers up to a megabyte of unsent chunks.
async fn connect(
    uri: &Uri,
    access: &Access,
    heartbeat: Option<Duration>,
    outbox: &Arc<Outbox>,
) -> Result<http2::SendRequest<OutboxBody>, BoxError> {
    // Send keepalives only after heartbeats have stopped, so that they do not wake a mobile
    // device's radio between heartbeats.
    let quiet = heartbeat.unwrap_or_default() * limits::SILENT_INTERVALS;
    let connector =
        access.connector().until_stalled(limits::DIAL_TIMEOUT).with_unsent_bytes(limits::UNSENT_BYTES);
    let connection = connector.with_keepalive(quiet.max(TCP_KEEPALIVE)).open(uri).await?;
    let (requests, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(quiet.max(limits::KEEPALIVE_INTERVAL))
        .keep_alive_timeout(limits::KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(limits::HTTP2_WINDOW_BYTES)
        .initial_connection_window_size(limits::HTTP2_WINDOW_BYTES)
        .max_frame_size(limits::HTTP2_FRAME_BYTES)
        .max_send_buf_size(limits::UNSENT_BYTES as usize)
        .handshake(TokioIo::new(ReceiveWatch::new(connection, Arc::clone(outbox))))
        .await?;
    // A connection error also fails the request, and is reported there.
    tokio::spawn(connection);
    Ok(requests)
}

fn request(uri: Uri, outbox: Arc<Outbox>, authorization: Option<HeaderValue>) -> Request<OutboxBody> {
    let mut request = Request::new(OutboxBody(outbox));
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = uri;
    let headers = request.headers_mut();
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(USER_AGENT, HeaderValue::from_static(PROGRAM));
    headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
    request
}

/// Maps the HTTP status of a non-gRPC response, such as one from a proxy, to a gRPC status.
fn http_status(status: StatusCode) -> Option<Status> {
    let code = match status {
        StatusCode::OK => return None,
        StatusCode::UNAUTHORIZED => Code::Unauthenticated,
        StatusCode::FORBIDDEN => Code::PermissionDenied,
        StatusCode::NOT_FOUND => Code::Unimplemented,
        _ => Code::Unavailable,
    };
    Some(Status::new(code, format!("unexpected HTTP status {status}")))
}

/// Converts the status of a rejected `Attach` RPC to a fault. Also corrects the device's clock
/// offset from the node's time, because tokens signed with a skewed clock are invalid.
fn refused(server: &str, access: &Access, status: &Status) -> Fault {
    if status.metadata().contains_key(KEY_REVOKED) {
        let message = format!("{server}: this device's key was revoked");
        return Fault { is_final: true, ..Fault::new(CloseCode::Unauthenticated, message) };
    }
    let date = status.metadata().get("date").and_then(|date| date.to_str().ok());
    if status.code() == Code::Unauthenticated && date.is_some_and(|date| access.set_clock(date)) {
        return Fault::transient(format!("{server}: this machine's clock is wrong: {}", describe(status)));
    }
    fault(server, status)
}

/// Converts a gRPC status to a fault whose message starts with `what`.
pub(super) fn fault(what: &str, status: &Status) -> Fault {
    let code = match status.code() {
        Code::Unauthenticated => CloseCode::Unauthenticated,
        Code::PermissionDenied => CloseCode::Forbidden,
        _ => CloseCode::Unspecified,
    };
    let hint = match status.code() {
        Code::Unimplemented => " (is this a node's device port, 7401?)",
        _ => "",
    };
    Fault::new(code, format!("{what}: {}{hint}", describe(status)))
}

fn describe(status: &Status) -> String {
    if status.message().is_empty() { format!("{:?}", status.code()) } else { status.message().to_owned() }
}

/// Formats the innermost source of `error`, such as "connection refused" rather than "transport
/// error".
pub(crate) fn root(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
