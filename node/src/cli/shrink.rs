//! `rollcall cluster shrink`: demotes voters before their nodes are removed.

use std::time::Duration;

use clap::Args;
use rollcall_proto::api::{DemoteNodeRequest, Node, NodeRole, cluster_service_client::ClusterServiceClient};
use rollcall_transport::AuthorizedChannel;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::{
    CliError, Exit, client,
    limits::{SHRINK_TIMEOUT, SHRINK_TRIES},
    nodes,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall cluster shrink --to 3 --dry-run",
    "rollcall cluster shrink --to 3 --pods gateway --best-effort",
];

/// The delay before retrying a demotion that conflicted with another membership change.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Arguments of `rollcall cluster shrink`.
#[derive(Debug, Args)]
pub struct Shrink {
    /// Number of voters to keep
    #[arg(long, value_name = "COUNT", value_parser = ["1", "3", "5"])]
    to: String,
    /// Name of the nodes' StatefulSet; pods with ordinal COUNT or higher will be removed, so they
    /// are demoted
    #[arg(long, value_name = "STATEFULSET")]
    pods: Option<String>,
    /// Change nothing; exit with code 1 if any voter needs to be demoted
    // The Helm chart of 0.3.0 passes `--check`, and may run this binary. Keep the alias while upgrades from
    // 0.3.0 are supported.
    #[arg(long = "dry-run", alias = "check")]
    check: bool,
    /// With --dry-run, exit with code 0 if no node is reachable or accepts the credentials, so that a
    /// rollback that could fix this is not blocked
    #[arg(long, requires = "check")]
    if_reachable: bool,
    /// Demote as many voters as possible within 30 seconds, print any failure, and always exit with
    /// code 0
    #[arg(long, env = "ROLLCALL_BEST_EFFORT", conflicts_with = "check")]
    best_effort: bool,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Shrink {
    pub(super) async fn run(self) -> Result<(), CliError> {
        if !self.best_effort {
            return self.shrink().await;
        }
        let problem = match timeout(SHRINK_TIMEOUT, self.shrink()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("not finished after {}", humantime::format_duration(SHRINK_TIMEOUT)),
        };
        output::print_stderr(&format!("not all voters were demoted: {problem}"));
        Ok(())
    }

    async fn shrink(self) -> Result<(), CliError> {
        let to = self.to.parse().map_err(|_| CliError::Usage("--to: not a number".to_owned()))?;
        let channel = match self.nodes.connect().await {
            Err(CliError::Unreachable(problems)) if self.if_reachable => {
                output::print_stderr(&format!("check skipped: {}", CliError::Unreachable(problems)));
                return Ok(());
            }
            connected => connected?,
        };
        let nodes = match nodes::all(channel.clone()).await {
            Err(error) if self.if_reachable => {
                output::print_stderr(&format!("check skipped: {error}"));
                return Ok(());
            }
            listed => listed?,
        };
        // Handle learners first. Otherwise the leader would promote one of them when a voter is
        // demoted.
        let candidates = self.pods.as_deref().map(|set| candidates(&nodes, to, set));
        let voters = surplus(&nodes, to, self.pods.as_deref());
        let surplus: Vec<String> = candidates.into_iter().flatten().chain(voters).collect();
        if self.check && !surplus.is_empty() {
            let command = match &self.pods {
                Some(set) => format!(
                    "kubectl exec {set}-0 --container rollcall -- rollcall cluster shrink --to {to} --pods {set}"
                ),
                None => format!("rollcall cluster shrink --to {to}"),
            };
            let surplus = surplus.join(", ");
            let text = format!(
                "these voters must be demoted before their nodes are removed: {surplus}. Run: {command}"
            );
            return Err(CliError::Local(Exit::Refused, text));
        }
        for name in &surplus {
            demote(channel.clone(), name).await?;
            if self.output.output == Format::Text {
                output::print_line(&format!("{name} demoted"))?;
            }
        }
        match self.output.output {
            Format::Json => output::print_json(&json!({ "voters": to, "demoted": surplus }))?,
            Format::Text => output::print(&format!("done: the cluster has at most {to} voters"))?,
        }
        Ok(())
    }
}

/// Returns the voters to demote: all pods that will be removed, and any other voters beyond the
/// first `to` in name order.
fn surplus(nodes: &[Node], to: usize, pods: Option<&str>) -> Vec<String> {
    let votes = |node: &&Node| matches!(node.role(), NodeRole::Leader | NodeRole::Voter);
    let mut voters: Vec<&str> = nodes.iter().filter(votes).map(|node| node.name.as_str()).collect();
    voters.sort_by_key(|name| by_number(name));
    let is_removed =
        |name: &&str| pods.and_then(|set| pod_number(name, set)).is_some_and(|number| number >= to);
    let (removed, staying): (Vec<&str>, Vec<&str>) = voters.into_iter().partition(is_removed);
    staying.into_iter().skip(to).chain(removed).rev().map(str::to_owned).collect()
}

/// Returns the learners whose pods the scale-down will remove, and which the leader could otherwise
/// promote to replace a demoted voter.
fn candidates(nodes: &[Node], to: usize, set: &str) -> Vec<String> {
    let is_removed = |node: &&Node| pod_number(&node.name, set).is_some_and(|number| number >= to);
    let may_vote = |node: &&Node| node.role() == NodeRole::Learner && !node.vote_withheld();
    nodes.iter().filter(is_removed).filter(may_vote).map(|node| node.name.clone()).collect()
}

/// Returns the ordinal of the pod `name` if it belongs to the StatefulSet `set`.
fn pod_number(name: &str, set: &str) -> Option<usize> {
    name.strip_prefix(set)?.strip_prefix('-')?.parse().ok()
}

/// Returns a sort key that orders `rollcall-10` after `rollcall-9`.
fn by_number(name: &str) -> (&str, u64) {
    let prefix = name.trim_end_matches(|char: char| char.is_ascii_digit());
    (prefix, name[prefix.len()..].parse().unwrap_or_default())
}

/// Demotes a node, retrying during another membership change or a leader change.
async fn demote(channel: AuthorizedChannel, name: &str) -> Result<(), CliError> {
    let mut client = ClusterServiceClient::new(channel);
    let mut tries = 0;
    loop {
        tries += 1;
        match client.demote_node(DemoteNodeRequest { name: name.to_owned() }).await {
            Ok(_) => return Ok(()),
            Err(status)
                if tries < SHRINK_TRIES && matches!(status.code(), Code::Aborted | Code::Unavailable) =>
            {
                sleep(RETRY_DELAY).await;
            }
            Err(status) => return Err(status.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, role: NodeRole) -> Node {
        Node { name: name.to_owned(), role: role as i32, ..Node::default() }
    }

    fn voters(names: &[&str]) -> Vec<Node> {
        names.iter().map(|name| node(name, NodeRole::Voter)).collect()
    }

    #[test]
    fn highest_numbered_voters_are_surplus() {
        let mut nodes = voters(&["r-10", "r-2", "r-0", "r-9", "r-1"]);
        nodes.push(node("r-learner-0", NodeRole::Learner));
        assert_eq!(surplus(&nodes, 3, None), ["r-10", "r-9"]);
        assert_eq!(surplus(&nodes, 5, None), Vec::<String>::new());
        nodes[2] = node("r-0", NodeRole::Leader);
        assert_eq!(surplus(&nodes, 1, None), ["r-10", "r-9", "r-2", "r-1"]);
    }

    #[test]
    fn scaled_down_pods_are_surplus_regardless_of_voter_count() {
        let nodes = voters(&["r-0", "r-3", "r-4"]);
        assert_eq!(surplus(&nodes, 3, Some("r")), ["r-4", "r-3"]);
        assert_eq!(surplus(&nodes, 5, Some("r")), Vec::<String>::new());
    }

    #[test]
    fn only_stateful_set_pods_are_selected_by_ordinal() {
        let mut nodes = voters(&["r-0", "r-learner-7", "s-8"]);
        assert_eq!(surplus(&nodes, 3, Some("r")), Vec::<String>::new());
        nodes.extend(voters(&["r-1", "r-3"]));
        assert_eq!(surplus(&nodes, 3, Some("r")), ["r-3", "s-8"]);
    }

    #[test]
    fn promotion_is_withheld_from_scaled_down_pods() {
        let learner = |name: &str, vote_withheld| Node { vote_withheld, ..node(name, NodeRole::Learner) };
        let mut nodes = voters(&["r-0", "r-1", "r-2", "r-3"]);
        nodes.extend([learner("r-4", Some(false)), learner("r-5", Some(true))]);
        nodes.push(learner("r-learner-7", Some(false)));
        assert_eq!(candidates(&nodes, 3, "r"), ["r-4"]);
        assert_eq!(candidates(&nodes, 5, "r"), Vec::<String>::new());
    }
}
