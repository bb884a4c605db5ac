//! Derives problems from the examinations of the nodes, for `ListProblems` and for `rollcall doctor`, which
//! queries each node itself so that it works without a quorum. Nothing here performs I/O.

mod causes;
mod network;
mod nodes;
mod zones;

use std::time::{Duration, SystemTime};

use rollcall_proto::api::{
    ExamineNodeResponse, GetClusterResponse, NamedCount, Node, Problem, ProblemKind, ProblemSeverity,
};

pub use self::causes::fold;

/// A node and the result of examining it.
#[derive(Debug, Clone, Copy)]
pub struct NodeReport<'a> {
    pub node: &'a Node,
    pub examined: Result<&'a Examination, &'a NotExamined>,
}

/// A node's response to `ExamineNode`.
#[derive(Debug, Clone, Default)]
pub struct Examination {
    pub answer: ExamineNodeResponse,
    /// How far the node's clock is ahead of the local clock, in seconds.
    pub ahead_s: f64,
}

impl Examination {
    /// Wraps an `answer` that has arrived at the time `now`.
    pub fn new(answer: ExamineNodeResponse, now: SystemTime) -> Self {
        let clock = answer.clock.and_then(|clock| SystemTime::try_from(clock).ok()).unwrap_or(now);
        let ahead_s = match clock.duration_since(now) {
            Ok(ahead) => ahead.as_secs_f64(),
            Err(behind) => -behind.duration().as_secs_f64(),
        };
        Self { answer, ahead_s }
    }
}

/// Why a node could not be examined.
#[derive(Debug, Clone)]
pub struct NotExamined {
    pub obstacle: Obstacle,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    NoResponse,
    Unauthenticated,
    NotPermitted,
    IssuerUnavailable,
}

impl NotExamined {
    pub fn no_response(message: impl Into<String>) -> Self {
        Self { obstacle: Obstacle::NoResponse, message: message.into() }
    }

    fn is_denied(&self) -> bool {
        matches!(self.obstacle, Obstacle::Unauthenticated | Obstacle::NotPermitted)
    }
}

/// Returns the problems that `reports` show, which must cover all members.
pub fn find(cluster: &GetClusterResponse, reports: &[NodeReport<'_>]) -> Vec<Problem> {
    let mut findings = nodes::about_cluster(cluster, reports);
    findings.extend(network::find(reports));
    findings.extend(reports.iter().flat_map(|report| nodes::about_node(report, reports)));
    findings.extend(nodes::differences(reports));
    findings.extend(zones::find(&reports.iter().map(|report| report.node.clone()).collect::<Vec<_>>()));
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// Returns whether `problem` comes from [`find`].
pub fn is_finding(problem: &Problem) -> bool {
    problem.kind >= ProblemKind::NoQuorum as i32
}

/// Returns the name of the node that a finding concerns, or else `cluster`, `nodes` or `zones`.
pub fn subject(finding: &Problem) -> &str {
    match (finding.nodes.first(), finding.kind()) {
        (Some(node), _) => &node.name,
        (None, ProblemKind::NodesDiffer) => "nodes",
        (None, ProblemKind::Zones) => "zones",
        (None, _) => "cluster",
    }
}

fn finding(
    kind: ProblemKind,
    severity: ProblemSeverity,
    node: Option<&Node>,
    what: String,
    advice: &str,
) -> Problem {
    let finding = Problem {
        kind: kind.into(),
        severity: severity.into(),
        nodes: Vec::from_iter(node.map(|node| NamedCount { name: node.name.clone(), count: 1 })),
        count: 1,
        detail: what,
        advice: advice.to_owned(),
        ..Problem::default()
    };
    Problem { summary: format!("{}: {}", subject(&finding), finding.detail), ..finding }
}

/// Converts a duration to seconds. An unset one is 0.
pub fn seconds(time: Option<prost_types::Duration>) -> f64 {
    time.and_then(|time| Duration::try_from(time).ok()).unwrap_or_default().as_secs_f64()
}
