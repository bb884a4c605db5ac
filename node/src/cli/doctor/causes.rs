//! Relates the findings that one faulty node produces. This module performs no I/O.

use super::{
    findings::{CHECK_READINESS, Finding, NO_QUORUM, NodeReport, QUORUM_AT_RISK, Severity},
    problems::OUTAGE,
};

/// Returns the finding of which `finding` is a symptom. That one is not a symptom itself.
pub(super) fn cause_of<'a>(
    finding: &Finding,
    all: &'a [Finding],
    reports: &[NodeReport<'_>],
) -> Option<&'a Finding> {
    let bad = || all.iter().filter(|other| other.severity == Severity::Bad);
    let is_out = |name: &str| {
        reports
            .iter()
            .any(|it| it.node.name == name && !it.examined.is_ok_and(|examined| examined.answer.ready))
    };
    if finding.todo == CHECK_READINESS {
        let own = bad().find(|other| other.about == finding.about && other.todo != CHECK_READINESS);
        own.or_else(|| bad().find(|other| other.what == NO_QUORUM))
    } else if finding.what == QUORUM_AT_RISK || finding.about == OUTAGE {
        let of_node = bad()
            .find(|other| is_out(&other.about) && other.what != QUORUM_AT_RISK && other.about != OUTAGE)?;
        cause_of(of_node, all, reports).or(Some(of_node))
    } else {
        None
    }
}
