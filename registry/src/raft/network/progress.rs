//! Distinguishes a slow transfer to a follower from a broken one.
//!
//! On a link with little bandwidth, an append or a snapshot can outlast any fixed timeout, and a retry
//! would start from the beginning. The follower therefore reports in its probe responses that data is
//! still arriving, and the leader waits for as long as it does.

use std::{future::poll_fn, pin::pin, time::Duration};

use http::Request;
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout};
use tonic::body::Body;

use super::{
    channels::{Channels, Purpose},
    client::{RpcError, unreachable_because},
};
use crate::{
    clock::BootInstant,
    health::{Health, peers::Peers},
    limits::{
        APPEND_PROGRESS, APPEND_PROGRESS_SLOW_DISK, APPEND_SLOW, DISK_HEALTHY, PROBE_INTERVAL,
        SNAPSHOT_PROGRESS, TRANSFER_FRAME_BYTES,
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

/// Records the body of a Raft request as a transfer while it arrives, because it delays probes on a slow
/// link.
pub(super) fn measure(request: Request<Body>, health: Health) -> Request<Body> {
    request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let bytes = frame.data_ref().map_or(0, |data| data.len());
            if bytes >= TRANSFER_FRAME_BYTES {
                health.with_peers(|peers, now| peers.record_transfer(bytes as u64, now));
            }
            frame
        }))
    })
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
        let mut wait = SnapshotWait::default();
        loop {
            if let Ok(response) = timeout(PROBE_INTERVAL, &mut response).await {
                return Ok(response);
            }
            if !self.health.with_peers(|peers, now| wait.tick(peers, self.node, now)) {
                return Err(self.abandon("the snapshot transfer has stalled"));
            }
        }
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

/// The leader's wait for the response to a snapshot.
#[derive(Default)]
struct SnapshotWait {
    idle: Duration,
}

impl SnapshotWait {
    /// Advances by [`PROBE_INTERVAL`], and returns whether to keep waiting for `follower`.
    fn tick(&mut self, peers: &Peers, follower: NodeId, now: BootInstant) -> bool {
        let is_active = peers.is_receiving(follower, now);
        self.idle = if is_active { Duration::ZERO } else { self.idle + PROBE_INTERVAL };
        self.idle < SNAPSHOT_PROGRESS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{path::ProbeTime, peers::Report};

    /// Returns after how many seconds a snapshot is abandoned, if its receiver responds to probes with
    /// `report` for `seconds` and then vanishes.
    fn abandoned_after(report: Report, seconds: u64) -> u64 {
        let (mut peers, mut wait) = (Peers::default(), SnapshotWait::default());
        peers.set_members(NodeId(1), &[NodeId(2)], [NodeId(1)].into());
        let mut total = Duration::ZERO;
        loop {
            let now = BootInstant::default() + total;
            if total.as_secs() < seconds {
                peers.responded(NodeId(2), report.clone(), ProbeTime::default(), now);
            }
            total += PROBE_INTERVAL;
            if !wait.tick(&peers, NodeId(2), now) {
                return total.as_secs();
            }
        }
    }

    #[test]
    fn snapshot_is_abandoned_once_the_follower_reports_no_progress() {
        assert_eq!(abandoned_after(Report::default(), 400), 10);
        assert_eq!(abandoned_after(Report { is_receiving: true, ..Report::default() }, 400), 411);
    }
}
