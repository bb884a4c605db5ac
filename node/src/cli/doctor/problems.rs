//! The problems that do not come from examining nodes: those of devices, calls and webhooks, and those of
//! the CLI itself.

use std::time::SystemTime;

use rollcall_proto::api::{
    ListProblemsRequest, Problem, ProblemKind, ProblemSeverity,
    diagnosis_service_client::DiagnosisServiceClient,
};
use rollcall_server::{
    api::grpc::findings::{self, NodeReport},
    health::{Expiry, ends_soon},
};
use rollcall_transport::AuthorizedChannel;

/// Returns the problems of all namespaces, with the node's severities and in its order.
pub(super) async fn list(channel: AuthorizedChannel, reports: &[NodeReport<'_>]) -> Vec<Problem> {
    let request = ListProblemsRequest { all_namespaces: true, ..ListProblemsRequest::default() };
    let not_checked = |why: &str| {
        let what = format!("devices, calls and webhooks were not fully checked: {why}");
        local(ProblemSeverity::Warning, "devices", what, "run `rollcall doctor` again when all nodes respond")
    };
    let response = match DiagnosisServiceClient::new(channel).list_problems(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => return vec![not_checked(status.code().description())],
    };
    let has_finding = |name: &str| reports.iter().any(|it| it.node.name == name && it.examined.is_err());
    let missing = response.unanswered.iter().filter(|node| !has_finding(&node.node));
    let omitted = (response.omitted > 0).then(|| {
        let what = format!("at least {} smaller problems of these kinds are not shown", response.omitted);
        let advice = "see `rollcall top --failures` and `rollcall devices list --health`";
        local(ProblemSeverity::Warning, "cluster", what, advice)
    });
    response
        .problems
        .into_iter()
        .chain(omitted)
        .chain(missing.map(|node| not_checked(&node.problem)))
        .collect()
}

/// Reports credentials of the CLI itself that have expired or expire soon.
pub(super) fn about_caller(ends: Vec<(String, SystemTime)>, now: SystemTime) -> Vec<Problem> {
    let problem = |(what, end): (String, SystemTime)| {
        let (severity, what) = match ends_soon(end, now)? {
            Expiry::Ended => (ProblemSeverity::Bad, format!("{what} has expired")),
            Expiry::In(days) => (ProblemSeverity::Warning, format!("{what} expires in {days} days")),
        };
        Some(local(severity, "you", what, "renew it"))
    };
    ends.into_iter().filter_map(problem).collect()
}

/// Creates a problem that only the CLI has. It has no kind, and its `detail` is its subject.
fn local(severity: ProblemSeverity, about: &str, summary: String, advice: &str) -> Problem {
    Problem {
        severity: severity.into(),
        detail: about.to_owned(),
        summary,
        advice: advice.to_owned(),
        ..Problem::default()
    }
}

/// Returns the subject under which `problem` is printed.
pub(super) fn about(problem: &Problem) -> &str {
    match problem.kind() {
        _ if problem.kind == 0 => &problem.detail,
        _ if findings::is_finding(problem) => findings::subject(problem),
        ProblemKind::NodeDown => "outage",
        ProblemKind::BreakerOpen | ProblemKind::CallsFailing => "calls",
        ProblemKind::WebhookFailing => "webhook",
        ProblemKind::CredentialsRefused => "access",
        ProblemKind::HandshakesFailing => "tls",
        _ => "devices",
    }
}

/// Returns the description of `problem`, without its subject.
pub(super) fn what(problem: &Problem) -> &str {
    if findings::is_finding(problem) { &problem.detail } else { &problem.summary }
}
