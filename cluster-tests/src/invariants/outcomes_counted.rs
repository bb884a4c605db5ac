//! A node's call counters match the results that its callers received.

use std::collections::BTreeMap;

use super::Violation;
use crate::{
    Series,
    history::{CallOutcome, CallRecord, Ending},
};

const NAME: &str = "outcomes_counted";
const CALLS: &str = "rollcall_calls_total";

/// Checks, per outcome and reason, that the call counter's increase between the `before` and
/// `after` scrapes equals the number of recorded calls. The node must not have restarted, and
/// `calls` must include every call sent through it.
pub fn outcomes_counted(node: &str, calls: &[CallRecord], before: &str, after: &str) -> Vec<Violation> {
    let mut received: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.through == node) {
        *received.entry(call.ending().map_or(("", "no result"), end)).or_default() += 1;
    }
    let (was, mut counted) = (counts(before), counts(after));
    for (end, count) in was {
        *counted.entry(end).or_default() -= count;
    }
    counted.retain(|_, count| *count != 0);
    let differ = counted != received;
    differ
        .then(|| {
            Violation::of(NAME, format!("{node} counted {counted:?}, but its callers received {received:?}"))
        })
        .into_iter()
        .collect()
}

fn counts(page: &str) -> BTreeMap<(&str, &str), i64> {
    let mut counts = BTreeMap::new();
    for series in Series::of_page(page).filter(|series| series.name == CALLS) {
        *counts.entry((series.label("outcome"), series.label("reason"))).or_default() += series.value as i64;
    }
    counts
}

/// Returns the `outcome` and `reason` label values for `ending`.
fn end(ending: &Ending) -> (&str, &str) {
    match ending {
        Ending::Replied { .. } => ("EXECUTED", ""),
        Ending::Refused { reason, known, .. } => {
            let outcome = match known {
                CallOutcome::NotExecuted => "NOT_EXECUTED",
                CallOutcome::Unknown => "UNKNOWN",
                CallOutcome::Executed => "EXECUTED",
            };
            (outcome, reason)
        }
        Ending::Lost { .. } => ("", "lost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{answered, call, refused};

    fn page(answered: u32, lost: u32) -> String {
        let line = |path: &str, outcome: &str, reason: &str, count: u32| {
            format!("{CALLS}{{path=\"{path}\",outcome=\"{outcome}\",reason=\"{reason}\"}} {count}\n")
        };
        [
            line("local", "EXECUTED", "", answered),
            line("peer", "EXECUTED", "", 1),
            line("peer", "UNKNOWN", "DEVICE_LOST", lost),
        ]
        .concat()
    }

    #[test]
    fn detects_uncounted_and_miscounted_calls() {
        let elsewhere = CallRecord { through: "n2".into(), ..call("c", Some(answered())) };
        let calls = [call("a", Some(answered())), call("b", Some(refused(CallOutcome::Unknown))), elsewhere];
        assert_eq!(outcomes_counted("n1", &calls, &page(7, 0), &page(8, 1)), []);
        assert_eq!(outcomes_counted("n1", &calls, &page(7, 0), &page(8, 0)).len(), 1);
        assert_eq!(outcomes_counted("n1", &calls, &page(7, 0), &page(9, 0)).len(), 1);
    }
}
