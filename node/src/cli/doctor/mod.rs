//! `rollcall doctor`: examines every node and prints the problems found, with suggested fixes.

mod causes;
mod findings;
mod network;
mod problems;
mod zones;

use std::time::{Duration, SystemTime};

use clap::Args;
use futures::future::join_all;
use rollcall_proto::api::{
    ExamineNodeRequest, ExamineNodeResponse, GetClusterRequest, Node,
    cluster_service_client::ClusterServiceClient,
};
use rollcall_proto::control::escape;
use rollcall_server::access::AccessDenied;
use serde_json::{Value, json};
use tokio::time::timeout;

use self::{
    causes::cause_of,
    findings::{Examination, Finding, NodeReport, Severity},
};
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
            vec![Err(AccessDenied::NotPermitted.to_string()); members.len()]
        } else {
            join_all(members.iter().map(|node| examine(&self.nodes, node))).await
        };
        let reports: Vec<NodeReport<'_>> = members
            .iter()
            .zip(&examined)
            .map(|(node, examined)| NodeReport { node, examined: examined.as_ref() })
            .collect();
        let mut findings = findings::find(&cluster, &reports);
        findings.extend(zones::find(&members));
        findings.extend(findings::about_caller(self.nodes.credentials_end()?, SystemTime::now()));
        // Scripts use the exit code to check the cluster, in which a few devices are always out of order.
        let causes = findings.iter().filter(|finding| cause_of(finding, &findings, &reports).is_none());
        let bad = causes.filter(|finding| finding.severity == Severity::Bad).count();
        findings.extend(problems::find(channel, &reports).await);
        findings.sort_by_key(|finding| finding.severity);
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
async fn examine(nodes: &client::Nodes, node: &Node) -> Result<Examination, String> {
    let query = async {
        let channel = nodes.connect_to(&node.api_addr).await.map_err(|error| match error {
            // The address comes from the cluster, so a hint about `--addr` would mislead.
            CliError::Unreachable(tried) => describe_unreachable(&tried, None),
            error => error.to_string(),
        })?;
        let mut client = ClusterServiceClient::new(channel);
        // Warm up the connection, so that its setup time is not counted as clock offset.
        client.get_cluster(GetClusterRequest {}).await.map_err(|status| status.message().to_owned())?;
        let request = ExamineNodeRequest { name: node.name.clone() };
        let answer =
            client.examine_node(request).await.map_err(|status| status.message().to_owned())?.into_inner();
        let now = SystemTime::now();
        let clock = answer.clock.and_then(|clock| SystemTime::try_from(clock).ok()).unwrap_or(now);
        let ahead_s = match clock.duration_since(now) {
            Ok(ahead) => ahead.as_secs_f64(),
            Err(behind) => -behind.duration().as_secs_f64(),
        };
        Ok(Examination { answer, ahead_s })
    };
    timeout(DOCTOR_TIMEOUT, query).await.unwrap_or_else(|_| Err("timed out".to_owned()))
}

fn in_words(reports: &[NodeReport<'_>], findings: &[Finding]) -> String {
    let rows = reports.iter().map(|report| match report.examined {
        Err(problem) => {
            let [name, role, state] = identity_cells(report.node);
            let none = String::new;
            [
                name,
                role,
                state,
                problem.lines().next().unwrap_or_default().to_owned(),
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
    let paragraph = |finding: &Finding| {
        let [about, what, todo] = [&*finding.about, &finding.what, &finding.todo].map(escape);
        let mut lines = vec![format!("{:<7}  {about}: {what}", finding.severity.as_str())];
        let symptoms = findings.iter().filter(|other| cause_of(other, findings, reports) == Some(finding));
        lines.extend(
            symptoms.map(|symptom| format!("- {}: {}", escape(&symptom.about), escape(&symptom.what))),
        );
        lines.push(todo.to_string());
        lines.join("\n         ")
    };
    let causes = findings.iter().filter(|finding| cause_of(finding, findings, reports).is_none());
    format!("{table}\n\n{}", causes.map(paragraph).collect::<Vec<_>>().join("\n"))
}

const HEADER: [&str; 9] = ["node", "role", "state", "ready", "version", "clock", "fsync", "lag", "lease"];

fn identity_cells(node: &Node) -> [String; 3] {
    [node.name.clone(), format::role(node).to_owned(), format::state(node).to_owned()]
}

fn as_json(reports: &[NodeReport<'_>], findings: &[Finding]) -> Value {
    let nodes: Vec<Value> = reports.iter().map(node_json).collect();
    let findings: Vec<Value> = findings
        .iter()
        .map(|finding| {
            json!({
                "severity": finding.severity.as_str(),
                "about": finding.about,
                "finding": finding.what,
                "what_to_do": finding.todo,
                "symptom_of": cause_of(finding, findings, reports).map(|cause| &cause.about),
            })
        })
        .collect();
    json!({ "nodes": nodes, "findings": findings })
}

fn node_json(report: &NodeReport<'_>) -> Value {
    let Examination { answer, ahead_s } = match report.examined {
        Ok(examined) => examined,
        Err(problem) => return json!({ "node": report.node.name, "error": problem }),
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

fn seconds(time: Option<prost_types::Duration>) -> f64 {
    time.and_then(|time| Duration::try_from(time).ok()).unwrap_or_default().as_secs_f64()
}
