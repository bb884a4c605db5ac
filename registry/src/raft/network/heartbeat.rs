//! Responds to Raft heartbeats without waiting for the disk.
//!
//! openraft handles no message while it waits for the log, which happens for each vote, and for an
//! append when the log's queue is full. With slow disks, the leader would lose its quorum whenever it
//! replicates several entries, and could renew no lease.

use std::pin::pin;

use futures::{StreamExt, stream};
use openraft::{
    errors::Fatal,
    raft::{AppendEntriesRequest, AppendResult},
};

use crate::{
    health::Health,
    limits::RAFT_HEARTBEAT_DISK_WAIT,
    raft::{consensus::Consensus, log::storage::ballot, type_config::TypeConfig},
};

/// Passes a heartbeat to Raft and returns its response, or acknowledges the heartbeat earlier if
/// Raft is waiting for the disk.
pub(super) async fn respond(
    consensus: Consensus,
    health: Health,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>> {
    let leader = ballot(&request.vote);
    let matching = request.prev_log_id;
    let is_empty = request.entries.is_empty();
    let committed = consensus.committed();
    health.record_lag(request.leader_commit.is_some_and(|it| it.index > committed).then_some(committed));
    let mut responses = pin!(consensus.raft.stream_append(stream::iter([request])));
    loop {
        if let Ok(response) = tokio::time::timeout(RAFT_HEARTBEAT_DISK_WAIT, responses.next()).await {
            if matches!(response, Some(Ok(Ok(_)))) {
                health.writes().leader_established();
            }
            return response;
        }
        if is_empty && health.writes().may_acknowledge_early(leader) {
            return Some(Ok(Ok(matching)));
        }
    }
}
