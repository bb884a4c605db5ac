//! A node that has been cut off from its cluster for longer than its lease delivers no forwarded
//! calls.

use std::{collections::HashMap, time::Duration};

use super::Violation;
use crate::history::{CallRecord, Ending, Execution};

const NAME: &str = "fenced_delivers_nothing";

/// An interval in which a node certainly had no lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FencedNode {
    pub node: String,
    /// One full lease after the node was cut off.
    pub from: Duration,
    /// A time before the node was reconnected.
    pub to: Duration,
    /// Whether the node may still serve local callers. False with `isolation = fence`.
    pub serves_own: bool,
}

impl FencedNode {
    /// Returns whether the node must refuse `call`.
    fn forbids(&self, call: &CallRecord) -> bool {
        call.sent_at >= self.from && !(self.serves_own && call.through == self.node)
    }
}

/// Checks that a fenced holder neither replied to a forbidden call nor started it on a device. An
/// execution is attributed to the holder if the holder previously replied under the same epoch.
/// Does not apply to nodes with `isolation = serve_all`.
pub fn fenced_delivers_nothing(
    calls: &[CallRecord],
    executions: &[Execution],
    fenced: &[FencedNode],
) -> Vec<Violation> {
    let answered = |call: &&CallRecord| {
        let Some((ended_at, Ending::Replied { node, .. })) = &call.ended else { return false };
        fenced.iter().any(|time| time.node == *node && time.forbids(call) && *ended_at <= time.to)
    };
    let mut answered_by: HashMap<u64, Vec<(Duration, &str)>> = HashMap::new();
    for call in calls {
        if let Some((at, Ending::Replied { node, epoch, .. })) = &call.ended {
            answered_by.entry(*epoch).or_default().push((*at, node));
        }
    }
    // Attribute an epoch to the node only if no other node replied under it, because a device that
    // has moved submits earlier replies through its new holder. Ignore replies after the fence
    // began, because devices may have moved to or from the node.
    let held = |epoch: u64, time: &FencedNode| {
        let answers = answered_by.get(&epoch).into_iter().flatten();
        let mut before =
            answers.filter(|(at, _)| *at < time.from).map(|(_, node)| *node == time.node).peekable();
        before.peek().is_some() && before.all(|is_same_node| is_same_node)
    };
    let mut sent: HashMap<&str, Vec<&CallRecord>> = HashMap::new();
    for call in calls {
        sent.entry(&call.request_id).or_default().push(call);
    }
    let started = |execution: &&Execution| {
        let Some(sent) = sent.get(execution.request_id.as_str()) else { return false };
        let within = |time: &FencedNode| {
            held(execution.epoch, time)
                && execution.started_at <= time.to
                // If a call was sent several times, any attempt may have caused the execution.
                && sent.iter().all(|call| time.forbids(call))
        };
        fenced.iter().any(within)
    };
    let answered = calls.iter().filter(answered).map(|call| Violation::of(NAME, format!("{call:?}")));
    let started = executions.iter().filter(started);
    answered.chain(started.map(|execution| Violation::of(NAME, format!("{execution:?}")))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{answered, call, execution, lost, ms};

    fn fenced(from: u64) -> FencedNode {
        FencedNode { node: "n1".into(), from: ms(from), to: ms(100), serves_own: true }
    }

    #[test]
    fn detects_forwarded_call_but_accepts_permitted_local_call() {
        let own = call("a", Some(answered()));
        let forwarded = CallRecord { through: "n2".into(), ..own.clone() };
        let serves_nobody = FencedNode { serves_own: false, ..fenced(0) };
        assert_eq!(fenced_delivers_nothing(std::slice::from_ref(&own), &[], &[fenced(0)]), []);
        assert_eq!(fenced_delivers_nothing(&[own], &[], &[serves_nobody]).len(), 1);
        assert_eq!(fenced_delivers_nothing(std::slice::from_ref(&forwarded), &[], &[fenced(5)]), []);
        assert_eq!(fenced_delivers_nothing(&[forwarded], &[], &[fenced(0)]).len(), 1);
    }

    #[test]
    fn detects_executed_forward_whose_reply_was_lost() {
        // The node replied under epoch 1 before it was fenced.
        let before = call("a", Some(answered()));
        let silent = CallRecord { through: "n2".into(), sent_at: ms(50), ..call("b", Some(lost())) };
        let calls = [before, silent.clone()];
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 1, 60, 70)], &[fenced(20)]).len(), 1);
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 2, 60, 70)], &[fenced(20)]), []);
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 1, 160, 170)], &[fenced(20)]), []);
        // A reply after the fence began may come from a device that moved to the node.
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 1, 60, 70)], &[fenced(5)]), []);
        let local_call = CallRecord { through: "n1".into(), ..silent };
        let twice = [calls.to_vec(), vec![local_call]].concat();
        assert_eq!(fenced_delivers_nothing(&twice, &[execution("b", 1, 60, 70)], &[fenced(20)]), []);
    }
}
