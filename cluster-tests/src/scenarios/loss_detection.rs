//! Measures how quickly a node detects the loss of a holder, and the latency of later calls to that
//! holder's devices.

use std::{sync::Arc, time::Duration};

use super::{Limit, RunReport, Target};
use crate::{
    Node,
    history::{CallRecord, Ending},
    testbed::{OpenLoopCalls, TestBed},
};

/// The name of the samples that measure how long a node takes to detect the loss.
const DETECTION_SAMPLE: &str = "loss known";
/// The name of the samples that measure the latency of calls sent after the loss was detected.
const LATENCY_SAMPLE: &str = "then a new call ended after";
/// How long open-loop calls are sent.
const OPEN_LOOP_DURATION: Duration = Duration::from_secs(2);
/// Failure reasons that show detection: the holder is unreachable, or its sessions have ended.
const LOSS_REASONS: [&str; 2] = ["HOLDER_UNREACHABLE", "NOT_CONNECTED"];

/// The loss must be detected within a second. Later calls must end within a second, with a failure
/// or with a reply from the reattached device.
pub(super) const TARGETS: [Target; 2] = [
    Target { sample: DETECTION_SAMPLE, most: Limit::Of(Duration::from_secs(1)) },
    Target { sample: LATENCY_SAMPLE, most: Limit::Of(Duration::from_secs(1)) },
];

/// Starts open-loop calls to `devices`. Closed-loop callers are unsuitable, because all of them may
/// be blocked on the lost holder.
pub(super) fn open_loop_calls(
    testbed: &TestBed,
    through: &[Arc<Node>],
    devices: &[String],
) -> anyhow::Result<OpenLoopCalls> {
    testbed.open_loop(through, devices, OPEN_LOOP_DURATION)
}

impl RunReport {
    /// Adds samples for each node in `through`: the time from `since` to the first open-loop result
    /// that shows detection, and the latency of every later call.
    pub(super) fn loss_detection(
        self,
        calls: &[CallRecord],
        through: &[Arc<Node>],
        holder: &Node,
        devices: &[String],
        since: Duration,
    ) -> Self {
        let (mut known, mut took) = (Vec::new(), Vec::new());
        for node in through {
            let open_loop = calls.iter().filter(|call| call.is_open_loop() && call.through == node.name);
            let open_loop: Vec<_> =
                open_loop.filter(|call| call.sent_at >= since && devices.contains(&call.device_id)).collect();
            let showing_loss = open_loop
                .iter()
                .filter(|call| call.ending().is_some_and(|end| shows_loss(end, &holder.name)));
            let first = showing_loss.filter_map(|call| call.ended.as_ref().map(|(at, _)| *at)).min();
            // If the node never detected the loss, use the sending period as a lower bound.
            known.push(first.map_or(OPEN_LOOP_DURATION, |first| first.saturating_sub(since)));
            let later = open_loop.iter().filter(|call| first.is_some_and(|first| call.sent_at > first));
            took.extend(later.filter_map(|call| call.took()));
        }
        self.measured(DETECTION_SAMPLE, known).measured(LATENCY_SAMPLE, took)
    }
}

/// Returns whether `ending` shows that the loss was detected. A reply via another node does,
/// because it comes from the device's next session. A reply via the lost holder does not, because
/// it was already in flight.
fn shows_loss(ending: &Ending, holder: &str) -> bool {
    match ending {
        Ending::Replied { node, .. } => node != holder,
        Ending::Refused { reason, .. } => LOSS_REASONS.contains(&reason.as_str()),
        Ending::Lost { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::history::{CallOutcome, Content};

    #[test]
    fn holder_reply_and_busy_device_do_not_indicate_loss() {
        let answered = |node: &str| Ending::Replied {
            device_id: "d".into(),
            node: node.into(),
            epoch: 1,
            content: Content::of(b"hello"),
        };
        let refused = |reason: &str| Ending::Refused {
            code: Code::Unavailable,
            reason: reason.into(),
            known: CallOutcome::NotExecuted,
        };
        let show = |ending| shows_loss(&ending, "n1");
        assert!(show(refused("HOLDER_UNREACHABLE")) && show(answered("n2")));
        assert!(!show(refused("DEVICE_BUSY")) && !show(answered("n1")));
    }
}
