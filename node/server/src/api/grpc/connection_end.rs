//! Ends long-lived streams without loss when their connection reaches its maximum age, their token
//! is about to be rejected, or the node drains.

use std::future::{Future, pending};

use rollcall_router::Reason;
use rollcall_transport::Peer;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use crate::{
    access::SessionCredential, api::error::Refusal, calls::OpenStreams, limits::RETIRED_AFTER,
    listener::LastRequests,
};

/// Signals for the two phases of API shutdown. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct DrainSignals {
    /// Cancelled when the drain starts. Connections are sent `GOAWAY`, and long-lived streams end
    /// shortly afterwards. Other requests continue.
    pub draining: CancellationToken,
    /// Cancelled when the drain is complete. All remaining requests end.
    pub drained: CancellationToken,
    /// The streamed replies that the drain waits for.
    pub streams: OpenStreams,
    /// The HTTP/1.1 connections that the drain waits for.
    pub(crate) last_requests: LastRequests,
}

/// Why a stream is about to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionEnd {
    /// The connection has reached `max_connection_age`, or its client certificate expires soon.
    Age,
    /// The stream's JWT has reached its `exp`, and its client should have a newer one.
    Token,
    /// The node is draining.
    Drain,
}

/// Resolves once the connection of `request` is about to close and the client has had time to
/// receive its `GOAWAY`, or once its token is due for replacement.
///
/// A stream that is reopened with the same token lasts until the token is rejected.
pub(super) fn connection_end<T>(
    request: &Request<T>,
    closing: &DrainSignals,
) -> impl Future<Output = ConnectionEnd> + Send + use<T> {
    let aged = request.extensions().get::<Peer>().and_then(|peer| peer.retires_at);
    let credential = request.extensions().get::<SessionCredential>();
    let expired = credential.and_then(|credential| Instant::now().checked_add(credential.until_exp()?));
    let first = [(aged, ConnectionEnd::Age), (expired, ConnectionEnd::Token)]
        .into_iter()
        .filter_map(|(at, why)| Some((at?, why)))
        .min_by_key(|(at, _)| *at);
    let draining = closing.draining.clone();
    async move {
        let due = async {
            let Some((at, why)) = first else { return pending().await };
            sleep_until(at).await;
            why
        };
        let why = tokio::select! {
            why = due => why,
            () = draining.cancelled() => ConnectionEnd::Drain,
        };
        sleep(RETIRED_AFTER).await;
        why
    }
}

impl ConnectionEnd {
    /// Returns the error that ends the stream. Requests that have no result by then were not
    /// executed.
    pub(super) fn refusal(self) -> Refusal {
        Refusal::not_executed(Reason::ShuttingDown, self.message())
    }

    pub(super) fn message(self) -> &'static str {
        match self {
            Self::Age => {
                "this connection has reached `max_connection_age`, or its certificate expires soon; \
                 reopen the stream on a new connection"
            }
            Self::Token => "this stream's token has expired; reopen the stream with a new token",
            Self::Drain => "this node is shutting down; reopen the stream on another node",
        }
    }
}
