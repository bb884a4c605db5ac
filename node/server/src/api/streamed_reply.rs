//! Reads a streamed reply on behalf of an HTTP or gRPC caller, with the client library's reader.
//! Each read passes the same checks as if the caller had sent it.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture, stream::unfold};
use parking_lot::Mutex;
use rollcall_proto::client::{self, ReplyStream, StreamChannel, StreamResponse};
use rollcall_router::{Failure, Outcome, Reason};
use rollcall_session::stream::{self, Operation, Request, Status, StreamKind};
use rollcall_transport::ConnectionBudget;
use tokio::time::sleep_until;

use crate::{
    access::{Identity, StreamCaller},
    calls::{Arrival, CallContext, CallError, CallReply, CallRequest, CallService, InvalidField},
    messages,
    telemetry::traces::Method,
};

/// The bytes of a reply. An error is the last item.
pub(super) type Pieces = std::pin::Pin<Box<dyn Stream<Item = Result<Bytes, Failure>> + Send>>;

/// Makes a call that may open a stream. Returns the reply without its payload, and all its bytes.
///
/// # Errors
/// Fails if the opening call fails.
///
/// # Cancel safety
/// Dropping the future or the pieces stops the handler.
pub(super) async fn open(
    calls: &CallService,
    mut request: CallRequest,
    context: CallContext<'_>,
    caller: StreamCaller,
) -> Result<(CallReply, Pieces), CallError> {
    if request.headers.get(stream::KEY).is_some() {
        let problem = format!("`{}` cannot be set if the node reads the stream", stream::KEY);
        return Err(InvalidField::new("metadata", problem).into());
    }
    request.headers.insert(stream::KEY.to_owned(), StreamKind::Reply.to_string());
    request.accept_gzip = false;
    // Keep the fields that rules can test.
    let mut template = CallRequest {
        namespace: request.namespace.clone(),
        group: request.group.clone(),
        action: request.action.clone(),
        headers: request.headers.clone(),
        affinity_key: request.affinity_key.clone(),
        ..CallRequest::default()
    };
    let mut head = calls.invoke(request, context).await?;
    let first = std::mem::take(&mut head.reply.payload);
    let status = head.reply.headers.get(stream::KEY).map(str::parse);
    head.reply.headers.remove(stream::KEY);
    let Some(Ok(Status::More(id, _))) = status else {
        return Ok((head, futures::stream::iter([Ok(first)]).boxed()));
    };
    (template.device_id, template.request_id) = (head.reply.device_id.clone(), head.request_id.clone());
    let channel = Channel {
        calls: calls.clone(),
        template,
        opener: Arc::new(context.identity.clone()),
        caller: Mutex::new(caller),
        connection: context.connection.clone(),
        address: context.address,
        method: context.method,
    };
    let reader = ReplyStream::follow(Arc::new(channel), id);
    let end = cut(calls, context.arrival);
    let rest = unfold(Some((reader, end)), |state| async move {
        let (mut reader, mut end) = state?;
        let next = tokio::select! {
            biased;
            failure = &mut end => Err(failure),
            piece = reader.next_piece() => piece.map_err(to_failure),
        };
        match next.transpose()? {
            Ok(piece) => Some((Ok(piece), Some((reader, end)))),
            Err(failure) => Some((Err(failure), None)),
        }
    });
    Ok((head, futures::stream::iter([Ok(first)]).chain(rest).boxed()))
}

/// Resolves when this node must stop reading a stream.
fn cut(calls: &CallService, arrival: Arrival) -> BoxFuture<'static, Failure> {
    let drained = calls.drained().clone();
    Box::pin(async move {
        let expired = async {
            match arrival.deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
        };
        let (reason, message) = tokio::select! {
            () = drained.cancelled() => (Reason::ShuttingDown, "the node that reads the stream is shutting down"),
            () = expired => (Reason::Deadline, "the deadline passed before the stream ended"),
        };
        Failure::new(reason, Outcome::Executed, message)
    })
}

fn to_failure(error: client::CallError) -> Failure {
    let failure =
        Failure::new(Reason::from_proto(error.reason), Outcome::Executed, error.message.into_string());
    match error.device_id {
        Some(device_id) => failure.on_device(&*device_id),
        None => failure,
    }
}

/// Sends a stream's requests through this node.
struct Channel {
    calls: CallService,
    template: CallRequest,
    /// The caller's identity when it opened the stream, with which the stream can always be closed.
    opener: Arc<Identity>,
    caller: Mutex<StreamCaller>,
    connection: ConnectionBudget,
    address: Option<SocketAddr>,
    method: &'static Method,
}

#[tonic::async_trait]
impl StreamChannel for Channel {
    async fn send(
        &self,
        request: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<StreamResponse, client::CallError> {
        let identity = match request.operation {
            Operation::Close => Arc::clone(&self.opener),
            _ => Arc::clone(self.caller.lock().identity()),
        };
        let mut call = CallRequest { payload, timeout: Some(timeout), ..self.template.clone() };
        call.headers.insert(stream::KEY.to_owned(), request.to_string());
        let Self { connection, address, method, .. } = self;
        let context = CallContext {
            identity: &identity,
            connection,
            address: *address,
            arrival: Arrival::now(None),
            method,
        };
        match self.calls.invoke(call, context).await {
            Ok(CallReply { reply, .. }) => {
                Ok(StreamResponse::new(reply.headers.get(stream::KEY), reply.payload))
            }
            Err(error) => Err(messages::to_proto(error.into()).into()),
        }
    }
}
