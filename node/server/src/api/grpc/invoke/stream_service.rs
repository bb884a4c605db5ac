//! `rollcall.v1.StreamService`: replies that arrive in pieces, and the management of open streams.

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use rollcall_proto::api::{
    EndStreamRequest, EndStreamResponse, InvokeRequest, InvokeResponse, ListStreamsRequest,
    ListStreamsResponse, StreamReplyResponse, stream_service_server::StreamService,
};
use rollcall_registry::{Registrar, Registry, model::ids::DeviceKey};
use rollcall_session::limits::STREAM_PART_BYTES;
use tonic::{Request, Response, Status};

use super::service::{Sender, adopt_trace, call_request, invoke_response, method};
use crate::{
    access::audit,
    api::{
        error::{Refusal, status},
        grpc::{
            OtherNodes,
            authorization::{Groups, authorize_device},
            layers::access::WatchesCredential,
        },
        streamed_reply,
    },
    calls::{CallService, validate},
    telemetry::traces::Method,
};

static STREAM_REPLY: Method = method("rollcall.v1.StreamService/StreamReply");

/// Implements `rollcall.v1.StreamService`.
pub struct StreamApi {
    /// The service that makes the opening call and the reads.
    pub calls: CallService,
    pub cluster: Registry,
    pub others: OtherNodes,
}

impl StreamApi {
    /// Returns the key of a device that the sender of `request` administers.
    async fn administered<T: Sync>(
        &self,
        request: &Request<T>,
        namespace: &str,
        device_id: &str,
    ) -> Result<DeviceKey, Status> {
        // The scope applies only to changes of the registry.
        let _scope = authorize_device(request, &self.cluster, namespace, device_id, Groups::Kept).await?;
        let device = DeviceKey::new(namespace, device_id);
        match self.cluster.view().device(&device) {
            Some(_) => Ok(device),
            None => Err(Refusal::unknown_device(device_id).into()),
        }
    }
}

#[tonic::async_trait]
impl StreamService for StreamApi {
    type StreamReplyStream = BoxStream<'static, Result<StreamReplyResponse, Status>>;

    async fn stream_reply(
        &self,
        request: Request<InvokeRequest>,
    ) -> Result<Response<Self::StreamReplyStream>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let sender = Sender::of(&extensions);
        let context = sender.context(&STREAM_REPLY);
        let mut request =
            call_request(request).map_err(|call| self.calls.refuse(context, &call.names, call.invalid))?;
        adopt_trace(&metadata, &mut request.headers);
        let (head, pieces) =
            streamed_reply::open(&self.calls, request, context, extensions.get().cloned()).await?;
        let mut head = Some(invoke_response(head));
        let messages = pieces.flat_map(move |piece| {
            let messages = match piece {
                Ok(data) => split(data, head.take()).into_iter().map(Ok).collect(),
                Err(failure) => vec![Err(status::of_failure(&failure))],
            };
            futures::stream::iter(messages)
        });
        let mut response = Response::<Self::StreamReplyStream>::new(Box::pin(messages));
        response.extensions_mut().insert(WatchesCredential);
        Ok(response)
    }

    async fn list_streams(
        &self,
        request: Request<ListStreamsRequest>,
    ) -> Result<Response<ListStreamsResponse>, Status> {
        let ListStreamsRequest { namespace, device_id } = request.get_ref();
        validate::device(namespace, device_id)?;
        let device = self.administered(&request, namespace, device_id).await?;
        Ok(Response::new(self.list(&device).await))
    }

    async fn end_stream(
        &self,
        request: Request<EndStreamRequest>,
    ) -> Result<Response<EndStreamResponse>, Status> {
        let EndStreamRequest { namespace, device_id, id } = request.get_ref();
        validate::device(namespace, device_id)?;
        validate::required("id", id)?;
        audit::about(request.extensions(), || {
            format!("stream {id} of device {}", DeviceKey::new(namespace, device_id))
        });
        let device = self.administered(&request, namespace, device_id).await?;
        Ok(Response::new(EndStreamResponse { stream: Some(self.end(&device, id).await?) }))
    }
}

/// Divides a piece of a reply into messages. A whole reply could otherwise exceed the 4 MiB that gRPC
/// clients accept by default.
fn split(mut data: Bytes, mut head: Option<InvokeResponse>) -> Vec<StreamReplyResponse> {
    let mut messages = Vec::new();
    while head.is_some() || !data.is_empty() {
        let data = data.split_to(data.len().min(STREAM_PART_BYTES));
        messages.push(StreamReplyResponse { data, head: head.take() });
    }
    messages
}
