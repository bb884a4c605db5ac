//! Type erasure for the gRPC services that Connect requests are forwarded to.

use std::convert::Infallible;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body as HttpBody;
use tonic::body::Body;
use tower::{BoxError, Service, ServiceExt, util::BoxCloneSyncService};

/// All gRPC services of a port, including their middleware.
pub(crate) type GrpcServices = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// Boxes a stack of gRPC services as [`GrpcServices`].
pub(crate) fn grpc_services<S, A>(grpc: S) -> GrpcServices
where
    S: Service<Request<Body>, Response = Response<A>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    A: HttpBody<Data = Bytes> + Send + 'static,
    A::Error: Into<BoxError>,
{
    BoxCloneSyncService::new(grpc.map_response(|response: Response<A>| response.map(Body::new)))
}
