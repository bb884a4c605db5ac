//! Every reply matches its call, in both device and payload.

use std::collections::HashSet;

use super::Violation;
use crate::history::{CallRecord, Ending, Execution};

const NAME: &str = "answers_fit_their_calls";

/// Checks that each reply comes from the target device or, for a group call, from a device that ran
/// the call. It must also echo the request's payload, as all recorded devices do.
pub fn answers_fit_their_calls(calls: &[CallRecord], executions: &[Execution]) -> Vec<Violation> {
    let ran: HashSet<(&str, &str)> = executions
        .iter()
        .map(|execution| (execution.request_id.as_str(), execution.device_id.as_str()))
        .collect();
    let wrong = |call: &&CallRecord| {
        let Some(Ending::Replied { device_id, content, .. }) = call.ending() else { return false };
        let is_called = match call.device_id.as_str() {
            "" => ran.contains(&(call.request_id.as_str(), device_id.as_str())),
            called => called == device_id,
        };
        !is_called || *content != call.content
    };
    calls.iter().filter(wrong).map(|call| Violation::of(NAME, format!("{call:?}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::Content,
        invariants::testing::{answered, call, execution},
    };

    #[test]
    fn accepts_reply_from_named_device_or_group_member() {
        let named = call("a", Some(answered()));
        let grouped = CallRecord { device_id: String::new(), ..call("b", Some(answered())) };
        let calls = [named, grouped];
        assert_eq!(answers_fit_their_calls(&calls, &[execution("b", 1, 0, 1)]), []);
        assert_eq!(
            answers_fit_their_calls(&calls, &[]).len(),
            1,
            "a reply that no group member executed should be a violation"
        );
    }

    #[test]
    fn detects_reply_with_wrong_device_or_payload() {
        let other = CallRecord { device_id: "e".into(), ..call("a", Some(answered())) };
        assert_eq!(answers_fit_their_calls(&[other], &[]).len(), 1);
        let mixed_up = CallRecord { content: Content::of(b"others"), ..call("a", Some(answered())) };
        assert_eq!(answers_fit_their_calls(&[mixed_up], &[]).len(), 1);
    }
}
