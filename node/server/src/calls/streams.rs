//! The node's part in [streams](rollcall_session::stream): it generates their IDs, checks each of
//! their requests, and audits tunnels. They depend on no state in the node.

use metrics::{Counter, counter};
use rollcall_router::{Call, CallKind, CallMetadata, Failure, Outcome, Reason, Reply};
use rollcall_session::{
    limits::STREAM_PART_BYTES,
    stream::{self, Opening, Operation, Request, Status, StreamId, StreamKind},
};

use super::{CallError, CallRequest, Headers, InvalidField, OpenStreams, error::PAYLOAD, validate};
use crate::{
    access::{Identity, audit},
    telemetry::{
        Caller,
        metric_names::{STREAM_BYTES, STREAM_REQUESTS},
    },
};

/// What a call's control value asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    Open(StreamKind),
    Request(Request),
}

/// Parses the control value `text` of `request`.
///
/// # Errors
/// Fails if the value is malformed, or conflicts with the call's other fields.
pub(super) fn control(text: &str, request: &CallRequest) -> Result<Control, CallError> {
    if request.idempotent {
        return Err(InvalidField::new("idempotent", "a stream cannot be idempotent").into());
    }
    if let Ok(kind) = text.parse() {
        return Ok(Control::Open(kind));
    }
    let Ok(parsed @ Request { operation, .. }) = text.parse() else {
        let problem = format!("`{}` must be `open`, `tunnel` or a request about an open stream", stream::KEY);
        return Err(InvalidField::new("metadata", problem).into());
    };
    if parsed != stream::PROBE {
        validate::required("device_id", &request.device_id)?;
    }
    let max_bytes = if matches!(operation, Operation::Write(_)) { STREAM_PART_BYTES } else { 0 };
    validate::at_most(PAYLOAD, request.payload.len(), max_bytes)?;
    Ok(Control::Request(parsed))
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

/// Returns whether `call` is a `watch` request, which a device may hold for minutes.
pub(super) fn is_watch(call: &Call) -> bool {
    call.kind == CallKind::StreamRequest
        && matches!(
            call.headers.get(stream::KEY).map(str::parse),
            Some(Ok(Request { operation: Operation::Watch, .. }))
        )
}

/// Ends a `watch` request when the node begins to drain, so that its caller continues on another node.
pub(super) async fn unless_draining(
    routed: impl Future<Output = Result<Reply, Failure>>,
    streams: &OpenStreams,
) -> Result<Reply, Failure> {
    tokio::select! {
        biased;
        () = streams.until_draining() => Err(Failure::new(Reason::ShuttingDown, Outcome::Unknown, "the node is draining")),
        result = routed => result,
    }
}

/// Writes an audit entry if `reply` has opened a tunnel. No bytes can flow before this, because the
/// caller learns the stream's ID only from the reply.
pub(super) fn audit_tunnel(call: &CallMetadata, reply: &Reply, identity: &Identity, caller: Caller<'_>) {
    if let Some(Ok(Status::More(..))) = reply.headers.get(stream::KEY).map(str::parse) {
        audit::tunnel_opened(identity, caller.address, call, &reply.device_id);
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

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef";

    fn check(text: &str, payload_bytes: usize) -> Result<Control, Reason> {
        let request = CallRequest {
            device_id: "d".into(),
            payload: vec![0; payload_bytes].into(),
            ..Default::default()
        };
        control(&text.replace("ID", ID), &request).map_err(|error| Failure::from(error).reason)
    }

    #[test]
    fn only_writes_have_a_payload_and_callers_cannot_choose_ids() {
        let write = Request { id: ID.parse().unwrap(), operation: Operation::Write(3) };
        assert_eq!(check("write ID 3", STREAM_PART_BYTES), Ok(Control::Request(write)));
        assert_eq!(check("write ID 3", STREAM_PART_BYTES + 1), Err(Reason::PayloadTooLarge));
        assert_eq!(check("keep ID", 1), Err(Reason::PayloadTooLarge));
        assert_eq!(check("tunnel ID", 0), Err(Reason::InvalidArgument));
    }
}
