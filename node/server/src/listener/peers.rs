//! What the peer listener does with its connections, in addition to serving them.
//!
//! - A connection is closed once its certificate is no longer admitted.
//! - It is asked to close if a request is meant for another node. The sender then resolves that node's
//!   name again, instead of using the wrong address for as long as the connection lasts.
//! - It moves to the consensus runtime with its first Raft request, so that heartbeats and leases do not
//!   queue behind calls. Raft never shares a connection with other traffic.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use futures::FutureExt;
use http::{HeaderMap, Request};
use rollcall_transport::{Connection, Peer};
use tokio::{runtime::Handle, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{batched_writes::BatchedWrites, connection_task::StreamExecutor};
use crate::limits::PEER_RECHECK;

/// The path prefixes of the registry's services.
const CONSENSUS_SERVICES: [&str; 2] =
    ["/rollcall.peer.v1.RaftService/", "/rollcall.peer.v1.MembershipService/"];

/// The checks that apply to the connections of other nodes.
pub(crate) trait PeerCheck: Send + Sync + 'static {
    /// Returns whether a connection may stay open.
    fn admits(&self, peer: &Peer) -> bool;

    /// Returns whether a request is meant for another node.
    fn is_misdirected(&self, headers: &HeaderMap) -> bool;
}

/// The parts of a server that only the peer listener has. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) check: Arc<dyn PeerCheck>,
    pub(crate) consensus: Handle,
}

impl Peers {
    /// Inspects a request before its stream starts. Cancelling `close` ends the connection gracefully.
    pub(super) fn inspect<B>(
        &self,
        request: &Request<B>,
        executor: &StreamExecutor,
        close: &CancellationToken,
    ) {
        if self.check.is_misdirected(request.headers()) {
            close.cancel();
        }
        if CONSENSUS_SERVICES.iter().any(|service| request.uri().path().starts_with(service)) {
            executor.move_to(&self.consensus);
        }
    }

    /// Runs `serving`, which serves `io` with `executor`, for as long as `peer` is admitted.
    pub(super) async fn supervise(
        self,
        serving: impl Future<Output = ()> + Send + 'static,
        peer: Peer,
        io: BatchedWrites<Connection>,
        executor: StreamExecutor,
    ) {
        let mut serving = Box::pin(follow_executor(serving, io, executor));
        while timeout(PEER_RECHECK, &mut serving).await.is_err() && self.check.admits(&peer) {}
    }
}

/// Runs `serving`, and moves it and its socket along if `executor` moves to another runtime.
async fn follow_executor(
    serving: impl Future<Output = ()> + Send + 'static,
    io: BatchedWrites<Connection>,
    executor: StreamExecutor,
) {
    let mut serving = serving.boxed();
    let poll = |cx: &mut Context<'_>| match (serving.poll_unpin(cx), executor.runtime()) {
        (Poll::Ready(()), _) => Poll::Ready(None),
        (Poll::Pending, Some(runtime)) => Poll::Ready(Some(runtime.clone())),
        (Poll::Pending, None) => Poll::Pending,
    };
    let Some(runtime) = poll_fn(poll).await else { return };
    // Dropping the set aborts the task.
    let mut moved = JoinSet::new();
    let serving = async move {
        if let Err(error) = io.with(Connection::move_to_current_runtime) {
            tracing::warn!(%error, "failed to move a peer's socket to the consensus runtime");
        }
        drop(io);
        // The previous registration took the connection's waker with it.
        executor.wake_connection();
        serving.await;
    };
    moved.spawn_on(serving, &runtime);
    moved.join_next().await;
}
