//! Reported outcomes are accurate: `NOT_EXECUTED` means that no handler started, while `EXECUTED`
//! or a reply means that one did.

use std::collections::HashSet;

use super::Violation;
use crate::history::{CallOutcome, CallRecord, Ending, Execution};

const NAME: &str = "honest_outcomes";

/// Checks reported outcomes against recorded executions. Failures that did not come from the
/// gateway are ignored. If several attempts share a request id, an execution is a violation only if
/// all of them report `NOT_EXECUTED`.
pub fn honest_outcomes(calls: &[CallRecord], executions: &[Execution]) -> Vec<Violation> {
    let ran: HashSet<&str> = executions.iter().map(|execution| execution.request_id.as_str()).collect();
    let may_have_run =
        |call: &&CallRecord| call.ending().map(Ending::known) != Some(CallOutcome::NotExecuted);
    let may_have_run: HashSet<&str> =
        calls.iter().filter(may_have_run).map(|call| call.request_id.as_str()).collect();
    let mismatch = |call: &CallRecord| {
        let ending = call.ending()?;
        let ran = ran.contains(call.request_id.as_str());
        match ending.known() {
            CallOutcome::NotExecuted if ran && !may_have_run.contains(call.request_id.as_str()) => {
                Some(format!("{} was executed, but its result was {ending:?}", call.request_id))
            }
            CallOutcome::Executed if !ran => {
                Some(format!("{} was never executed, but its result was {ending:?}", call.request_id))
            }
            CallOutcome::NotExecuted | CallOutcome::Executed | CallOutcome::Unknown => None,
        }
    };
    calls.iter().filter_map(mismatch).map(|what| Violation::of(NAME, what)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{answered, call, execution, lost, refused};

    #[test]
    fn accepts_unknown_outcome_with_or_without_execution() {
        let calls = [call("a", Some(refused(CallOutcome::Unknown))), call("b", Some(lost()))];
        assert_eq!(honest_outcomes(&calls, &[execution("a", 1, 0, 1)]), []);
    }

    #[test]
    fn detects_executed_call_reported_as_not_executed() {
        let calls = [call("a", Some(refused(CallOutcome::NotExecuted)))];
        assert_eq!(honest_outcomes(&calls, &[]), []);
        assert_eq!(honest_outcomes(&calls, &[execution("a", 1, 0, 1)]).len(), 1);
    }

    #[test]
    fn either_attempt_of_retried_call_may_have_executed() {
        let not_executed = || call("a", Some(refused(CallOutcome::NotExecuted)));
        let runs = [execution("a", 1, 0, 1)];
        assert_eq!(honest_outcomes(&[not_executed(), call("a", Some(answered()))], &runs), []);
        assert_eq!(honest_outcomes(&[not_executed(), not_executed()], &runs).len(), 2);
    }

    #[test]
    fn detects_reply_without_execution() {
        for ending in [answered(), refused(CallOutcome::Executed)] {
            let calls = [call("a", Some(ending))];
            assert_eq!(honest_outcomes(&calls, &[execution("a", 1, 0, 1)]), []);
            assert_eq!(honest_outcomes(&calls, &[]).len(), 1);
        }
    }
}
