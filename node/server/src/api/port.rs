//! Multiplexes gRPC and other HTTP traffic on one port.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::{Router, body::Body, routing::future::RouteFuture};
use bytes::Bytes;
use futures::{
    FutureExt, TryFutureExt,
    future::{BoxFuture, Either as EitherFuture, MapOk},
};
use http::{Request, Response, StatusCode, Version, header::ORIGIN};
use http_body::Body as HttpBody;
use http_body_util::Either;
use rollcall_router::Outcome;
use tower::{BoxError, Service};

use super::{content_type::is_grpc, error::json::OUTCOME, http::CallRoute};

/// Dispatches the requests of a port. gRPC requests and HTTP calls bypass the axum router, which
/// would cost them several allocations each.
#[derive(Clone)]
pub(crate) struct Port<G> {
    grpc: G,
    /// `None` if the port does not serve HTTP calls.
    calls: Option<Arc<CallRoute>>,
    routes: Router,
    /// Rejects gRPC requests that arrive over HTTP/1.1.
    without_http2: Router,
}

impl<G> Port<G> {
    /// Creates a port that passes gRPC requests to `grpc`, and all other requests to `routes`.
    pub(crate) fn new(grpc: G, routes: Router) -> Self {
        let refuse = async || {
            (
                StatusCode::HTTP_VERSION_NOT_SUPPORTED,
                [(OUTCOME, Outcome::NotExecuted.as_str())],
                WITHOUT_HTTP2,
            )
        };
        Self { grpc, calls: None, routes, without_http2: Router::new().fallback(refuse) }
    }

    /// Enables HTTP calls on this port.
    pub(crate) fn with_calls(self, calls: Arc<CallRoute>) -> Self {
        Self { calls: Some(calls), ..self }
    }
}

const WITHOUT_HTTP2: &str =
    "gRPC needs HTTP/2, but this request arrived over HTTP/1.1: configure any proxy to forward HTTP/2\n";

/// A gRPC or plain HTTP response.
type EitherResponse<A> = Response<Either<A, Body>>;
/// The response future of a request that is not gRPC, from either the router or an HTTP call.
type Routed = EitherFuture<RouteFuture<Infallible>, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

impl<G, A, B> Service<Request<B>> for Port<G>
where
    G: Service<Request<B>, Response = Response<A>, Error = Infallible>,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = EitherResponse<A>;
    type Error = Infallible;
    type Future = EitherFuture<
        MapOk<G::Future, fn(Response<A>) -> EitherResponse<A>>,
        MapOk<Routed, fn(Response<Body>) -> EitherResponse<A>>,
    >;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        ready!(self.grpc.poll_ready(cx))?;
        Service::<Request<B>>::poll_ready(&mut self.routes, cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let routed = match (is_grpc(&request), request.version()) {
            (true, Version::HTTP_2) => {
                // Remove `Origin` to skip the origin check, because a gRPC-Web proxy may forward
                // that header. This is safe: browsers send the gRPC content type only after a CORS
                // preflight, which disallowed origins fail.
                request.headers_mut().remove(ORIGIN);
                let answer = |answer: Response<A>| answer.map(Either::Left);
                return EitherFuture::Left(self.grpc.call(request).map_ok(answer as fn(_) -> _));
            }
            (true, _) => Routed::Left(self.without_http2.call(request)),
            (false, _) => match &self.calls {
                Some(calls) if CallRoute::takes(&request) && calls.expects(request.headers()) => {
                    let calls = Arc::clone(calls);
                    let answering = async move { Ok(calls.serve(request.map(Body::new)).await) };
                    Routed::Right(answering.boxed())
                }
                Some(_) | None => Routed::Left(self.routes.call(request)),
            },
        };
        let answer = |answer: Response<Body>| answer.map(Either::Right);
        EitherFuture::Right(routed.map_ok(answer as fn(_) -> _))
    }
}

#[cfg(test)]
mod tests {
    use http::header::CONTENT_TYPE;
    use http_body_util::BodyExt;
    use tower::{ServiceExt, service_fn};

    use super::*;

    async fn answered(content_type: &str, version: Version) -> (StatusCode, String) {
        let grpc = service_fn(async |_| Ok::<_, Infallible>(Response::new("grpc".to_owned())));
        let port = Port::new(grpc, Router::new().fallback(async || "routes"));
        let request = Request::post("/any").version(version).header(CONTENT_TYPE, content_type);
        let answer = port.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let status = answer.status();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn grpc_is_distinguished_from_other_requests() {
        let ok = |body: &str| (StatusCode::OK, body.to_owned());
        for kind in [
            "application/grpc",
            "Application/GRPC+proto",
            "application/grpc+proto",
            "application/grpc;charset=utf-8",
        ] {
            assert_eq!(answered(kind, Version::HTTP_2).await, ok("grpc"), "{kind}");
            let (status, why) = answered(kind, Version::HTTP_11).await;
            assert!(status == StatusCode::HTTP_VERSION_NOT_SUPPORTED && why.contains("HTTP/2"), "{why}");
        }
        for kind in ["application/grpc-web+proto", "application/json", ""] {
            for version in [Version::HTTP_11, Version::HTTP_2] {
                assert_eq!(answered(kind, version).await, ok("routes"), "{kind}");
            }
        }
    }
}
