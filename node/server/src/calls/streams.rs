//! The node's part in [streams](rollcall_session::stream): it generates their IDs, checks each of
//! their requests, and audits tunnels. It keeps no state for them.

use metrics::{Counter, counter};
use rollcall_registry::{RegistryView, model::feature_level::FeatureLevel};
use rollcall_router::{Call, CallKind, CallMetadata, Failure, Reply};
use rollcall_session::stream::{self, Opening, Operation, Request, Status, StreamId, StreamKind};

use super::{CallRequest, Headers, InvalidField};
use crate::{
    access::audit,
    telemetry::{
        Caller,
        metric_names::{STREAM_BYTES, STREAM_REQUESTS},
    },
};

/// What a call's control value asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    Open(StreamKind),
    Request(Operation),
}

/// Parses the control value `text` of `request`. Returns `None` if the call is to get a whole reply,
/// because some nodes of the cluster could not pass on a stream's requests.
///
/// # Errors
/// Fails if the value is malformed, or conflicts with the call's other fields.
pub(super) fn control(
    text: &str,
    request: &CallRequest,
    view: &RegistryView,
) -> Result<Option<Control>, InvalidField> {
    if request.idempotent {
        return Err(InvalidField::new("idempotent", "a stream cannot be idempotent"));
    }
    let level = view.feature_level();
    let control = match (text.parse(), text.parse::<Request>()) {
        (Ok(StreamKind::Reply), _) if level < FeatureLevel::STREAMS => return Ok(None),
        (Ok(StreamKind::Tunnel), _) if level < FeatureLevel::STREAMS => {
            let problem = format!(
                "tunnels need feature level {}, but the cluster is at {level}: upgrade every node",
                FeatureLevel::STREAMS
            );
            return Err(InvalidField::new("metadata", problem));
        }
        (Ok(kind), _) => Control::Open(kind),
        (_, Ok(_)) if request.device_id.is_empty() => {
            return Err(InvalidField::new("device_id", "is required in a request about an open stream"));
        }
        (_, Ok(Request { operation, .. })) => Control::Request(operation),
        (Err(_), Err(_)) => {
            let problem =
                format!("`{}` must be `open`, `tunnel` or a request about an open stream", stream::KEY);
            return Err(InvalidField::new("metadata", problem));
        }
    };
    Ok(Some(control))
}

/// Allows the device to open a stream in reply to `call`.
pub(super) fn open(call: &mut Call, kind: StreamKind) {
    let opening = Opening { kind, id: StreamId(rand::random()) };
    call.headers.insert(stream::KEY.to_owned(), opening.to_string());
    if kind == StreamKind::Tunnel {
        call.kind = CallKind::OpensTunnel;
    }
}

/// Turns `call` into a stream request. The device receives the action that was authorized, and none
/// of the caller's other metadata.
pub(super) fn to_request(call: &mut Call) {
    let control = call.headers.get(stream::KEY).unwrap_or_default();
    let metadata = [(stream::KEY, control), (stream::ACTION_KEY, &call.action)];
    let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
    call.headers = Headers::new(String::new(), metadata.into());
    call.accept_gzip = false;
    call.kind = CallKind::StreamRequest;
}

/// Writes an audit entry if `reply` has opened a tunnel. No bytes can flow before this, because the
/// caller learns the stream's ID only from the reply.
pub(super) fn audit_tunnel(call: &CallMetadata, reply: &Reply, caller: Caller<'_>) {
    if let Some(Ok(Status::More(..))) = reply.headers.get(stream::KEY).map(str::parse) {
        audit::tunnel_opened(caller.name, caller.address, call, &reply.device_id);
    }
}

/// The metrics of stream requests.
pub(super) struct StreamMetrics {
    succeeded: Counter,
    failed: Counter,
    from_devices: Counter,
    to_devices: Counter,
}

impl StreamMetrics {
    pub(super) fn new() -> Self {
        Self {
            succeeded: counter!(STREAM_REQUESTS, "result" => "ok"),
            failed: counter!(STREAM_REQUESTS, "result" => "failed"),
            from_devices: counter!(STREAM_BYTES, "direction" => "from_device"),
            to_devices: counter!(STREAM_BYTES, "direction" => "to_device"),
        }
    }

    pub(super) fn count(&self, call: &CallMetadata, result: &Result<Reply, Failure>) {
        let Ok(reply) = result else { return self.failed.increment(1) };
        self.succeeded.increment(1);
        self.from_devices.increment(reply.payload.len() as u64);
        self.to_devices.increment(call.payload_bytes.into());
    }
}
