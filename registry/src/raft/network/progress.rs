//! Distinguishes a slow transfer to a follower from a broken one.
//!
//! On a link with little bandwidth, an append or a snapshot can outlast any fixed timeout, and a retry
//! would start from the beginning. The follower therefore reports in its probe responses that data is
//! still arriving, and the leader waits for as long as it does.

use std::{future::poll_fn, pin::pin, time::Duration};

use tokio::time::{Instant, timeout};

use super::{
    channels::{Channels, Purpose},
    client::{RpcError, unreachable_because},
};
use crate::{
    health::Health,
    limits::{
        APPEND_PROGRESS, APPEND_PROGRESS_SLOW_DISK, APPEND_SLOW, DISK_HEALTHY, PROBE_INTERVAL,
        SNAPSHOT_DEADLINE, SNAPSHOT_PROGRESS,
    },
    model::ids::NodeId,
};

/// Awaits the next `message` of an append stream, and records the progress of one that arrives slowly.
///
/// tonic does not expose incomplete messages, but wakes the task for each of their HTTP/2 frames.
pub(super) async fn receive_append<T>(health: &Health, message: impl Future<Output = T>) -> T {
    let mut message = pin!(message);
    let mut was_woken = false;
    let mut first_frame = None;
    poll_fn(|context| {
        let result = message.as_mut().poll(context);
        let is_incomplete = was_woken && result.is_pending();
        if is_incomplete && first_frame.get_or_insert_with(Instant::now).elapsed() >= APPEND_SLOW {
            health.record_append_progress();
        }
        was_woken = true;
        result
    })
    .await
}

/// The receiver of an append stream or a snapshot.
pub(super) struct Follower {
    pub(super) node: NodeId,
    pub(super) purpose: Purpose,
    pub(super) health: Health,
    pub(super) channels: Channels,
}

impl Follower {
    pub(super) fn is_receiving(&self) -> bool {
        self.health.with_peers(|peers, now| peers.is_receiving(self.node, now))
    }

    /// Returns how long to wait for a response. Reopening the stream does not help a follower with
    /// a slow disk, because its next response would wait for an even later write.
    pub(super) fn append_timeout(&self) -> Duration {
        let latency = self.health.with_peers(|peers, now| Some(peers.report(self.node, now)?.disk_latency));
        if latency >= Some(DISK_HEALTHY) { APPEND_PROGRESS_SLOW_DISK } else { APPEND_PROGRESS }
    }

    /// Awaits the `response` to a snapshot for as long as the follower is receiving or installing it.
    pub(super) async fn await_snapshot<T>(&self, response: impl Future<Output = T>) -> Result<T, RpcError> {
        let mut response = pin!(response);
        let mut idle = Duration::ZERO;
        let mut limit = SNAPSHOT_PROGRESS;
        while idle < limit {
            if let Ok(response) = timeout(PROBE_INTERVAL, &mut response).await {
                return Ok(response);
            }
            idle = if self.is_receiving() { Duration::ZERO } else { idle + PROBE_INTERVAL };
            if self.health.with_peers(|peers, now| peers.sends_no_reports(self.node, now)) {
                limit = SNAPSHOT_DEADLINE;
            }
        }
        Err(self.abandon("the snapshot transfer has stalled"))
    }

    /// Returns the error for a transfer without progress. The next attempt gets a new connection,
    /// because it would otherwise queue behind the abandoned data.
    pub(super) fn abandon(&self, reason: &'static str) -> RpcError {
        if self.purpose.is_bulk() {
            self.channels.close(self.node, self.purpose);
        }
        unreachable_because(reason)
    }
}
