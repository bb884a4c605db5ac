//! Tracks the streamed replies that this node reads on behalf of its callers. A drain waits for them,
//! because they cannot move to another node.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::stream_callers::StreamCallers;
use crate::limits::STREAM_CLOSE_RESERVE;

/// The node's open streams. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct OpenStreams(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Each open stream holds a clone.
    cut: Arc<CancellationToken>,
    draining: CancellationToken,
    callers: Mutex<StreamCallers>,
}

/// Counts a stream as open until it is dropped.
pub(crate) struct OpenStream(Arc<CancellationToken>);

impl OpenStreams {
    pub(crate) fn open(&self) -> OpenStream {
        OpenStream(Arc::clone(&self.0.cut))
    }

    /// Returns the callers of all streams that pass through this node, whoever reads them.
    pub(crate) fn callers(&self) -> MutexGuard<'_, StreamCallers> {
        self.0.callers.lock()
    }

    pub(crate) fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0.cut) == 1
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.0.draining.is_cancelled()
    }

    /// Resolves when a drain begins.
    pub(crate) async fn until_draining(&self) {
        self.0.draining.cancelled().await;
    }

    /// Ends all streams, including those that are opened later.
    pub(crate) fn cut(&self) {
        self.0.cut.cancel();
    }

    /// Begins a drain, and ends all streams shortly before `grace` has passed, while the node can still
    /// reach their devices.
    pub(crate) async fn cut_within(&self, grace: Duration) {
        self.0.draining.cancel();
        sleep(grace.saturating_sub(STREAM_CLOSE_RESERVE).max(grace / 2)).await;
        self.cut();
    }
}

impl OpenStream {
    /// Resolves when the stream must end.
    pub(crate) async fn until_cut(&self) {
        self.0.cancelled().await;
    }
}
