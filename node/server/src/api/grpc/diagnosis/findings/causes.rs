//! Relates the problems that one faulty node produces.

use rollcall_proto::api::{Problem, ProblemKind as Kind, ProblemSeverity};

/// Merges `findings` with the `incidents` of `ListProblems`, and turns the effects of a faulty node into
/// symptoms of its cause. The most severe problems come first.
pub fn fold(findings: Vec<Problem>, incidents: Vec<Problem>) -> Vec<Problem> {
    let all: Vec<Problem> = findings.into_iter().chain(incidents).collect();
    let mut folded: Vec<Option<Problem>> = all.iter().cloned().map(Some).collect();
    for at in 0..all.len() {
        let Some(cause) = cause_of(&all[at], &all) else { continue };
        if let (Some(mut symptom), Some(cause)) = (folded[at].take(), &mut folded[cause]) {
            // Its summary includes its own symptoms. Without any, the cause says all that it does.
            let has_effects = !std::mem::take(&mut symptom.symptoms).is_empty();
            if has_effects || symptom.kind() != Kind::NodeDown {
                cause.symptoms.push(symptom);
            }
        }
    }
    let mut problems: Vec<Problem> = folded.into_iter().flatten().collect();
    problems.sort_by_key(|problem| problem.severity);
    problems
}

/// Returns the position of the problem of which `problem` is a symptom. That one is not a symptom itself.
fn cause_of(problem: &Problem, all: &[Problem]) -> Option<usize> {
    let first = |is_cause: &dyn Fn(&Problem) -> bool| {
        all.iter().position(|other| other.severity() == ProblemSeverity::Bad && is_cause(other))
    };
    let is_out = |other: &Problem| matches!(other.kind(), Kind::NodeNotReady | Kind::NodeNotExamined);
    let cause = match problem.kind() {
        Kind::NodeNotReady => {
            let is_own =
                |other: &Problem| super::is_finding(other) && other.nodes == problem.nodes && !is_out(other);
            first(&is_own).or_else(|| first(&|other| other.kind() == Kind::NoQuorum))
        }
        Kind::QuorumAtRisk => first(&is_out).or_else(|| first(&|other| other.kind() == Kind::NodeDown)),
        Kind::NodeDown => {
            let is_down =
                |other: &Problem| is_out(other) && other.nodes.iter().all(|it| problem.nodes.contains(it));
            first(&is_down).or_else(|| all.iter().position(is_down).filter(|_| problem.symptoms.is_empty()))
        }
        _ => None,
    }?;
    cause_of(&all[cause], all).or(Some(cause))
}
