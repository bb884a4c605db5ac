//! The server of `InvokeService`. `InvokeStream` uses a custom codec, and the other methods use
//! tonic's generated server.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{Request, Response};
use rollcall_proto::{api::invoke_service_server::InvokeServiceServer, encoded_messages::EncodedMessages};
use rollcall_session::Payload;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Status, Streaming,
    body::Body,
    server::{Grpc, NamedService, StreamingService},
};
use tower::Service;

use crate::api::grpc::InvokeApi;

/// The request path of `InvokeStream`.
pub const INVOKE_STREAM: &str = "/rollcall.v1.InvokeService/InvokeStream";

/// Routes the requests of `InvokeService` to an [`InvokeApi`].
#[derive(Clone)]
pub struct InvokeServer {
    api: InvokeApi,
    message_bytes: usize,
    others: InvokeServiceServer<InvokeApi>,
}

impl InvokeServer {
    /// Creates a server that limits messages to `message_bytes` in both directions.
    pub fn new(api: InvokeApi, message_bytes: usize) -> Self {
        let others = InvokeServiceServer::new(api.clone())
            .max_decoding_message_size(message_bytes)
            .max_encoding_message_size(message_bytes);
        Self { api, message_bytes, others }
    }
}

impl NamedService for InvokeServer {
    const NAME: &'static str = <InvokeServiceServer<InvokeApi> as NamedService>::NAME;
}

type ResponseFuture<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

impl Service<Request<Body>> for InvokeServer {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture<Response<Body>, Infallible>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.uri().path() != INVOKE_STREAM {
            return self.others.call(request);
        }
        let (api, max_bytes) = (self.api.clone(), self.message_bytes);
        Box::pin(async move {
            let mut server =
                Grpc::new(EncodedMessages).apply_max_message_size_config(Some(max_bytes), Some(max_bytes));
            Ok(server.streaming(Streams(api, max_bytes), request).await)
        })
    }
}

/// Adapts `InvokeStream` to tonic's streaming interface. The second field is the message size
/// limit.
struct Streams(InvokeApi, usize);

impl StreamingService<Bytes> for Streams {
    type Response = Payload;
    type ResponseStream = ReceiverStream<Result<Payload, Status>>;
    type Future = ResponseFuture<tonic::Response<Self::ResponseStream>, Status>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let response = self.0.stream(request, self.1);
        Box::pin(async move { Ok(response) })
    }
}
