//! The handlers of `rollcall.v1.InvokeService`, which convert requests to calls and results to
//! responses.

use std::{net::SocketAddr, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::Extensions;
use rollcall_proto::{
    api::{
        self, BroadcastResponse, BroadcastResult, BroadcastStart, BroadcastSummary, InvokeRequest,
        InvokeResponse, InvokeStreamRequest, InvokeStreamResponse, broadcast_response::Kind,
        broadcast_result, invoke_service_server::InvokeService,
    },
    duration::from_proto,
    largest_message,
    packed_frames::PACKED_FRAMES,
};
use rollcall_router::{BroadcastEvent, Summary};
use rollcall_session::Payload;
use rollcall_transport::{ConnectionBudget, Peer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status, Streaming,
    metadata::{MetadataMap, MetadataValue},
};

use super::{result_queue::ResultQueue, stream::InvokeStream};
use crate::{
    access::{CallScope, Identity, SessionCredential, StreamCaller, audit},
    api::{
        error::status,
        grpc::connection_end::{DrainSignals, connection_end},
    },
    calls::{
        Arrival, BroadcastReplies, BroadcastRequest, CallContext, CallNames, CallReply, CallRequest,
        CallService, Headers, InvalidCall, InvalidField, validate,
    },
    limits,
    messages::response,
    telemetry::traces::{self, Method},
};

static INVOKE: Method = method("rollcall.v1.InvokeService/Invoke");
static BROADCAST: Method = method("rollcall.v1.InvokeService/Broadcast");

/// Describes a method of this service for tracing spans.
pub(crate) const fn method(name: &'static str) -> Method {
    Method { system: "grpc", name, status: status::name_of_end }
}

/// Implements `rollcall.v1.InvokeService`.
#[derive(Clone)]
pub struct InvokeApi {
    calls: CallService,
    drain: DrainSignals,
}

impl InvokeApi {
    /// Creates the service. `drain` ends its streams when the node drains.
    pub fn new(calls: CallService, drain: DrainSignals) -> Self {
        Self { calls, drain }
    }

    /// Starts an `InvokeStream` whose messages are limited to `message_bytes`.
    pub(crate) fn stream(
        &self,
        request: Request<Streaming<Bytes>>,
        message_bytes: usize,
    ) -> Response<ReceiverStream<Result<Payload, Status>>> {
        let (responses, stream) = mpsc::channel(limits::STREAM_CHANNEL);
        let caller = StreamCaller::of(request.extensions());
        let sender = Sender::of(request.extensions());
        let connection_end = connection_end(&request, &self.drain);
        let is_packed = request.metadata().get(PACKED_FRAMES).is_some_and(|value| value == "true");
        let answers = ResultQueue::new(is_packed, largest_message::agreed(request.metadata(), message_bytes));
        let calls = InvokeStream::new(self.calls.clone(), caller, sender, responses, answers);
        tokio::spawn(calls.run(request.into_inner(), connection_end, self.drain.drained.clone()));
        let mut response = Response::new(ReceiverStream::new(stream));
        largest_message::say(response.metadata_mut(), message_bytes);
        response.metadata_mut().insert(PACKED_FRAMES, MetadataValue::from_static("true"));
        response
    }
}

/// The caller of a request, as recorded in its extensions by the middleware.
pub(crate) struct Sender {
    identity: Arc<Identity>,
    pub(crate) connection: ConnectionBudget,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) arrival: Arrival,
}

impl Sender {
    pub(crate) fn of(extensions: &Extensions) -> Self {
        let peer = extensions.get::<Peer>();
        Self {
            identity: Identity::of(extensions),
            connection: peer.map(|peer| peer.budget.clone()).unwrap_or_default(),
            address: peer.and_then(|peer| peer.address),
            arrival: extensions.get().copied().unwrap_or_else(|| Arrival::now(None)),
        }
    }

    pub(super) fn context(&self, method: &'static Method) -> CallContext<'_> {
        let Self { identity, connection, address, arrival } = self;
        CallContext { identity, connection, address: *address, arrival: *arrival, method }
    }
}

#[tonic::async_trait]
impl InvokeService for InvokeApi {
    async fn invoke(&self, request: Request<InvokeRequest>) -> Result<Response<InvokeResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let sender = Sender::of(&extensions);
        let mut request = call_request(request)
            .map_err(|call| self.calls.refuse(sender.context(&INVOKE), &call.names, call.invalid))?;
        adopt_trace(&metadata, &mut request.headers);
        let reply = self.calls.invoke(request, sender.context(&INVOKE)).await?;
        Ok(Response::new(invoke_response(reply)))
    }

    type InvokeStreamStream = futures::stream::Empty<Result<InvokeStreamResponse, Status>>;

    async fn invoke_stream(
        &self,
        _: Request<Streaming<InvokeStreamRequest>>,
    ) -> Result<Response<Self::InvokeStreamStream>, Status> {
        Err(Status::unimplemented("`InvokeStream` is only served through `InvokeServer`"))
    }

    type BroadcastStream = Pin<Box<dyn Stream<Item = Result<BroadcastResponse, Status>> + Send>>;

    async fn broadcast(
        &self,
        request: Request<api::BroadcastRequest>,
    ) -> Result<Response<Self::BroadcastStream>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let sender = Sender::of(&extensions);
        let mut request = broadcast_request(request)
            .map_err(|call| self.calls.refuse(sender.context(&BROADCAST), &call.names, call.invalid))?;
        adopt_trace(&metadata, &mut request.headers);
        request.request_id = validate::request_id(request.request_id).into();
        let namespace = validate::namespace(&request.namespace);
        let scope = CallScope { namespace, group: &request.group, action: &request.action, device: None };
        audit::about(&extensions, || {
            audit::work(&scope, &request.labels, ("broadcast", &request.request_id))
        });
        if let Some(credential) = extensions.get::<SessionCredential>() {
            credential.needs_to_invoke(&scope);
        }
        let replies = self.calls.broadcast(request, sender.context(&BROADCAST)).await?;
        Ok(Response::new(Box::pin(broadcast_responses(replies))))
    }
}

/// Copies the trace context from the gRPC metadata, unless the call's own metadata has one.
pub(super) fn adopt_trace(metadata: &MetadataMap, headers: &mut Headers) {
    traces::adopt(|key| metadata.get(key)?.to_str().ok(), headers);
}

pub(crate) fn call_request(request: InvokeRequest) -> Result<CallRequest, Box<InvalidCall>> {
    let InvokeRequest { namespace, group, action, device_id, request_id, .. } = &request;
    let named = |invalid| CallNames::new(namespace, group, action, device_id, request_id).with(invalid);
    Ok(CallRequest {
        connect_wait: duration("connect_wait", request.connect_wait).map_err(named)?,
        timeout: duration("timeout", request.timeout).map_err(named)?,
        namespace: request.namespace.into(),
        group: request.group.into(),
        action: request.action.into(),
        device_id: request.device_id.into(),
        payload: request.payload,
        headers: Headers::new(request.content_type, request.metadata),
        labels: request.labels,
        affinity_key: request.affinity_key,
        request_id: request.request_id.into(),
        idempotent: request.idempotent,
        accept_gzip: request.accept_gzip,
        min_index: request.min_index,
    })
}

fn broadcast_request(request: api::BroadcastRequest) -> Result<BroadcastRequest, Box<InvalidCall>> {
    let api::BroadcastRequest { namespace, group, action, request_id, .. } = &request;
    let named = |invalid| CallNames::new(namespace, group, action, "", request_id).with(invalid);
    Ok(BroadcastRequest {
        timeout: duration("timeout", request.timeout).map_err(named)?,
        device_timeout: duration("device_timeout", request.device_timeout).map_err(named)?,
        namespace: request.namespace,
        group: request.group,
        action: request.action,
        payload: request.payload,
        headers: Headers::new(request.content_type, request.metadata),
        labels: request.labels,
        request_id: request.request_id,
        idempotent: request.idempotent,
        rate_per_second: request.rate_per_second,
        in_flight: request.in_flight,
        min_index: request.min_index,
    })
}

pub(crate) fn duration(
    field: &'static str,
    given: Option<prost_types::Duration>,
) -> Result<Option<std::time::Duration>, InvalidField> {
    let Some(given) = given else { return Ok(None) };
    from_proto(given).map(Some).ok_or_else(|| InvalidField::new(field, "must not be negative"))
}

pub(crate) fn invoke_response(reply: CallReply) -> InvokeResponse {
    let CallReply { reply, request_id, cluster_id } = reply;
    response(reply, request_id.into(), String::from(&*cluster_id))
}

/// Streams a start message, one result per device, and a summary.
fn broadcast_responses(
    replies: BroadcastReplies,
) -> impl Stream<Item = Result<BroadcastResponse, Status>> + Send {
    let (request_id, cluster_id) = (replies.request_id.to_string(), replies.cluster_id.to_string());
    let offline = (replies.offline.count > 0).then(|| api::OfflineDevices {
        count: replies.offline.count,
        device_ids: replies.offline.device_ids.iter().map(ToString::to_string).collect(),
    });
    let start = BroadcastStart {
        offline: offline.clone(),
        targets: replies.targets.into(),
        index: replies.index.0,
        cluster_id: cluster_id.clone(),
        request_id: request_id.clone(),
    };
    let message = |kind| BroadcastResponse { kind: Some(kind) };
    let events = replies.map(move |event| match event {
        Ok(BroadcastEvent::Result { device_id, result }) => {
            let result = match result {
                Ok(reply) => {
                    let response = response(reply, request_id.clone(), cluster_id.clone());
                    broadcast_result::Result::Response(response)
                }
                Err(failure) => broadcast_result::Result::Failure(status::to_proto(failure)),
            };
            let result = BroadcastResult { device_id: device_id.into(), result: Some(result) };
            Ok(message(Kind::Result(result)))
        }
        Ok(BroadcastEvent::Summary(done)) => Ok(message(Kind::Summary(summary(done, offline.clone())))),
        Err(failure) => Err(status::of_failure(&failure)),
    });
    futures::stream::iter([Ok(message(Kind::Start(start)))]).chain(events)
}

fn summary(done: Summary, offline: Option<api::OfflineDevices>) -> BroadcastSummary {
    let [not_executed, unknown, executed] = done.failed;
    let reasons = done.reasons.into_iter();
    BroadcastSummary {
        targets: done.targets,
        offline,
        answered: done.answered,
        not_executed,
        unknown,
        executed,
        reasons: reasons.map(|(reason, count)| (reason.as_str().to_owned(), count)).collect(),
        total: done.total.try_into().ok(),
    }
}
