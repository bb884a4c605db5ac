//! `DrainNode`: drains this node and streams the progress until it stops.
//!
//! Unless the request sets `now`, the drain waits until the other voters can keep quorum without
//! this node.

use rollcall_proto::api::{DrainNodeResponse, DrainPhase};
use rollcall_registry::Registry;
use rollcall_router::Router;
use tokio::{sync::mpsc, time::interval};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{health::DrainControl, limits::DRAIN_SHOWN};

/// The stream of progress reports.
pub(super) type Steps = ReceiverStream<Result<DrainNodeResponse, Status>>;

/// The state needed to drain this node and report its progress.
pub(super) struct Drain {
    pub(super) cluster: Registry,
    pub(super) router: Router<Registry>,
    pub(super) drain_control: DrainControl,
    /// Cancelled once the node has drained.
    pub(super) drained: CancellationToken,
}

/// When the drain of a voter starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainStart {
    /// Once the other voters are ready and caught up.
    InTurn,
    /// Immediately.
    Now,
}

/// Starts a drain. Dropping the returned stream cancels a drain that is still waiting for the other
/// voters.
pub(super) fn begin(drain: Drain, when: DrainStart) -> Steps {
    // A slow client misses intermediate reports, but always receives the final one.
    let (steps, receiver) = mpsc::channel(1);
    tokio::spawn(drain.run(when, steps));
    ReceiverStream::new(receiver)
}

impl Drain {
    async fn run(self, when: DrainStart, steps: mpsc::Sender<Result<DrainNodeResponse, Status>>) {
        if when == DrainStart::InTurn {
            let turn = self.drain_control.wait_for_quorum(|reasons| {
                let waits = self.step(DrainPhase::Waiting, reasons.to_vec());
                drop(steps.try_send(Ok(waits)));
            });
            tokio::select! {
                () = turn => {}
                () = steps.closed() => {
                    tracing::info!("drain cancelled by the operator while waiting for the other voters");
                    return;
                }
            }
        }
        tracing::info!("draining this node at an operator's request");
        self.drain_control.stop_node();
        let mut shown = interval(DRAIN_SHOWN);
        loop {
            tokio::select! {
                _ = shown.tick() => drop(steps.try_send(Ok(self.step(DrainPhase::Draining, Vec::new())))),
                () = self.drained.cancelled() => break,
                () = steps.closed() => return,
            }
        }
        drop(steps.send(Ok(self.step(DrainPhase::Drained, Vec::new()))).await);
    }

    fn step(&self, phase: DrainPhase, waits_for: Vec<String>) -> DrainNodeResponse {
        let status = self.cluster.status();
        DrainNodeResponse {
            phase: phase as i32,
            waits_for,
            sessions: self.router.device_count() as u64,
            calls_in_flight: self.router.calls_in_flight() as u64,
            leads: status.leader == Some(status.node),
        }
    }
}
