//! Reads a streamed reply on behalf of an HTTP or gRPC caller, with the client library's reader.
//! Each read passes the same checks as if the caller had sent it.

use std::{
    future::{pending, ready},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryFutureExt, future::BoxFuture, stream::once};
use parking_lot::Mutex;
use rollcall_proto::client::{self, ReplyStream, StreamChannel, StreamResponse};
use rollcall_router::{CredentialEnd, Failure, Outcome, Reason};
use rollcall_session::stream::{self, Operation, Request, StreamKind};
use rollcall_transport::ConnectionBudget;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    access::{AccessDenied, CallScope, Identity, SessionCredential, StreamCaller},
    calls::{
        Arrival, CallContext, CallError, CallNames, CallReply, CallRequest, CallService, InvalidField,
        OpenStream, validate,
    },
    limits::STREAM_OPENING_GRACE,
    messages,
    telemetry::{Caller, traces::Method},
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
    credential: Option<SessionCredential>,
) -> Result<(CallReply, Pieces), CallError> {
    if request.headers.get(stream::KEY).is_some() {
        let problem = format!("`{}` cannot be set if the node reads the stream", stream::KEY);
        return Err(InvalidField::new("metadata", problem).into());
    }
    request.headers.insert(stream::KEY.to_owned(), StreamKind::Reply.to_string());
    request.accept_gzip = false;
    let [namespace, group, action] = [&request.namespace, &request.group, &request.action].map(Clone::clone);
    let opener = Arc::new(context.identity.clone());
    let channel = Channel {
        calls: calls.clone(),
        // Keep the fields that rules can test.
        template: CallRequest {
            namespace: request.namespace.clone(),
            group: request.group.clone(),
            action: request.action.clone(),
            headers: request.headers.clone(),
            affinity_key: request.affinity_key.clone(),
            ..CallRequest::default()
        },
        caller: Mutex::new(StreamCaller::new(Arc::clone(&opener), credential.as_ref())),
        opener,
        connection: context.connection.clone(),
        address: context.address,
        method: context.method,
        _open: calls.streams().open(),
    };
    // A cancellation that crosses the opening reply would leave the stream open until it expires. The
    // call therefore briefly outlives its caller, and a stream that it opens meanwhile is closed.
    let (mut result, opened) = oneshot::channel();
    let opening = channel.open(request, context.arrival);
    tokio::spawn(async move {
        let abandoned = async {
            result.closed().await;
            sleep(STREAM_OPENING_GRACE).await;
        };
        tokio::select! {
            opened = opening => drop(result.send(opened)),
            () = abandoned => {}
        }
    });
    let (mut head, reader) = opened.await.map_err(|_| lost(Outcome::Unknown))??;
    let first = std::mem::take(&mut head.reply.payload);
    let Some(reader) = reader else { return Ok((head, futures::stream::iter([Ok(first)]).boxed())) };
    if let Some(credential) = &credential {
        let namespace = validate::namespace(&namespace);
        let device = Some(head.reply.device_id.as_str());
        credential.needs_to_invoke(&CallScope { namespace, group: &group, action: &action, device });
    }
    let (sender, pieces) = mpsc::channel(1);
    let record = {
        let names = CallNames::new(&namespace, &group, &action, &head.reply.device_id, &head.request_id);
        let (calls, caller, address) = (calls.clone(), context.identity.name.clone(), context.address);
        move |failure: &Failure| calls.stream_failed(&names, Caller::new(&caller, address), failure)
    };
    let relayed =
        tokio::spawn(relay(reader, sender, cut(calls, context.arrival, credential)).inspect_err(record));
    let (streams, connection) = (calls.streams().clone(), context.connection.clone());
    let open = streams.open();
    connection.mark_streaming();
    let failure = once(async move {
        // The last pieces are still in the connection's buffers, so a drain waits for it to close.
        if streams.is_draining() {
            connection.keep_until_closed(open);
        }
        relayed.await.unwrap_or_else(|_| Err(lost(Outcome::Executed))).err()
    });
    let pieces = once(ready(first)).chain(ReceiverStream::new(pieces));
    Ok((head, pieces.map(Ok).chain(failure.filter_map(ready).map(Err)).boxed()))
}

fn lost(outcome: Outcome) -> Failure {
    Failure::new(Reason::Internal, outcome, "the call's result was lost inside the node")
}

/// Passes the pieces of `reader` to `sender`. It runs in its own task, so that `cut` stops the handler
/// even if the caller is not reading.
async fn relay(
    mut reader: ReplyStream,
    sender: mpsc::Sender<Bytes>,
    cut: BoxFuture<'static, Failure>,
) -> Result<(), Failure> {
    let copy = async {
        while let Ok(slot) = sender.reserve().await
            && let Some(piece) = reader.next_piece().await.map_err(to_failure)?
        {
            slot.send(piece);
        }
        Ok(())
    };
    tokio::select! {
        biased;
        failure = cut => Err(failure),
        () = sender.closed() => Ok(()),
        copied = copy => copied,
    }
}

/// Resolves when this node must stop reading a stream.
fn cut(
    calls: &CallService,
    arrival: Arrival,
    credential: Option<SessionCredential>,
) -> BoxFuture<'static, Failure> {
    let stream = calls.streams().open();
    Box::pin(async move {
        let expired = async {
            match arrival.deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
        };
        let revoked = async {
            match credential {
                Some(credential) => credential.ended().await,
                None => pending().await,
            }
        };
        let (reason, message) = tokio::select! {
            end = revoked => {
                // Match the reason with which the stream's next request would be refused.
                let reason = match end {
                    CredentialEnd::Expired | CredentialEnd::Revoked => Reason::Unauthenticated,
                    CredentialEnd::PermissionsChanged => Reason::PermissionDenied,
                    CredentialEnd::Unverifiable => Reason::IssuerUnavailable,
                };
                (reason, AccessDenied::CredentialEnded(end).to_string())
            }
            () = stream.until_cut() => (Reason::ShuttingDown, "the node that reads the stream is shutting down".to_owned()),
            () = expired => (Reason::Deadline, "the deadline passed before the stream ended".to_owned()),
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
    /// Makes a drain wait until the stream has been closed on the device.
    _open: OpenStream,
}

impl Channel {
    fn context<'a>(&'a self, identity: &'a Identity, arrival: Arrival) -> CallContext<'a> {
        CallContext {
            identity,
            connection: &self.connection,
            address: self.address,
            arrival,
            method: self.method,
        }
    }

    /// Makes the opening call. Returns its reply, and a reader if more follows.
    async fn open(
        mut self,
        request: CallRequest,
        arrival: Arrival,
    ) -> Result<(CallReply, Option<ReplyStream>), CallError> {
        let mut head = self.calls.invoke(request, self.context(&self.opener, arrival)).await?;
        let opened =
            stream::opened(head.reply.headers.get(stream::KEY).unwrap_or_default()).map_err(|_| {
                Failure::new(
                    Reason::DeviceError,
                    Outcome::Executed,
                    "the device's reply has an invalid stream ID",
                )
            })?;
        head.reply.headers.remove(stream::KEY);
        let Some((id, _)) = opened else { return Ok((head, None)) };
        self.template.device_id = head.reply.device_id.clone();
        self.template.request_id = head.request_id.clone();
        Ok((head, Some(ReplyStream::follow(Arc::new(self), id))))
    }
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
        match self.calls.invoke(call, self.context(&identity, Arrival::now(None))).await {
            Ok(CallReply { reply, .. }) => {
                Ok(StreamResponse::new(reply.headers.get(stream::KEY), reply.payload))
            }
            Err(error) => Err(messages::to_proto(error.into()).into()),
        }
    }
}
