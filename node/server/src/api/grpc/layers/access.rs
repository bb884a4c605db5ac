//! Access control middleware. It passes each request through [`Admission`], audits administrative
//! requests, and ends a streaming response when its credential becomes invalid.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::Either;
use http::{Request, Response};
use http_body_util::BodyExt;
use rollcall_transport::{IdentityLimiter, Peer};
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service};

use super::stream_guard::StreamGuard;
use crate::access::{
    AccessControl, AccessDenied, Admission, Admitted, Decision, DeniedCalls, RequestRateLimiter,
    audit::{AdminAction, Outcome},
};

/// Marks a response whose service ends it when the credential ends, with a more precise error.
#[derive(Debug, Clone, Copy)]
pub(in crate::api::grpc) struct WatchesCredential;

/// A layer that authenticates and authorizes requests.
#[derive(Debug, Clone)]
pub struct AccessLayer {
    admission: Admission,
}

impl AccessLayer {
    /// Creates a layer that enforces the rules in `control`. `owners` limits the connections of
    /// each identity, and `limiter` its rate of requests other than calls.
    pub fn new(control: AccessControl, owners: IdentityLimiter, limiter: RequestRateLimiter) -> Self {
        Self { admission: Admission::new(control, owners, limiter) }
    }

    /// Reports every denied call to `denied_calls`.
    #[must_use]
    pub fn reporting_to(self, denied_calls: Arc<dyn DeniedCalls>) -> Self {
        Self { admission: self.admission.reporting_to(denied_calls) }
    }

    /// Returns the admission control, for use by handlers outside gRPC.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }
}

impl<S> Layer<S> for AccessLayer {
    type Service = AccessService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        AccessService { inner, admission: self.admission.clone() }
    }
}

/// The service produced by [`AccessLayer`].
#[derive(Debug, Clone)]
pub struct AccessService<S> {
    inner: S,
    admission: Admission,
}

type ResponseFuture<E> = Pin<Box<dyn Future<Output = Result<Response<Body>, E>> + Send>>;

impl<S, B> Service<Request<B>> for AccessService<S>
where
    S: Service<Request<B>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, ResponseFuture<S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        match self.admission.decide(&request) {
            Decision::Admitted(admitted) => serve(&mut self.inner, request, admitted),
            Decision::Denied(denied) => Either::Right(Box::pin(async move { Ok(denied_response(denied)) })),
            Decision::Anonymous(permit) => {
                let response = self.inner.call(request);
                Either::Right(Box::pin(async move {
                    Ok(response.await?.map(|body| {
                        Body::new(body.map_frame(move |frame| {
                            let _until_it_ends = &permit;
                            frame
                        }))
                    }))
                }))
            }
            Decision::Pending(decided) => {
                let inner = self.inner.clone();
                // Call the instance that `poll_ready` was called on, and leave the clone in its
                // place.
                let mut inner = std::mem::replace(&mut self.inner, inner);
                Either::Right(Box::pin(async move {
                    match decided.await {
                        Ok(admitted) => serve(&mut inner, request, admitted).await,
                        Err(denied) => Ok(denied_response(denied)),
                    }
                }))
            }
        }
    }
}

fn denied_response(denied: AccessDenied) -> Response<Body> {
    Status::from(denied).into_http()
}

/// Passes an admitted request to `inner`.
fn serve<S, B>(
    inner: &mut S,
    mut request: Request<B>,
    admitted: Admitted,
) -> Either<S::Future, ResponseFuture<S::Error>>
where
    S: Service<Request<B>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    let Admitted { identity, credential, is_audited, is_device } = admitted;
    let act = is_audited.then(|| {
        let from = request.extensions().get::<Peer>().and_then(|peer| peer.address);
        let what = request.uri().path().to_owned();
        AdminAction::begin(Arc::clone(&identity), from, &what, request.extensions_mut())
    });
    request.extensions_mut().insert(identity);
    if let Some(credential) = &credential {
        request.extensions_mut().insert(credential.clone());
    }
    let response = inner.call(request);
    // The device service tracks credentials itself, because it warns a device before closing its
    // stream.
    let credential = credential.filter(|_| !is_device);
    if credential.is_none() && act.is_none() {
        return Either::Left(response);
    }
    Either::Right(Box::pin(async move {
        let response = response.await?;
        if let Some(act) = act {
            act.end(outcome(&response));
        }
        Ok(match credential.filter(|_| response.extensions().get::<WatchesCredential>().is_none()) {
            Some(credential) => response.map(|body| Body::new(StreamGuard::new(body, credential))),
            None => response,
        })
    }))
}

fn outcome(response: &Response<Body>) -> Outcome {
    match Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code()) {
        Code::PermissionDenied => Outcome::Refused,
        code => Outcome::Answered(format!("{code:?}")),
    }
}
