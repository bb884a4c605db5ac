//! Turns the cluster's own list of problems with devices, calls and webhooks into findings.

use rollcall_proto::api::{
    ListProblemsRequest, Problem, ProblemKind, ProblemSeverity,
    diagnosis_service_client::DiagnosisServiceClient,
};
use rollcall_transport::AuthorizedChannel;

use super::findings::{Finding, NodeReport, Severity};

/// The subject of the finding that describes the effects of nodes that are down.
pub(super) const OUTAGE: &str = "outage";

/// Returns the problems of all namespaces, with the node's severities and in its order.
pub(super) async fn find(channel: AuthorizedChannel, reports: &[NodeReport<'_>]) -> Vec<Finding> {
    let request = ListProblemsRequest { all_namespaces: true, ..ListProblemsRequest::default() };
    let not_checked = |why: &str| Finding {
        severity: Severity::Warning,
        about: "devices".to_owned(),
        what: format!("devices, calls and webhooks were not fully checked: {why}"),
        todo: "run `rollcall doctor` again when all nodes respond".into(),
    };
    match DiagnosisServiceClient::new(channel).list_problems(request).await {
        Ok(response) => {
            let response = response.into_inner();
            let has_finding =
                |name: &str| reports.iter().any(|it| it.node.name == name && it.examined.is_err());
            let missing = response.unanswered.iter().filter(|node| !has_finding(&node.node));
            let missing = missing.map(|node| not_checked(&node.problem));
            let omitted = (response.omitted > 0).then(|| Finding {
                severity: Severity::Warning,
                about: "cluster".to_owned(),
                what: format!("at least {} smaller problems of these kinds are not shown", response.omitted),
                todo: "see `rollcall top --failures` and `rollcall devices list --health`".into(),
            });
            response.problems.into_iter().filter_map(finding).chain(omitted).chain(missing).collect()
        }
        Err(status) => vec![not_checked(status.code().description())],
    }
}

fn finding(problem: Problem) -> Option<Finding> {
    let about = match problem.kind() {
        // The examination of the node reports this in more detail.
        ProblemKind::NodeDown if problem.symptoms.is_empty() => return None,
        ProblemKind::NodeDown => OUTAGE,
        ProblemKind::DevicesEjected
        | ProblemKind::DevicesFailing
        | ProblemKind::DevicesMissing
        | ProblemKind::DevicesSilent
        | ProblemKind::DevicesLockedOut
        | ProblemKind::DevicesContested
        | ProblemKind::DevicesLost => "devices",
        ProblemKind::BreakerOpen | ProblemKind::CallsFailing => "calls",
        ProblemKind::WebhookFailing => "webhook",
        ProblemKind::CredentialsRefused => "access",
        ProblemKind::HandshakesFailing => "tls",
        ProblemKind::Unspecified => "cluster",
    };
    Some(Finding {
        severity: if problem.severity() == ProblemSeverity::Bad { Severity::Bad } else { Severity::Warning },
        about: about.to_owned(),
        what: problem.summary,
        todo: problem.advice.into(),
    })
}
