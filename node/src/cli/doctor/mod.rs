//! `rollcall doctor`: examines every node and prints the problems found, with suggested fixes.

mod problems;

use std::time::SystemTime;

use clap::Args;
use futures::future::join_all;
use rollcall_proto::api::{
    ExamineNodeRequest, ExamineNodeResponse, GetClusterRequest, Node, Problem, ProblemSeverity,
    cluster_service_client::ClusterServiceClient,
};
use rollcall_proto::{api::Reason, client::CallError, control::escape};
use rollcall_server::{
    access::AccessDenied,
    api::grpc::findings::{self, Examination, NodeReport, NotExamined, Obstacle, seconds},
};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};

use self::problems::{about, what};
use super::{
    CliError, Exit, client,
    exit::describe_unreachable,
    format,
    limits::DOCTOR_TIMEOUT,
    nodes,
    output::{self, Format, Output, Watch},
    permissions,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall doctor"];

/// Arguments of `rollcall doctor`.
#[derive(Debug, Args)]
pub struct Doctor {
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    watch: Watch,
}

impl Doctor {
    pub(super) async fn run(self) -> Result<(), CliError> {
        self.watch.repeat(async || self.report_once().await).await
    }

    async fn report_once(&self) -> Result<(), CliError> {
        let channel = self.nodes.connect().await?;
        let cluster =
            ClusterServiceClient::new(channel.clone()).get_cluster(GetClusterRequest {}).await?.into_inner();
        let members = nodes::all(channel.clone()).await?;
        // A refused request would itself be reported as a problem.
        let caller = permissions::who_am_i(channel.clone()).await;
        let examined = if caller.is_ok_and(|caller| !permissions::may_call(&caller, "ExamineNode")) {
            let message = AccessDenied::NotPermitted.to_string();
            vec![Err(NotExamined { obstacle: Obstacle::NotPermitted, message }); members.len()]
        } else {
            join_all(members.iter().map(|node| examine(&self.nodes, node))).await
        };
        let reports: Vec<NodeReport<'_>> = members
            .iter()
            .zip(&examined)
            .map(|(node, examined)| NodeReport { node, examined: examined.as_ref() })
            .collect();
        let mut findings = findings::find(&cluster, &reports);
        findings.extend(problems::about_caller(self.nodes.credentials_end()?, SystemTime::now()));
        // Scripts use the exit code to check the cluster, in which a few devices are always out of order.
        let causes = findings::fold(findings.clone(), Vec::new());
        let bad = causes.iter().filter(|finding| finding.severity() == ProblemSeverity::Bad).count();
        let findings = findings::fold(findings, problems::list(channel, &reports).await);
        match self.output.output {
            Format::Json => output::print_json(&as_json(&reports, &findings))?,
            Format::Text => output::print(&in_words(&reports, &findings))?,
        }
        if bad > 0 {
            return Err(CliError::Local(
                Exit::Refused,
                format!("cluster problems that must be fixed: {bad}"),
            ));
        }
        Ok(())
    }
}

/// Examines a node and measures its clock offset from the local clock.
async fn examine(nodes: &client::Nodes, node: &Node) -> Result<Examination, NotExamined> {
    let query = async {
        let channel = nodes.connect_to(&node.api_addr).await.map_err(|error| match error {
            // The address comes from the cluster, so a hint about `--addr` would mislead.
            CliError::Unreachable(tried) => NotExamined::no_response(describe_unreachable(&tried, None)),
            error => NotExamined::no_response(error.to_string()),
        })?;
        let mut client = ClusterServiceClient::new(channel);
        // Warm up the connection, so that its setup time is not counted as clock offset.
        client.get_cluster(GetClusterRequest {}).await.map_err(refusal)?;
        let request = ExamineNodeRequest { name: node.name.clone() };
        let answer = client.examine_node(request).await.map_err(refusal)?.into_inner();
        Ok(Examination::new(answer, SystemTime::now()))
    };
    timeout(DOCTOR_TIMEOUT, query).await.unwrap_or_else(|_| Err(NotExamined::no_response("timed out")))
}

fn refusal(status: Status) -> NotExamined {
    let obstacle = match status.code() {
        Code::Unauthenticated => Obstacle::Unauthenticated,
        Code::PermissionDenied => Obstacle::NotPermitted,
        _ if CallError::from(status.clone()).reason == Reason::IssuerUnavailable => {
            Obstacle::IssuerUnavailable
        }
        _ => Obstacle::NoResponse,
    };
    NotExamined { obstacle, message: status.message().to_owned() }
}

fn in_words(reports: &[NodeReport<'_>], findings: &[Problem]) -> String {
    let rows = reports.iter().map(|report| match report.examined {
        Err(problem) => {
            let [name, role, state] = identity_cells(report.node);
            let none = String::new;
            [
                name,
                role,
                state,
                problem.message.lines().next().unwrap_or_default().to_owned(),
                none(),
                none(),
                none(),
                none(),
                none(),
            ]
        }
        Ok(Examination { answer, ahead_s }) => {
            let [name, role, state] = identity_cells(report.node);
            let ready = if answer.ready { "yes" } else { "NO" };
            [
                name,
                role,
                state,
                ready.to_owned(),
                answer.version.clone(),
                // Adding 0.0 turns a negative zero into a positive one, which avoids "-0.000".
                format!("{:+.3} s", (ahead_s * 1e3).round() / 1e3 + 0.0),
                answer
                    .fsync
                    .map_or_else(String::new, |fsync| format!("{:.1} ms", seconds(Some(fsync)) * 1e3)),
                answer.last_log_index.saturating_sub(answer.applied_index).to_string(),
                format!("{:.1} s", seconds(answer.lease_remaining)),
            ]
        }
    });
    let table = output::table(HEADER, rows);
    if findings.is_empty() {
        return format!("{table}\n\nNothing is wrong.");
    }
    // Findings are whole sentences, which a table would push off the screen.
    let line = |problem: &Problem| format!("{}: {}", escape(about(problem)), escape(what(problem)));
    let paragraph = |problem: &Problem| {
        let mut lines = vec![format!("{:<7}  {}", severity(problem), line(problem))];
        lines.extend(symptoms(problem).iter().map(|symptom| format!("- {}", line(symptom))));
        lines.push(escape(&problem.advice).to_string());
        lines.join("\n         ")
    };
    format!("{table}\n\n{}", findings.iter().map(paragraph).collect::<Vec<_>>().join("\n"))
}

fn severity(problem: &Problem) -> &'static str {
    if problem.severity() == ProblemSeverity::Bad { "BAD" } else { "warning" }
}

/// Returns the symptoms that the text of `problem` does not include.
fn symptoms(problem: &Problem) -> &[Problem] {
    if findings::is_finding(problem) { &problem.symptoms } else { &[] }
}

const HEADER: [&str; 9] = ["node", "role", "state", "ready", "version", "clock", "fsync", "lag", "lease"];

fn identity_cells(node: &Node) -> [String; 3] {
    [node.name.clone(), format::role(node).to_owned(), format::state(node).to_owned()]
}

fn as_json(reports: &[NodeReport<'_>], findings: &[Problem]) -> Value {
    let nodes: Vec<Value> = reports.iter().map(node_json).collect();
    let entry = |problem: &Problem, cause: Option<&Problem>| {
        json!({
            "severity": severity(problem),
            "kind": problem.kind().as_str_name().trim_start_matches("PROBLEM_KIND_"),
            "about": about(problem),
            "finding": what(problem),
            "what_to_do": problem.advice,
            "symptom_of": cause.map(about),
        })
    };
    let findings: Vec<Value> = findings
        .iter()
        .flat_map(|cause| {
            let symptoms = symptoms(cause).iter().map(move |symptom| entry(symptom, Some(cause)));
            std::iter::once(entry(cause, None)).chain(symptoms)
        })
        .collect();
    json!({ "nodes": nodes, "findings": findings })
}

fn node_json(report: &NodeReport<'_>) -> Value {
    let Examination { answer, ahead_s } = match report.examined {
        Ok(examined) => examined,
        Err(problem) => return json!({ "node": report.node.name, "error": problem.message }),
    };
    json!({
        "node": report.node.name,
        "role": format::role(report.node),
        "state": format::state(report.node),
        "ready": answer.ready,
        "readiness": answer.readiness,
        "version": answer.version,
        "clock_ahead_s": ahead_s,
        "fsync_s": seconds(answer.fsync),
        "applied_index": answer.applied_index,
        "last_log_index": answer.last_log_index,
        "lease_remaining_s": seconds(answer.lease_remaining),
        "disk_free_bytes": answer.disk_free_bytes,
        "disk_bytes": answer.disk_bytes,
        "open_files": answer.open_files,
        "open_files_limit": answer.open_files_limit,
        "names": names(answer),
        "peers": peers(answer),
        "sessions": answer.sessions,
        "calls_in_flight": answer.calls_in_flight,
    })
}

fn peers(answer: &ExamineNodeResponse) -> Vec<Value> {
    let peer = |peer: &rollcall_proto::api::PeerConnection| {
        let round_trip = peer.reachable.then(|| seconds(peer.round_trip));
        json!({ "node": peer.node, "reachable": peer.reachable, "round_trip_s": round_trip, "link_up": peer.link_up,
            "large_packets_lost": peer.large_packets_lost })
    };
    answer.peers.iter().map(peer).collect()
}

fn names(answer: &ExamineNodeResponse) -> Vec<Value> {
    let name = |found: &rollcall_proto::api::NameFound| json!({ "name": found.name, "error": found.error, "took_s": seconds(found.took) });
    answer.names.iter().map(name).collect()
}
