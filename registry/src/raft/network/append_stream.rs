//! A pipelined stream of appends to one peer, whose responses arrive in request order.
//!
//! This module works around a problem in openraft (0.10.0-alpha.37,
//! `InflightAppendQueue::drain_acked`), which attributes an acknowledged log id to the *newest*
//! request that ends at that id. After a pause or partition, an old response could therefore
//! confirm a request that was sent much later. That would advance the leader's quorum
//! acknowledgement time, on which leases and linearizable reads depend.
//!
//! A response is therefore withheld from openraft if it could be attributed to a newer request. No
//! information is lost, because the response to that newer request follows and acknowledges the
//! same log id.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{Stream, StreamExt, stream};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::Mutex;
use rollcall_proto::peer;

use super::{
    client::{RpcError, failed, malformed, unreachable_because},
    progress::Follower,
    wire,
};
use crate::{
    limits::APPEND_PROGRESS,
    metrics::RAFT_HEARTBEATS_FAILED,
    raft::{
        log::purge_floor::PurgeFloor,
        type_config::{LogId, TypeConfig},
    },
};

type Request = AppendEntriesRequest<TypeConfig>;
/// A response in the form that openraft expects.
pub(super) type Appended = Result<StreamAppendResult<TypeConfig>, RpcError>;

/// Tracks the requests of a stream that await a response. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct UnansweredAppends(Arc<Mutex<Unanswered>>);

#[derive(Debug, Default)]
struct Unanswered {
    /// The log id at which each request ends, oldest first. The length is bounded by the follower's
    /// flow control window.
    ends: VecDeque<Option<LogId>>,
    /// Set while openraft processes a response. No request is sent meanwhile, because the response
    /// could be attributed to it.
    is_reading: bool,
    waiting_sender: Option<Waker>,
}

/// Returns the last log id that the follower has after accepting all of `request`.
fn end_of(request: &Request) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

impl Unanswered {
    /// Records that the peer responded to the oldest request and has the log up to `matching`.
    /// Returns whether the response can be passed to openraft.
    fn acknowledged(&mut self, matching: &Option<LogId>) -> bool {
        self.ends.pop_front();
        self.ends.front().is_none_or(|next_end| next_end > matching)
    }
}

impl UnansweredAppends {
    /// Wraps openraft's request stream, tracking and encoding each request.
    pub(super) fn requests<S>(
        &self,
        first: Request,
        mut others: S,
    ) -> impl Stream<Item = peer::AppendRequest> + Send + use<S>
    where
        S: Stream<Item = Request> + Send + Unpin + 'static,
    {
        self.0.lock().ends.push_back(end_of(&first));
        let unanswered = self.clone();
        let others = stream::poll_fn(move |context| unanswered.poll_next(&mut others, context));
        stream::iter([first]).chain(others).map(|request| wire::append_request_to_proto(&request))
    }

    /// Polls openraft for the next request. openraft considers the request sent from that moment,
    /// so the lock is held until it has been recorded here too.
    fn poll_next(
        &self,
        requests: &mut (impl Stream<Item = Request> + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<Option<Request>> {
        let mut unanswered = self.0.lock();
        if unanswered.is_reading {
            unanswered.waiting_sender = Some(context.waker().clone());
            return Poll::Pending;
        }
        let next = Pin::new(requests).poll_next(context);
        if let Poll::Ready(Some(request)) = &next {
            unanswered.ends.push_back(end_of(request));
        }
        next
    }

    fn count(&self) -> usize {
        self.0.lock().ends.len()
    }

    /// Handles the response to the oldest request, and returns whether to pass it to openraft. If
    /// so, sending is paused until [`Self::was_read`] is called or the stream ends.
    fn begin_reading(&self, response: &Appended) -> bool {
        let mut unanswered = self.0.lock();
        unanswered.is_reading = match response {
            Ok(Ok(matching)) => unanswered.acknowledged(matching),
            Ok(Err(_)) | Err(_) => true,
        };
        unanswered.is_reading
    }

    /// Resumes sending after openraft has processed the last response.
    fn was_read(&self) {
        let waiting_sender = {
            let mut unanswered = self.0.lock();
            unanswered.is_reading = false;
            unanswered.waiting_sender.take()
        };
        if let Some(waker) = waiting_sender {
            waker.wake();
        }
    }
}

/// A guard for a heartbeat in flight. If openraft stops waiting and drops it without a response,
/// the heartbeat is counted as failed.
#[derive(Default)]
pub(super) struct Heartbeat {
    is_answered: bool,
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        if !self.is_answered {
            metrics::counter!(RAFT_HEARTBEATS_FAILED).increment(1);
        }
    }
}

struct Responses {
    follower: Follower,
    stream: tonic::Streaming<peer::AppendResponse>,
    unanswered: UnansweredAppends,
    floor: PurgeFloor,
    received: u64,
    heartbeat: Option<Heartbeat>,
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.unanswered.was_read();
    }
}

/// The state of the response stream between two items.
enum StreamState {
    Open(Box<Responses>),
    /// The peer is too far behind, and will be sent a snapshot instead.
    Lagging(Box<Responses>),
    Ended,
}

impl Responses {
    /// Returns whether the peer still needs entries that are marked for purging.
    ///
    /// The first response is ignored, because it may belong to a probe for the point where the logs
    /// diverge. From the second response on, the peer is being sent all subsequent entries.
    fn lags(&self, appended: &Appended) -> bool {
        let matching = match appended {
            Ok(Ok(matching)) => matching.as_ref().map_or(0, |matching| matching.index),
            Ok(Err(_)) | Err(_) => return false,
        };
        self.received > 1 && self.floor.is_above(matching)
    }

    /// Receives the next response. Fails if a request makes no progress.
    async fn receive(&mut self) -> Result<Option<peer::AppendResponse>, RpcError> {
        let mut waited = Duration::ZERO;
        loop {
            // Count the unanswered requests before waiting. A request that is sent during the wait
            // must not be failed by this timeout, because it has not been pending for the full
            // duration.
            let unanswered = self.unanswered.count();
            match tokio::time::timeout(APPEND_PROGRESS, self.stream.message()).await {
                Ok(next) => return next.map_err(|status| failed(&status)),
                Err(_) if unanswered > 0 && !self.follower.is_receiving() => {
                    waited += APPEND_PROGRESS;
                    if waited >= self.follower.append_timeout() {
                        return Err(self.follower.abandon("timed out waiting for an append response"));
                    }
                }
                Err(_) => {}
            }
        }
    }
}

/// Returns the filtered response stream for openraft. It ends with an error if a request times out.
pub(super) fn responses_for_raft(
    stream: tonic::Streaming<peer::AppendResponse>,
    unanswered: UnansweredAppends,
    floor: PurgeFloor,
    heartbeat: Option<Heartbeat>,
    follower: Follower,
) -> impl Stream<Item = Appended> + Send {
    let responses = Responses { follower, stream, unanswered, floor, received: 0, heartbeat };
    stream::unfold(StreamState::Open(Box::new(responses)), next_response)
}

async fn next_response(state: StreamState) -> Option<(Appended, StreamState)> {
    let mut responses = match state {
        StreamState::Open(responses) => responses,
        StreamState::Lagging(responses) => {
            drop(responses);
            let reason = "the peer is behind the retained log and needs a snapshot";
            return Some((Err(unreachable_because(reason)), StreamState::Ended));
        }
        StreamState::Ended => return None,
    };
    responses.unanswered.was_read();
    loop {
        let response = match responses.receive().await {
            Ok(response) => response?,
            Err(error) => return Some((Err(error), StreamState::Ended)),
        };
        responses.received += 1;
        if let Some(heartbeat) = &mut responses.heartbeat {
            heartbeat.is_answered = true;
        }
        let response = wire::append_result_from_proto(response).map_err(malformed);
        if !responses.unanswered.begin_reading(&response) {
            continue;
        }
        let state = match &response {
            lagging if responses.lags(lagging) => StreamState::Lagging(responses),
            Ok(Ok(_)) => StreamState::Open(responses),
            Ok(Err(_)) | Err(_) => StreamState::Ended,
        };
        return Some((response, state));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::raft::type_config::{Entry, Vote};

    fn at(index: u64) -> LogId {
        wire::log_id_from_proto(rollcall_proto::storage::LogId { term: 1, leader: 1, index })
    }

    /// Builds an append of the entries after `prev` up to and including `last`.
    fn append(prev: u64, last: u64) -> Request {
        let entries = (prev + 1..=last).map(|index| Entry::new_blank(at(index))).collect();
        AppendEntriesRequest {
            vote: Vote::new(1, 1),
            prev_log_id: Some(at(prev)),
            leader_commit: None,
            entries,
        }
    }

    /// Sends `requests`, and returns for each response whether it is passed to openraft.
    fn seen(requests: &[Request], matching: &[u64]) -> Vec<bool> {
        let ends = requests.iter().map(end_of).collect();
        let mut unanswered = Unanswered { ends, ..Unanswered::default() };
        matching.iter().map(|index| unanswered.acknowledged(&Some(at(*index)))).collect()
    }

    #[test]
    fn responses_matching_later_request_are_hidden_from_openraft() {
        assert_eq!(seen(&[append(0, 5)], &[5]), [true]);
        assert_eq!(seen(&[append(0, 5), append(5, 6)], &[5, 6]), [true, true]);
        // An append that only carries the commit index ends at the same log id as its predecessor.
        assert_eq!(seen(&[append(0, 5), append(5, 5), append(5, 5)], &[5, 5, 5]), [false, false, true]);
        assert_eq!(seen(&[append(0, 5), append(5, 5), append(5, 6)], &[5, 5, 6]), [false, true, true]);
        // The first request is only partially acknowledged.
        assert_eq!(seen(&[append(0, 5), append(5, 5)], &[3, 5]), [true, true]);
    }

    #[test]
    fn requests_pause_while_openraft_reads_response() {
        let unanswered = UnansweredAppends::default();
        let others = stream::iter([append(5, 5), append(5, 6)]);
        let mut requests = Box::pin(unanswered.requests(append(0, 5), others));
        assert!(requests.next().now_or_never().is_some());
        assert!(unanswered.begin_reading(&Ok(Ok(Some(at(5))))));
        assert!(requests.next().now_or_never().is_none());
        unanswered.was_read();
        assert!(requests.next().now_or_never().is_some());
        assert_eq!(unanswered.count(), 1);
    }
}
