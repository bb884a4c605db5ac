//! The client and its retry loop.
//!
//! Each attempt goes to the next node in turn. A failed attempt is retried in one of three ways:
//!
//! - If the connection closed before the node read the request, the call is resent immediately, up
//!   to `UNSENT_RETRIES` times.
//! - If the node was unreachable, the call moves immediately to a node that it has not tried yet.
//! - Otherwise [`judge`] decides whether to retry. These retries use backoff and count against the
//!   attempt limit and the retry budget.
//!
//! All attempts share the call's deadline.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use rollcall_session::Backoff;
use rollcall_transport::AuthorizedChannel;
use rollcall_transport::SendTracker;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{
    Request, Status,
    body::Body,
    codegen::{Service, http},
};

use super::{
    BroadcastStream, CallError, CallStream, ClientBuilder, RetryBudget, RetryDecision,
    call_frames::EncodedCall,
    catch_up::CatchUp,
    compression, judge,
    limits::{
        ANSWER_TIMEOUT, BACKOFF_MAX, BACKOFF_MIN, BROADCAST_TIMEOUT, CONNECT_MIN, CONNECT_TIMEOUT,
        STREAM_CREDITS_MAX, TIMEOUT_MAX, UNSENT_RETRIES,
    },
    node_stream::NodeStream,
    nodes::{Node, NodeIndex, Nodes},
    retry::sum_up,
    unary,
};
use crate::{
    api::{BroadcastRequest, InvokeRequest, InvokeResponse, Outcome},
    duration::from_proto,
};

/// The backoff between attempts, used if the node specifies no delay.
const BACKOFF: Backoff = Backoff { min: BACKOFF_MIN, max: BACKOFF_MAX, jitter: Backoff::A_FIFTH };

/// A client that calls devices through any of several nodes.
///
/// Cloning is cheap. Clones share their connections and their retry budget.
#[derive(Debug, Clone)]
pub struct Client {
    nodes: Nodes,
    budget: Arc<RetryBudget>,
    pub(super) catch_up: Arc<CatchUp>,
    timeout: Duration,
    attempts: u32,
    /// The maximum message size.
    pub(super) message_bytes: usize,
    /// Whether replies are requested in compressed form, and decompressed.
    pub(super) compression: bool,
}

/// The parameters that limit the retries of a call.
#[derive(Debug, Clone, Copy)]
struct Terms {
    idempotent: bool,
    deadline: Instant,
    attempts: u32,
}

impl Client {
    /// Returns a builder for a client that uses the given API addresses, such as `http://n1:7400`.
    ///
    /// List more than one node so that calls can fail over. The list does not need to be complete.
    pub fn builder<A: Into<String>>(nodes: impl IntoIterator<Item = A>) -> ClientBuilder {
        ClientBuilder::new(nodes.into_iter().map(Into::into).collect())
    }

    pub(super) fn new(nodes: Nodes, settings: ClientBuilder, budget: RetryBudget) -> Self {
        let ClientBuilder { timeout, attempts, message_bytes, compression, .. } = settings;
        Self {
            nodes,
            budget: Arc::new(budget),
            catch_up: Arc::new(CatchUp::new()),
            timeout,
            attempts,
            message_bytes,
            compression,
        }
    }

    /// Makes the client prefer the first node of its list, and use the others only for failover.
    #[must_use]
    pub fn in_order(self) -> Self {
        Self { nodes: self.nodes.in_order(), ..self }
    }

    /// Sends an HTTP call, and returns whatever a node responds. `request` builds each attempt from the
    /// time that is left. Its body must not be known to be empty, because the client detects a sent request
    /// by the first read of the body.
    ///
    /// # Errors
    ///
    /// Fails if no node has responded.
    #[doc(hidden)]
    pub async fn send_http(
        &self,
        deadline: Instant,
        request: impl Fn(Duration) -> http::Request<Body>,
    ) -> Result<http::Response<Body>, CallError> {
        let attempt = |node: &Node, sending| {
            let mut channel = node.channel.clone();
            let mut request = request(deadline.saturating_duration_since(Instant::now()));
            request.extensions_mut().insert::<SendTracker>(sending);
            let response = async move {
                poll_fn(|cx| channel.poll_ready(cx)).await?;
                channel.call(request).await
            };
            async { response.await.map_err(|error| Status::from_error(error.into())) }
        };
        self.retried(Terms { idempotent: false, deadline, attempts: self.attempts }, attempt).await
    }

    /// Calls one device and returns its reply.
    ///
    /// A request without a `timeout` uses the client's timeout, and an idempotent request without a
    /// `request_id` gets a random one. If [`judge`] permits it, a failed attempt is retried through
    /// another node, within the deadline and the retry budget.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] whose outcome covers all attempts: it is `NotExecuted` only if no
    /// attempt can have been executed.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call on the device.
    pub async fn invoke(&self, mut request: InvokeRequest) -> Result<InvokeResponse, CallError> {
        if request.idempotent && request.request_id.is_empty() {
            request.request_id = new_request_id();
        }
        request.accept_gzip |= self.compression;
        let began = Instant::now();
        let deadline = deadline(began, request.timeout, self.timeout);
        let terms = Terms { idempotent: request.idempotent, deadline, attempts: self.attempts };
        let attempt = |node: &Node, sending| {
            let left = attempt_timeout(began, deadline, Instant::now());
            self.attempt(&node.channel, &request, left, sending)
        };
        let reply = self.retried(terms, attempt).await?;
        if self.compression && compression::is_compressed(&reply) {
            return Box::pin(compression::decompress(reply, self.message_bytes)).await;
        }
        Ok(reply)
    }

    fn attempt(
        &self,
        channel: &AuthorizedChannel,
        request: &InvokeRequest,
        timeout: Duration,
        sending: SendTracker,
    ) -> impl Future<Output = Result<InvokeResponse, Status>> + use<> {
        let request = within(EncodedCall::of(request, timeout), timeout, sending);
        unary::invoke(channel.clone(), self.message_bytes, request)
    }

    /// Returns the next node in turn, avoiding `previous` and unreachable nodes.
    pub(super) fn next_node(&self, previous: Option<NodeIndex>) -> NodeIndex {
        self.nodes.next(previous).0
    }

    /// Makes one attempt of a call through the node `index`, outside the retry budget.
    pub(super) async fn invoke_once(
        &self,
        index: NodeIndex,
        request: InvokeRequest,
        timeout: Duration,
    ) -> Result<InvokeResponse, CallError> {
        self.catch_up.after_pause().await;
        let sending = SendTracker::default();
        let channel = self.nodes.get(index).stream_channel();
        let attempt = pin!(self.attempt(&channel, &request, timeout, sending.clone()));
        let result = answer(Instant::now() + timeout, CONNECT_TIMEOUT.min(timeout), &sending, attempt).await;
        match &result {
            Err(error) if error.unreachable => self.nodes.unreachable(index),
            _ => self.nodes.reached(index),
        }
        result
    }

    /// Opens a stream with up to `credits` concurrent calls, clamped to between 1 and 10,000.
    ///
    /// All calls go through one node until that node stops or the connection reaches its maximum
    /// age. The stream then reconnects.
    ///
    /// # Errors
    ///
    /// Fails if no node is reachable or the node refuses the stream.
    pub async fn stream(&self, credits: usize) -> Result<CallStream, CallError> {
        CallStream::open(self.clone(), credits.clamp(1, STREAM_CREDITS_MAX)).await
    }

    /// Opens an `InvokeStream` on one node.
    pub(super) async fn node_stream(&self) -> Result<NodeStream, CallError> {
        let deadline = Instant::now() + self.timeout;
        let terms = Terms { idempotent: true, deadline, attempts: self.attempts };
        let attempt =
            |node: &Node, opening| NodeStream::open(node.channel.clone(), self.message_bytes, opening);
        self.retried(terms, attempt).await
    }

    /// Returns the timeout for calls that specify none.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Calls every connected device that matches the request's group and labels.
    ///
    /// The timeout defaults to ten minutes. A broadcast is retried only until its start message has
    /// arrived.
    ///
    /// # Errors
    ///
    /// Fails if the broadcast could not start. The reason is `NO_DEVICE` if no matching device is
    /// connected.
    pub async fn broadcast(&self, mut request: BroadcastRequest) -> Result<BroadcastStream, CallError> {
        if request.idempotent && request.request_id.is_empty() {
            request.request_id = new_request_id();
        }
        let began = Instant::now();
        let deadline = deadline(began, request.timeout, BROADCAST_TIMEOUT);
        let terms = Terms { idempotent: request.idempotent, deadline, attempts: self.attempts };
        let attempt = |node: &Node, sending| {
            let (mut calls, left) = (node.calls.clone(), attempt_timeout(began, deadline, Instant::now()));
            let request = BroadcastRequest { timeout: left.try_into().ok(), ..request.clone() };
            async move {
                let answers = calls.broadcast(within(request, left, sending)).await?.into_inner();
                BroadcastStream::begin(answers, deadline + ANSWER_TIMEOUT).await
            }
        };
        self.retried(terms, attempt).await
    }

    async fn retried<T, F: Future<Output = Result<T, Status>>>(
        &self,
        terms: Terms,
        attempt: impl Fn(&Node, SendTracker) -> F,
    ) -> Result<T, CallError> {
        self.catch_up.after_pause().await;
        let (mut previous, mut uncertain) = (None, None);
        let (mut number, mut unsent, mut untried) = (1, 0, self.nodes.count());
        loop {
            let (index, node) = self.nodes.next(previous);
            let sending = SendTracker::default();
            // Split the remaining time among the untried nodes, so that an unresponsive node cannot
            // use all of it.
            let left = terms.deadline.saturating_duration_since(Instant::now());
            let share = (left / untried.max(1)).max(CONNECT_MIN).min(left);
            // Pin the future here, because passing it by value would store its several kilobytes
            // twice. It is dropped before the backoff.
            let answered =
                answer(terms.deadline, share, &sending, pin!(attempt(node, sending.clone()))).await;
            let error = match answered {
                Ok(answer) => {
                    self.nodes.reached(index);
                    self.budget.succeeded();
                    return Ok(answer);
                }
                Err(error) => error,
            };
            if error.unreachable {
                self.nodes.unreachable(index);
            } else {
                self.nodes.reached(index);
            }
            previous = Some(index);
            let is_in_time = Instant::now() < terms.deadline;
            // No node received this attempt, so resending it adds no load.
            if error.unsent && unsent < UNSENT_RETRIES && is_in_time {
                unsent += 1;
                continue;
            }
            untried = untried.saturating_sub(1);
            if error.unreachable && untried > 0 && is_in_time {
                continue;
            }
            let Some(pause) = self.pause(&error, terms, number) else {
                return Err(sum_up(error, uncertain));
            };
            if error.outcome != Outcome::NotExecuted {
                uncertain = Some(error);
            }
            tokio::time::sleep(pause).await;
            number += 1;
        }
    }

    /// Updates the retry budget and returns the delay before the next attempt, or `None` if the
    /// call must not be retried.
    fn pause(&self, error: &CallError, terms: Terms, attempts: u32) -> Option<Duration> {
        let RetryDecision::Again(named) = judge(error, terms.idempotent) else {
            if !error.refuses_retry {
                self.budget.succeeded();
            }
            return None;
        };
        let within_budget = self.budget.failed();
        let pause = named.unwrap_or_else(|| BACKOFF.pause(attempts.saturating_sub(1), rand::random()));
        let in_time = Instant::now() + pause < terms.deadline;
        (within_budget && attempts < terms.attempts && in_time).then_some(pause)
    }
}

/// Waits for the result of one attempt. Abandons the attempt if sending has not begun within
/// `share`.
async fn answer<T>(
    deadline: Instant,
    share: Duration,
    sending: &SendTracker,
    mut attempt: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> Result<T, CallError> {
    let answered = match timeout(share, &mut attempt).await {
        Err(_elapsed) if !sending.give_up() => timeout_at(deadline + ANSWER_TIMEOUT, attempt).await,
        answered => answered,
    };
    let status = match answered {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(status)) => Some(status),
        Err(_elapsed) => None,
    };
    Err(match (status, sending.give_up()) {
        (Some(status), true) => CallError::of_unsent(status),
        (Some(status), false) => status.into(),
        (None, true) if Instant::now() < deadline => CallError::unreachable(share),
        (None, true) => {
            let message = "the deadline passed before a connection to a node was established".into();
            CallError { message, unreachable: true, ..CallError::deadline(Outcome::NotExecuted) }
        }
        (None, false) => CallError::deadline(Outcome::Unknown),
    })
}

/// Wraps `message` in a request whose gRPC deadline is slightly later than the call's own, so that
/// the node's more detailed timeout error arrives first.
fn within<T>(message: T, left: Duration, sending: SendTracker) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(sending);
    // In whole seconds, the header repeats from call to call, so HTTP/2 sends only its table index.
    let seconds = (left + ANSWER_TIMEOUT).as_secs() + 1;
    if let Ok(value) = format!("{seconds}S").try_into() {
        request.metadata_mut().insert("grpc-timeout", value);
    }
    request
}

pub(super) fn deadline(now: Instant, requested: Option<prost_types::Duration>, default: Duration) -> Instant {
    now + requested.and_then(from_proto).unwrap_or(default).min(TIMEOUT_MAX)
}

/// Returns the timeout to send with an attempt. A node rejects a timeout of zero as invalid, so a call
/// that has expired in a stalled process gets the shortest valid one, and fails with `DEADLINE`.
fn attempt_timeout(began: Instant, deadline: Instant, now: Instant) -> Duration {
    deadline.saturating_duration_since(now).max(Duration::from_nanos(1)).min(deadline - began)
}

fn new_request_id() -> String {
    format!("{:016x}{:08x}", rand::random::<u64>(), rand::random::<u32>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_timeout_is_zero_only_if_the_caller_asked_for_it() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(attempt_timeout(began, at(5), at(2)), Duration::from_secs(3));
        assert_eq!(attempt_timeout(began, at(5), at(6)), Duration::from_nanos(1));
        assert_eq!(attempt_timeout(began, began, at(1)), Duration::ZERO);
    }
}
