//! Routes the `Attach` and `Enrol` methods of `rollcall.device.v1.DeviceService`.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    pin::Pin,
    task::{Context, Poll},
};

use futures::future::Either;
use http::{HeaderMap, Request, Response, header::CONTENT_TYPE};
use rollcall_proto::device::{EnrolRequest, EnrolResponse, device_service_server::SERVICE_NAME};
use rollcall_registry::Registry;
use rollcall_transport::Peer;
use tonic::{
    Status,
    body::Body,
    metadata::GRPC_CONTENT_TYPE,
    server::{Grpc, NamedService, UnaryService},
};
use tonic_prost::ProstCodec;
use tower::Service;

use super::stream::{FramesFromDevice, FramesToDevice};
use crate::{
    access::SessionCredential, api::grpc::registry::enrolment, devices::DeviceBridge,
    limits::UNAUTHENTICATED_MESSAGE_BYTES,
};

/// The path of the method that devices call to connect.
pub const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
pub(super) const ENROL: &str = "/rollcall.device.v1.DeviceService/Enrol";

/// Implements `rollcall.device.v1.DeviceService`.
#[derive(Clone)]
pub struct DeviceApi {
    devices: DeviceBridge,
    cluster: Registry,
    message_bytes: usize,
}

impl DeviceApi {
    /// Creates the service. Connections are passed to `devices`, enrolments are stored in
    /// `cluster`, and frames are limited to `message_bytes`.
    pub fn new(devices: DeviceBridge, cluster: Registry, message_bytes: usize) -> Self {
        Self { devices, cluster, message_bytes }
    }

    /// Accepts a device connection. [`super::stream`] frames its messages, bypassing tonic's codec.
    fn attach(&self, request: Request<Body>) -> Response<Body> {
        if is_compressed(request.headers()) {
            return Status::unimplemented("compression is not supported on device streams").into_http();
        }
        let credential = request.extensions().get::<SessionCredential>().cloned();
        let (reader, frames) = self.devices.connect(request.extensions().get::<Peer>(), credential);
        tokio::spawn(reader.read(FramesFromDevice::new(request.into_body(), self.message_bytes)));
        let mut response = Response::new(Body::new(FramesToDevice::new(frames)));
        response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        response
    }
}

fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity")
}

impl NamedService for DeviceApi {
    const NAME: &'static str = SERVICE_NAME;
}

type ResponseFuture<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

impl Service<Request<Body>> for DeviceApi {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future =
        Either<Ready<Result<Response<Body>, Infallible>>, ResponseFuture<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match request.uri().path() {
            ATTACH => Either::Left(ready(Ok(self.attach(request)))),
            ENROL => {
                let enrolment = Enrolment(self.cluster.clone());
                Either::Right(Box::pin(async move {
                    // An enrolling device has no credentials yet, so limit it to a small message.
                    let server = Grpc::new(ProstCodec::default());
                    let mut server = server.max_decoding_message_size(UNAUTHENTICATED_MESSAGE_BYTES);
                    Ok(server.unary(enrolment, request).await)
                }))
            }
            _ => Either::Left(ready(Ok(
                Status::unimplemented("unknown method of the device service").into_http()
            ))),
        }
    }
}

/// Adapts the `Enrol` method to tonic's unary service interface.
struct Enrolment(Registry);

impl UnaryService<EnrolRequest> for Enrolment {
    type Response = EnrolResponse;
    type Future = ResponseFuture<tonic::Response<EnrolResponse>, Status>;

    fn call(&mut self, request: tonic::Request<EnrolRequest>) -> Self::Future {
        let from = request.extensions().get::<Peer>().and_then(|peer| peer.address);
        let cluster = self.0.clone();
        Box::pin(async move {
            Ok(tonic::Response::new(enrolment::redeem(&cluster, from, request.into_inner()).await?))
        })
    }
}
