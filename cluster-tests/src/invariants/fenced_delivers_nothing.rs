//! A node that has lost touch with its cluster for longer than its lease delivers no forwarded call.

use std::{collections::HashMap, time::Duration};

use super::Violation;
use crate::history::{CallRecord, Ending, Execution};

const NAME: &str = "fenced_delivers_nothing";

/// A time in which a node surely had no lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FencedNode {
    /// The node.
    pub node: String,
    /// From when on: a whole lease after it was cut off.
    pub from: Duration,
    /// Until when: before it was connected again.
    pub to: Duration,
    /// True if it may go on to serve its own callers: not with `isolation = fence`.
    pub serves_own: bool,
}

impl FencedNode {
    /// True if it must not deliver this call.
    fn forbids(&self, call: &CallRecord) -> bool {
        call.sent_at >= self.from && !(self.serves_own && call.through == self.node)
    }
}

/// No call that was sent while its holder was fenced, through another node, was answered by that holder; nor did a device start it
/// under an epoch that this holder had answered by before. Not to be asked of nodes with `isolation = serve_all`.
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
    // A device that has moved hands in what it computed before by another node than that of the epoch: epochs with several such
    // nodes say nothing, and neither do answers since the node was fenced, when its devices may have gone to it or from it.
    let held = |epoch: u64, time: &FencedNode| {
        let answers = answered_by.get(&epoch).into_iter().flatten();
        let mut before =
            answers.filter(|(at, _)| *at < time.from).map(|(_, node)| *node == time.node).peekable();
        before.peek().is_some() && before.all(|is_its_own| is_its_own)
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
                // Of a call that was sent several times, each sending may have been the one.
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
    fn a_forward_to_a_fenced_node_is_found_and_a_call_of_its_own_is_not() {
        let own = call("a", Some(answered()));
        let forwarded = CallRecord { through: "n2".into(), ..own.clone() };
        let serves_nobody = FencedNode { serves_own: false, ..fenced(0) };
        assert_eq!(fenced_delivers_nothing(std::slice::from_ref(&own), &[], &[fenced(0)]), []);
        assert_eq!(fenced_delivers_nothing(&[own], &[], &[serves_nobody]).len(), 1);
        assert_eq!(fenced_delivers_nothing(std::slice::from_ref(&forwarded), &[], &[fenced(5)]), []);
        assert_eq!(fenced_delivers_nothing(&[forwarded], &[], &[fenced(0)]).len(), 1);
    }

    #[test]
    fn a_forward_that_ran_is_found_though_its_answer_was_lost() {
        // Before it was fenced the node answered under epoch 1.
        let before = call("a", Some(answered()));
        let silent = CallRecord { through: "n2".into(), sent_at: ms(50), ..call("b", Some(lost())) };
        let calls = [before, silent.clone()];
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 1, 60, 70)], &[fenced(20)]).len(), 1);
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 2, 60, 70)], &[fenced(20)]), []);
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 1, 160, 170)], &[fenced(20)]), []);
        // An answer that came when the node was fenced already may have come with a device that moved there.
        assert_eq!(fenced_delivers_nothing(&calls, &[execution("b", 1, 60, 70)], &[fenced(5)]), []);
        let by_its_own = CallRecord { through: "n1".into(), ..silent };
        let twice = [calls.to_vec(), vec![by_its_own]].concat();
        assert_eq!(fenced_delivers_nothing(&twice, &[execution("b", 1, 60, 70)], &[fenced(20)]), []);
    }
}
