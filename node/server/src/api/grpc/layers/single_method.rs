//! Exposes a single method of a service, for listeners that must not offer the others.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    task::{Context, Poll},
};

use futures::future::Either;
use http::{Request, Response};
use tonic::{Status, body::Body, server::NamedService};
use tower::Service;

/// Wraps a service so that all methods but one return `UNIMPLEMENTED`.
#[derive(Debug, Clone)]
pub struct SingleMethod<S> {
    service: S,
    path: &'static str,
}

impl<S> SingleMethod<S> {
    /// Exposes only the method at `path`.
    pub fn new(service: S, path: &'static str) -> Self {
        Self { service, path }
    }
}

impl<S: NamedService> NamedService for SingleMethod<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for SingleMethod<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.uri().path() == self.path {
            Either::Left(self.service.call(request))
        } else {
            Either::Right(ready(Ok(Status::unimplemented(
                "this method is not available on this port: use the API port",
            )
            .into_http())))
        }
    }
}
