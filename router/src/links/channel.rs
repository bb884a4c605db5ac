//! Opens the transport for a link: an HTTP/2 connection, or a simulated channel in simulation
//! tests.

use futures::{FutureExt, StreamExt, channel::mpsc, future::BoxFuture};
use hyper::{client::conn::http2, rt::Executor};
use hyper_util::rt::TokioIo;
use rollcall_transport::{Connector, when_woken};
use tonic::{
    body::Body,
    codegen::{
        StdError,
        http::{HeaderValue, Method, Request, Response, Uri, Version, header, uri::PathAndQuery},
    },
    metadata::GRPC_CONTENT_TYPE,
};

use super::wire;
use crate::limits;

/// Connects to the peer at `address` and sends a link's request, with `metadata` as its headers.
pub(super) async fn open(
    connector: &Connector,
    address: &str,
    metadata: Vec<(&'static str, HeaderValue)>,
    packets: Body,
) -> Result<Response<Body>, StdError> {
    let mut request = Request::new(packets);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(wire::LINK_METHOD);
    let headers = request.headers_mut();
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    for (name, value) in metadata {
        headers.insert(name, value);
    }
    #[cfg(feature = "simulation")]
    if rollcall_registry::simulation::is_on() {
        let mut channel = rollcall_registry::simulation::PeerChannel::Simulated(address.to_owned());
        return tonic::codegen::Service::call(&mut channel, request).await;
    }
    let mut uri = connector.url(address).parse::<Uri>()?.into_parts();
    uri.path_and_query = Some(PathAndQuery::from_static(wire::LINK_METHOD));
    *request.uri_mut() = Uri::from_parts(uri)?;
    let mut connection = connect(connector, request.uri()).await?;
    Ok(connection.send_request(request).await?.map(Body::new))
}

/// Uses hyper directly, because tonic's channel buffers up to a megabyte. The pacer cannot hold back such
/// data if the path slows down.
async fn connect(connector: &Connector, uri: &Uri) -> Result<http2::SendRequest<Body>, StdError> {
    let connector = connector
        .clone()
        .within(limits::DIAL_TIMEOUT_MAX)
        .with_unsent_bytes(limits::UNSENT_BYTES)
        .with_write_timeout();
    let task = SharedTask::spawn();
    let (requests, connection) = http2::Builder::new(task.clone())
        .initial_stream_window_size(limits::LINK_WINDOW_BYTES)
        .initial_connection_window_size(limits::LINK_WINDOW_BYTES)
        .max_frame_size(limits::LINK_FRAME_BYTES)
        .max_send_buf_size(limits::UNSENT_BYTES as usize)
        .handshake(TokioIo::new(connector.open(uri).await?))
        .await?;
    // A connection error also fails the request, and is reported there.
    task.execute(connection.map(drop));
    Ok(requests)
}

/// Runs all futures of a connection in one task, which ends with the last of them. The request body and the
/// connection wake each other for every packet, which in separate tasks would involve another thread.
#[derive(Clone)]
struct SharedTask(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

impl SharedTask {
    fn spawn() -> Self {
        let (sender, futures) = mpsc::unbounded();
        tokio::spawn(when_woken(futures.for_each_concurrent(None, std::convert::identity)));
        Self(sender)
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for SharedTask {
    fn execute(&self, future: F) {
        // Sending fails only if the runtime is stopping.
        let _ = self.0.unbounded_send(future.boxed());
    }
}
