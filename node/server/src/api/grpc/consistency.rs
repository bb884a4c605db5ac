//! Waits until this node's replica is as fresh as a read or a change requires.

use rollcall_proto::api::Consistency;
use rollcall_registry::{
    Registrar, Registry,
    limits::{BATCH_RETRY, BATCH_RETRY_AFTER, CHANGE_TIMEOUT},
    model::ids::LogIndex,
};
use rollcall_router::Outcome;
use tokio::time::{Instant, sleep};

use crate::{api::error::Refusal, calls::InvalidField, limits::READ_TIMEOUT};

/// Waits until the local replica satisfies `consistency` and has applied `min_index`. Returns the
/// applied index.
///
/// # Errors
/// Fails if no leader confirms a linearizable read, or if the replica does not catch up in time.
pub(super) async fn fresh(cluster: &Registry, consistency: i32, min_index: u64) -> Result<LogIndex, Refusal> {
    let consistency = Consistency::try_from(consistency)
        .map_err(|_| InvalidField::new("consistency", "is not a known consistency level"))?;
    let mut wanted = LogIndex(min_index);
    match consistency {
        Consistency::Unspecified | Consistency::Local => {}
        Consistency::Linearizable => wanted = wanted.max(cluster.read_index().await?),
    }
    if wanted > cluster.view().applied_index() {
        cluster.wait_applied(wanted, READ_TIMEOUT).await?;
    }
    Ok(cluster.view().applied_index())
}

/// Waits until the local replica has applied every change that any node has acknowledged.
///
/// Call this before validating a change against the replica: the caller may have just created the
/// device, command or token through another node. While there is no leader, this retries for up to
/// `CHANGE_TIMEOUT`, as the change itself would.
///
/// # Errors
/// Fails like [`fresh`], with the outcome `NOT_EXECUTED`.
pub(super) async fn catch_up(cluster: &Registry) -> Result<(), Refusal> {
    let until = Instant::now() + CHANGE_TIMEOUT;
    let caught_up = loop {
        match cluster.read_index().await {
            Ok(index) => break cluster.wait_applied(index, READ_TIMEOUT).await.map(drop),
            Err(error) if Instant::now() >= until => break Err(error),
            Err(_no_leader) => sleep(BATCH_RETRY).await,
        }
    };
    caught_up.map_err(|error| {
        Refusal::from(error).with("outcome", Outcome::NotExecuted.as_str()).retry_after(BATCH_RETRY_AFTER)
    })
}

/// Returns the cluster ID for responses, or an empty string if the cluster has not been
/// bootstrapped yet.
pub(super) fn cluster_id(cluster: &Registry) -> String {
    cluster.view().cluster_id().map(|id| id.to_string()).unwrap_or_default()
}
