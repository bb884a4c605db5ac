//! `rollcall cluster`: shows the cluster, and changes its leader and size.

use clap::Subcommand;
use rollcall_proto::api::{
    GetClusterRequest, GetClusterResponse, TransferLeadershipRequest,
    cluster_service_client::ClusterServiceClient,
};
use serde_json::json;

use super::{
    CliError, client,
    output::{self, Form, Output, Watch},
    recover,
    shrink::Shrink,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall cluster status --watch=500ms",
    "rollcall cluster status --output json",
    "rollcall cluster transfer-leadership --to n2",
];

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster as one node sees it.
    Status {
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        watch: Watch,
    },
    /// Hand leadership over to another voter.
    TransferLeadership {
        /// The new leader [default: the voter that is most up to date]
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        to: String,
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
    },
    /// Demote voters before their nodes are removed, or check that this is not necessary.
    ///
    /// Demotes the voters with the last names (numbers in names count by value) until the given number is left. With
    /// `--pods`, first every pod that a StatefulSet of that size removes, however few vote. Demoted nodes stay learners,
    /// are not promoted again, and can then be stopped and removed (`rollcall nodes remove`). Nodes are demoted one after
    /// the other; a change that would put the quorum at risk is refused.
    Shrink(Shrink),
    /// Make a new cluster from one surviving node, after the quorum is lost for good.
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
        Form::Json => output::print_json(&as_json(&status))?,
        Form::Text => output::print(&in_words(&status))?,
    }
    Ok(())
}

async fn transfer_leadership(to: String, nodes: client::Nodes, output: Output) -> Result<(), CliError> {
    let mut client = ClusterServiceClient::new(nodes.connect().await?);
    let answer = client.transfer_leadership(TransferLeadershipRequest { to }).await?.into_inner();
    match output.output {
        Form::Json => {
            let answer = json!({ "from": answer.from, "to": answer.to, "term": answer.term });
            output::print_json(&answer)?;
        }
        Form::Text => output::say(&format!("{} leads, in term {}", answer.to, answer.term))?,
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
        ("asked", status.node.clone()),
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
