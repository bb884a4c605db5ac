//! `rollcall nodes`: lists, admits, removes, promotes and demotes nodes.

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    AdmitNodeRequest, DemoteNodeRequest, ListNodesRequest, Node, PromoteNodeRequest, RemoveNodeRequest,
    cluster_service_client::ClusterServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use serde_json::{Value, json};

use super::{
    CliError, activity, client, format,
    output::{self, Format, Output, Watch},
    pages,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall nodes list",
    "rollcall nodes list --watch",
    "rollcall nodes activity --watch",
    "rollcall nodes admit n4.example.com",
    "rollcall nodes remove n3",
    "rollcall nodes promote n4",
    "rollcall nodes demote n3 --output json",
];

#[derive(Debug, Subcommand)]
pub enum Nodes {
    /// List nodes, sorted by name.
    List {
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show each node's call rate and latency over the last minute.
    Activity {
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        watch: Watch,
    },
    /// Allow a new or removed node to join.
    ///
    /// NAME is the name of a removed node, or the host of a new node's `advertise_peer_addr`.
    /// `*.example.com` admits all hosts in a domain.
    Admit(Named),
    /// Remove a node from the cluster, ending its sessions and stopping it.
    ///
    /// It stays out until you admit it again. For a node that is not a member, this withdraws its
    /// admission.
    Remove(Named),
    /// Promote a learner to voter.
    Promote(Named),
    /// Demote a voter to learner until it is explicitly promoted again.
    Demote(Named),
}

/// Arguments of the subcommands that change one node.
#[derive(Debug, Args)]
pub struct Named {
    /// Name of the node
    name: String,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

/// The result of a membership change. `index` is the log index at which it was committed, and
/// `node_id` is 0 if the node is not a member.
struct Changed {
    node_id: u64,
    index: u64,
    cluster_id: String,
}

impl Nodes {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::List { nodes, output, watch } => watch.repeat(async || list(&nodes, output).await).await,
            Self::Activity { nodes, output, watch } => {
                watch.repeat(async || activity::show(&nodes, output).await).await
            }
            Self::Admit(named) => named.admit().await,
            Self::Remove(named) => named.remove().await,
            Self::Promote(named) => named.promote().await,
            Self::Demote(named) => named.demote().await,
        }
    }
}

async fn list(nodes: &client::Nodes, output: Output) -> Result<(), CliError> {
    let channel = nodes.connect().await?;
    let all = all(channel.clone()).await?;
    match output.output {
        Format::Json => {
            let nodes: Vec<Value> = all.iter().map(format::node).collect();
            let request = ListNodesRequest { page_size: 1, ..ListNodesRequest::default() };
            let listed = ClusterServiceClient::new(channel).list_nodes(request).await?.into_inner();
            output::print_json(
                &json!({ "nodes": nodes, "admitted": listed.admitted, "removed": listed.removed }),
            )?;
        }
        Format::Text => {
            // Show the zone column only if a node has a zone. Most clusters have none.
            let zoned = all.iter().any(|node| !node.zone.is_empty());
            let row = |node: &Node| row(node).into_iter().chain(zoned.then(|| node.zone.clone()));
            let header = HEADER.into_iter().chain(zoned.then_some("zone"));
            output::print(&output::table(header, all.iter().map(row)))?;
        }
    }
    Ok(())
}

impl Named {
    async fn admit(self) -> Result<(), CliError> {
        let request = AdmitNodeRequest { name: self.name.clone() };
        let answer = self.client().await?.admit_node(request).await?.into_inner();
        self.print("admitted", &Changed { node_id: 0, index: answer.index, cluster_id: answer.cluster_id })
    }

    async fn remove(self) -> Result<(), CliError> {
        let request = RemoveNodeRequest { name: self.name.clone() };
        let answer = self.client().await?.remove_node(request).await?.into_inner();
        let changed = Changed { node_id: answer.node_id, index: answer.index, cluster_id: answer.cluster_id };
        self.print("removed", &changed)
    }

    async fn promote(self) -> Result<(), CliError> {
        let request = PromoteNodeRequest { name: self.name.clone() };
        let answer = self.client().await?.promote_node(request).await?.into_inner();
        let changed = Changed { node_id: answer.node_id, index: answer.index, cluster_id: answer.cluster_id };
        self.print("promoted", &changed)
    }

    async fn demote(self) -> Result<(), CliError> {
        let request = DemoteNodeRequest { name: self.name.clone() };
        let answer = self.client().await?.demote_node(request).await?.into_inner();
        let changed = Changed { node_id: answer.node_id, index: answer.index, cluster_id: answer.cluster_id };
        self.print("demoted", &changed)
    }

    async fn client(&self) -> Result<ClusterServiceClient<AuthorizedChannel>, CliError> {
        Ok(ClusterServiceClient::new(self.nodes.connect().await?))
    }

    fn print(&self, done: &str, changed: &Changed) -> Result<(), CliError> {
        let Changed { node_id, index, cluster_id } = changed;
        match self.output.output {
            Format::Json => output::print_json(&json!({
                "node": self.name,
                "change": done,
                "node_id": node_id,
                "index": index,
                "cluster_id": cluster_id,
            }))?,
            Format::Text if *node_id == 0 => output::print_line(&format!("{} {done}", self.name))?,
            Format::Text => output::print_line(&format!("{} (node {node_id}) {done}", self.name))?,
        }
        Ok(())
    }
}

const HEADER: [&str; 9] = ["name", "id", "role", "state", "sessions", "api", "device", "peer", "version"];

fn row(node: &Node) -> [String; 9] {
    [
        node.name.clone(),
        node.node_id.to_string(),
        format::role(node).to_owned(),
        format::state(node).to_owned(),
        node.sessions.to_string(),
        node.api_addr.clone(),
        node.device_addr.clone(),
        node.peer_addr.clone(),
        node.version.clone(),
    ]
}

/// Lists all nodes of the cluster.
pub(super) async fn all(channel: AuthorizedChannel) -> Result<Vec<Node>, CliError> {
    let mut client = ClusterServiceClient::new(channel);
    pages::read(None, async |page_token| {
        let request = ListNodesRequest { page_size: pages::size(None), page_token };
        let page = client.list_nodes(request).await?.into_inner();
        Ok((page.nodes, page.next_page_token))
    })
    .await
}

/// Looks up the node called `name` through `channel` and connects to its API address.
pub(super) async fn channel_to(
    channel: AuthorizedChannel,
    by: &client::Nodes,
    name: &str,
) -> Result<AuthorizedChannel, CliError> {
    by.connect_to(&named(channel, name).await?.api_addr).await
}

/// Looks up the node called `name` through `channel`.
///
/// # Errors
/// Fails if there is no such node or the request fails.
pub(super) async fn named(channel: AuthorizedChannel, name: &str) -> Result<Node, CliError> {
    let mut nodes = all(channel).await?;
    match nodes.iter().position(|node| node.name == name) {
        Some(at) => Ok(nodes.swap_remove(at)),
        None => {
            let names = nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
            Err(CliError::Usage(format!("node {name} not found; known nodes: {names}")))
        }
    }
}
