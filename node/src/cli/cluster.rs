//! `rollcall cluster`: shows the cluster, and changes its leader and size.

use clap::Subcommand;
use rollcall_proto::api::{
    GetClusterRequest, GetClusterResponse, TransferLeadershipRequest,
    cluster_service_client::ClusterServiceClient,
};
use serde_json::json;

use super::{
    CliError, client,
    output::{self, Format, Output, Watch},
    recover,
    shrink::Shrink,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall cluster status --watch=500ms",
    "rollcall cluster status --output json",
    "rollcall cluster transfer-leadership --node n2",
];

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster's status as reported by one node.
    Status {
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        watch: Watch,
    },
    /// Transfer leadership to another voter.
    TransferLeadership {
        /// Name of the new leader [default: the most up-to-date voter]
        #[arg(long = "node", value_name = "NAME", default_value = "", hide_default_value = true)]
        to: String,
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
    },
    /// Demote voters before scaling down, or check whether that is needed.
    ///
    /// Demotes the voters whose names sort last (numbers in names sort numerically) until --to
    /// voters remain. With `--pods`, every pod that scaling the StatefulSet to that size would
    /// remove is demoted first, regardless of how many voters remain. Demoted nodes become
    /// learners, are not promoted automatically, and can then be stopped and removed with
    /// `rollcall nodes remove`. Nodes are demoted one at a time, and a demotion that would endanger
    /// the quorum is refused.
    Shrink(Shrink),
    /// Create a new cluster from a surviving node after permanent loss of the quorum.
    Recover(recover::Recover),
}

impl ClusterCommand {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Status { nodes, output, watch } => {
                watch.repeat(async || status(&nodes, output).await).await
            }
            Self::TransferLeadership { to, nodes, output } => transfer_leadership(to, nodes, output).await,
            Self::Shrink(command) => command.run().await,
            Self::Recover(command) => command.run().await,
        }
    }
}

async fn status(nodes: &client::Nodes, output: Output) -> Result<(), CliError> {
    let mut client = ClusterServiceClient::new(nodes.connect().await?);
    let status = client.get_cluster(GetClusterRequest {}).await?.into_inner();
    match output.output {
        Format::Json => output::print_json(&as_json(&status))?,
        Format::Text => output::print(&in_words(&status))?,
    }
    Ok(())
}

async fn transfer_leadership(to: String, nodes: client::Nodes, output: Output) -> Result<(), CliError> {
    let mut client = ClusterServiceClient::new(nodes.connect().await?);
    let answer = client.transfer_leadership(TransferLeadershipRequest { to }).await?.into_inner();
    match output.output {
        Format::Json => {
            let answer = json!({ "from": answer.from, "to": answer.to, "term": answer.term });
            output::print_json(&answer)?;
        }
        Format::Text => output::print_line(&format!("{} is the leader (term {})", answer.to, answer.term))?,
    }
    Ok(())
}

fn as_json(status: &GetClusterResponse) -> serde_json::Value {
    json!({
        "cluster_id": status.cluster_id,
        "node": status.node,
        "leader": status.leader,
        "has_quorum": status.has_quorum,
        "term": status.term,
        "applied_index": status.applied_index,
        "last_log_index": status.last_log_index,
        "voters": status.voters,
        "learners": status.learners,
        "failure_tolerance": status.failure_tolerance,
        "devices": status.devices,
        "sessions": status.sessions,
        "feature_level": status.feature_level,
    })
}

fn in_words(status: &GetClusterResponse) -> String {
    let quorum = if status.has_quorum { "yes" } else { "NO" };
    let may_lose = if status.has_quorum {
        format!("{} of {} voters", status.failure_tolerance, status.voters)
    } else {
        "none: the quorum is lost".to_owned()
    };
    output::facts([
        ("cluster", status.cluster_id.clone()),
        ("reported by", status.node.clone()),
        ("leader", status.leader.clone()),
        ("quorum", quorum.to_owned()),
        ("term", status.term.to_string()),
        ("applied", format!("{} of {}", status.applied_index, status.last_log_index)),
        ("voters", status.voters.to_string()),
        ("learners", status.learners.to_string()),
        ("may lose", may_lose),
        ("devices", format!("{} known, {} connected", status.devices, status.sessions)),
        ("level", status.feature_level.to_string()),
    ])
}
