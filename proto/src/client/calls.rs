//! The client: one call at a time, sent again where that is safe.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use rollcall_session::Backoff;
use rollcall_transport::SendTracker;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Request, Status};

use super::{
    BroadcastStream, CallError, CallStream, ClientBuilder, RetryBudget, RetryDecision, judge,
    limits::{
        ANSWER_TIMEOUT, BACKOFF_MAX, BACKOFF_MIN, BROADCAST_TIMEOUT, CONNECT_MIN, STREAM_CREDITS_MAX,
        TIMEOUT_MAX, UNSENT_RETRIES,
    },
    node_stream::NodeStream,
    nodes::{Node, Nodes},
    retry::sum_up,
};
use crate::{
    api::{BroadcastRequest, InvokeRequest, InvokeResponse, Outcome},
    duration::from_proto,
};

/// The pauses between attempts, where the node names none.
const BACKOFF: Backoff = Backoff { min: BACKOFF_MIN, max: BACKOFF_MAX, jitter: Backoff::A_FIFTH };

/// Calls devices through any of several nodes. Cheap to clone; clones share connections and the retry budget.
#[derive(Debug, Clone)]
pub struct Client {
    nodes: Nodes,
    budget: Arc<RetryBudget>,
    timeout: Duration,
    attempts: u32,
    /// The largest message.
    message_bytes: usize,
}

/// What decides whether a call is sent again.
#[derive(Debug, Clone, Copy)]
struct Terms {
    idempotent: bool,
    deadline: Instant,
    attempts: u32,
}

impl Client {
    /// A client for the API addresses of some nodes, such as `http://n1:7400`. Name more than one, so that calls go on when a node
    /// is lost; not all nodes have to be named.
    pub fn builder<A: Into<String>>(nodes: impl IntoIterator<Item = A>) -> ClientBuilder {
        ClientBuilder::new(nodes.into_iter().map(Into::into).collect())
    }

    pub(super) fn new(nodes: Nodes, settings: ClientBuilder, budget: RetryBudget) -> Self {
        let ClientBuilder { timeout, attempts, message_bytes, .. } = settings;
        Self { nodes, budget: Arc::new(budget), timeout, attempts, message_bytes }
    }

    /// Calls one device. A call without `timeout` gets the client's; an idempotent one without `request_id` gets one.
    ///
    /// Sent again within the deadline and the retry budget where [`judge`] says so, each time through another node.
    ///
    /// # Errors
    /// Why there is no answer, with what is known of the execution in all attempts together.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call at the device.
    pub async fn invoke(&self, mut request: InvokeRequest) -> Result<InvokeResponse, CallError> {
        if request.idempotent && request.request_id.is_empty() {
            request.request_id = new_request_id();
        }
        let deadline = deadline(request.timeout, self.timeout);
        let terms = Terms { idempotent: request.idempotent, deadline, attempts: self.attempts };
        let attempt = |node: &Node, sending| {
            let (mut calls, left) = (node.calls.clone(), deadline.saturating_duration_since(Instant::now()));
            let request = InvokeRequest { timeout: left.try_into().ok(), ..request.clone() };
            async move { calls.invoke(within(request, left, sending)).await.map(tonic::Response::into_inner) }
        };
        self.retried(terms, attempt).await
    }

    /// Opens a stream of calls, on which this many may be in flight, 10,000 at most. They all go through one node until that
    /// stops, or ends the connection because of its age.
    ///
    /// # Errors
    /// No node could be reached.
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

    /// The time-out of calls that name none.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Calls every connected device of a group, or those that carry some labels; one without `timeout` may take ten
    /// minutes. Only what has not begun is sent again.
    ///
    /// # Errors
    /// Why it did not begin; `NO_DEVICE`: no device is connected.
    pub async fn broadcast(&self, mut request: BroadcastRequest) -> Result<BroadcastStream, CallError> {
        if request.idempotent && request.request_id.is_empty() {
            request.request_id = new_request_id();
        }
        let deadline = deadline(request.timeout, BROADCAST_TIMEOUT);
        let terms = Terms { idempotent: request.idempotent, deadline, attempts: self.attempts };
        let attempt = |node: &Node, sending| {
            let (mut calls, left) = (node.calls.clone(), deadline.saturating_duration_since(Instant::now()));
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
        let (mut former, mut uncertain) = (None, None);
        let (mut number, mut unsent, mut untried) = (1, 0, self.nodes.count());
        loop {
            let (index, node) = self.nodes.next(former);
            let sending = SendTracker::default();
            // A node that takes no data gets its share of the time, and no more.
            let left = terms.deadline.saturating_duration_since(Instant::now());
            let share = (left / untried.max(1)).max(CONNECT_MIN).min(left);
            // Pinned here: as an argument it would take its kilobytes twice. It is dropped before the pause.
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
            former = Some(index);
            let is_in_time = Instant::now() < terms.deadline;
            // No node has seen this attempt, so that another one adds no load.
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

    /// How long to wait before the next attempt; `None`: there is none.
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

/// Waits for the answer to one attempt, if it can be sent within `share`.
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
            let message = "the deadline passed before there was a connection to a node".into();
            CallError { message, unreachable: true, ..CallError::deadline(Outcome::NotExecuted) }
        }
        (None, false) => CallError::deadline(Outcome::Unknown),
    })
}

/// The message with a gRPC deadline. It is a little later than the call's own, so that the node's answer about that comes first.
fn within<T>(message: T, left: Duration, sending: SendTracker) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(sending);
    request.set_timeout(left + ANSWER_TIMEOUT);
    request
}

pub(super) fn deadline(asked: Option<prost_types::Duration>, default: Duration) -> Instant {
    Instant::now() + asked.and_then(from_proto).unwrap_or(default).min(TIMEOUT_MAX)
}

fn new_request_id() -> String {
    format!("{:016x}{:08x}", rand::random::<u64>(), rand::random::<u32>())
}
