//! A call reaches a device only under the epoch by which it was routed.

use std::collections::HashMap;

use super::Violation;
use crate::history::{CallRecord, Ending, ReplicaRead};

const NAME: &str = "frames_match_routes";

/// Checks the epoch of each reply against the origin's replica, which determines the route.
///
/// Epochs only increase, so if the replica had the same epoch before and after a call, the reply
/// must carry that epoch. Calls that share a request id are skipped, because one may receive the
/// earlier reply of another.
pub fn frames_match_routes(calls: &[CallRecord], observations: &[ReplicaRead]) -> Vec<Violation> {
    let mut routes: HashMap<(&str, &str), Vec<&ReplicaRead>> = HashMap::new();
    for observation in observations {
        routes.entry((&observation.by, &observation.device_id)).or_default().push(observation);
    }
    let mut send_counts: HashMap<&str, usize> = HashMap::new();
    calls.iter().for_each(|call| *send_counts.entry(&call.request_id).or_default() += 1);
    let once = calls.iter().filter(|call| send_counts[call.request_id.as_str()] == 1);
    let wrong =
        |call: &CallRecord| wrong(call, routes.get(&(call.through.as_str(), call.device_id.as_str()))?);
    once.filter_map(wrong).map(|what| Violation::of(NAME, what)).collect()
}

fn wrong(call: &CallRecord, routes: &[&ReplicaRead]) -> Option<String> {
    let (ended_at, Ending::Replied { epoch, .. }) = call.ended.as_ref()? else { return None };
    let before = routes.iter().rfind(|observation| observation.to <= call.sent_at)?.epoch?;
    let after = routes.iter().find(|observation| observation.from >= *ended_at)?.epoch?;
    (before == after && before != *epoch).then(|| format!("{call:?} was routed by epoch {before}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{answered, call, replica_read};

    fn observation(at: u64, epoch: u64) -> ReplicaRead {
        replica_read("n1", at, epoch)
    }

    #[test]
    fn accepts_call_with_matching_or_changing_route() {
        let calls = [call("a", Some(answered()))];
        assert_eq!(frames_match_routes(&calls, &[observation(0, 1), observation(20, 1)]), []);
        assert_eq!(frames_match_routes(&calls, &[observation(0, 0), observation(20, 1)]), []);
        assert_eq!(frames_match_routes(&calls, &[observation(20, 7)]), []);
    }

    #[test]
    fn detects_reply_epoch_that_differs_from_route() {
        let calls = [call("a", Some(answered()))];
        assert_eq!(frames_match_routes(&calls, &[observation(0, 0), observation(20, 0)]).len(), 1);
        let twice = [calls.clone(), calls].concat();
        assert_eq!(frames_match_routes(&twice, &[observation(0, 0), observation(20, 0)]), []);
    }
}
