//! A pipelined stream of appends to one peer, whose responses arrive in request order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{Stream, StreamExt, stream};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use rollcall_proto::peer;

use super::{
    client::{RpcError, failed, malformed, unreachable_because},
    progress::Follower,
    wire,
};
use crate::{
    limits::APPEND_PROGRESS,
    raft::{log::purge_floor::PurgeFloor, type_config::TypeConfig},
};

/// A response in the form that openraft expects.
pub(super) type Appended = Result<AppendResult<TypeConfig>, RpcError>;

/// Counts the requests of a stream. Cheap to clone.
///
/// The end of the requests counts too, so that the wait for the end of the responses has a timeout.
/// openraft reads a stream that it has closed to the end, which an unreachable peer never sends.
#[derive(Debug, Clone, Default)]
pub(super) struct SentAppends(Arc<AtomicUsize>);

impl SentAppends {
    /// Wraps openraft's request stream, counting and encoding each request.
    pub(super) fn requests<S>(
        &self,
        mut requests: S,
    ) -> impl Stream<Item = peer::AppendRequest> + Send + use<S>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let sent = Arc::clone(&self.0);
        stream::poll_fn(move |context| {
            requests.poll_next_unpin(context).map(|request| {
                sent.fetch_add(1, Ordering::Relaxed);
                request.as_ref().map(wire::append_request_to_proto)
            })
        })
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

struct Responses {
    follower: Follower,
    stream: tonic::Streaming<peer::AppendResponse>,
    sent: SentAppends,
    floor: PurgeFloor,
    received: usize,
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
            let unanswered = self.sent.count().saturating_sub(self.received);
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

/// Returns the response stream for openraft. It ends with an error if a request times out.
pub(super) fn responses_for_raft(
    stream: tonic::Streaming<peer::AppendResponse>,
    sent: SentAppends,
    floor: PurgeFloor,
    follower: Follower,
) -> impl Stream<Item = Appended> + Send {
    let responses = Responses { follower, stream, sent, floor, received: 0 };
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
    let response = match responses.receive().await {
        Ok(response) => response?,
        Err(error) => return Some((Err(error), StreamState::Ended)),
    };
    responses.received += 1;
    let response = wire::append_result_from_proto(response).map_err(malformed);
    let state = match &response {
        lagging if responses.lags(lagging) => StreamState::Lagging(responses),
        Ok(Ok(_)) => StreamState::Open(responses),
        Ok(Err(_)) | Err(_) => StreamState::Ended,
    };
    Some((response, state))
}
