//! Every call that was sent has a recorded end.

use std::collections::HashMap;

use super::Violation;
use crate::history::CallRecord;

const NAME: &str = "calls_accounted";

/// Checks that every call has ended and that non-idempotent calls have unique request ids. Call
/// this after all callers have stopped.
pub fn calls_accounted(calls: &[CallRecord]) -> Vec<Violation> {
    let mut sent: HashMap<&str, usize> = HashMap::new();
    for call in calls.iter().filter(|call| !call.idempotent) {
        *sent.entry(&call.request_id).or_default() += 1;
    }
    let silent = calls.iter().filter(|call| call.ended.is_none()).map(|call| {
        let what = format!(
            "{} to {:?} through {}, sent at {:?}, has no result",
            call.request_id, call.device_id, call.through, call.sent_at
        );
        Violation::of(NAME, what)
    });
    let twice = sent.iter().filter(|(_, times)| **times > 1);
    let twice = twice.map(|(id, times)| Violation::of(NAME, format!("{id} was sent {times} times")));
    silent.chain(twice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::CallOutcome,
        invariants::testing::{answered, call, lost, refused},
    };

    #[test]
    fn accepts_replied_refused_and_lost_calls() {
        let calls = [
            call("a", Some(answered())),
            call("b", Some(refused(CallOutcome::Unknown))),
            call("c", Some(lost())),
        ];
        assert_eq!(calls_accounted(&calls), []);
    }

    #[test]
    fn detects_call_without_result() {
        let found = calls_accounted(&[call("a", Some(answered())), call("b", None)]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].what.starts_with("b "), "{found:?}");
    }

    #[test]
    fn detects_duplicate_request_id() {
        let found = calls_accounted(&[call("a", Some(answered())), call("a", Some(answered()))]);
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
