//! `rollcall rebalance`: spreads devices evenly across the nodes.

use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use rollcall_proto::api::{
    Node, NodeState, RebalanceNodeRequest, RebalanceNodeResponse,
    cluster_service_client::ClusterServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    CliError, Exit, client,
    limits::{REBALANCE_POLL_INTERVAL, REBALANCE_ROUNDS, REBALANCE_SETTLE},
    nodes,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall rebalance --rate 50 --dry-run --output json"];

/// Arguments of `rollcall rebalance`.
#[derive(Debug, Args)]
pub struct Rebalance {
    /// Maximum devices to move per second from each node, capped by `connect_rate`
    #[arg(long, value_name = "PER_SECOND", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Only show how many devices would move
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

/// A running node and a client connected to it.
struct Target {
    name: String,
    client: ClusterServiceClient<AuthorizedChannel>,
}

impl Rebalance {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let mut targets = self.targets().await?;
        let before = self.request_all(&mut targets, Mode::Report).await?;
        let mut after = before.clone();
        if !self.dry_run {
            for _ in 0..REBALANCE_ROUNDS {
                if surplus(&after).is_empty() {
                    break;
                }
                let asked = self.request_all(&mut targets, Mode::Move).await?;
                if asked.iter().all(|node| node.asked == 0) {
                    break;
                }
                after = self.settle(&mut targets, &asked).await?;
            }
        }
        self.show(&before, &after)?;
        let left = surplus(&after);
        if self.dry_run || left.is_empty() {
            return Ok(());
        }
        let text = format!(
            "these nodes still hold more than their share of devices: {}; their devices have no other \
             node's address, ignore requests to move, or share connections with many other devices",
            left.join(", ")
        );
        Err(CliError::Local(Exit::Refused, text))
    }

    /// Connects to all nodes that are up and not draining.
    async fn targets(&self) -> Result<Vec<Target>, CliError> {
        let all = nodes::all(self.nodes.connect().await?).await?;
        let mut targets = Vec::new();
        for Node { name, api_addr, .. } in all.into_iter().filter(|node| node.state() == NodeState::Up) {
            let client = ClusterServiceClient::new(self.nodes.connect_to(&api_addr).await?);
            targets.push(Target { name, client });
        }
        Ok(targets)
    }

    async fn request_all(
        &self,
        targets: &mut [Target],
        what: Mode,
    ) -> Result<Vec<RebalanceNodeResponse>, CliError> {
        let mut answers = Vec::new();
        for target in targets {
            let request = RebalanceNodeRequest {
                name: target.name.clone(),
                per_second: self.rate,
                dry_run: what == Mode::Report,
            };
            answers.push(target.client.rebalance_node(request).await?.into_inner());
        }
        Ok(answers)
    }

    /// Waits until every device that was asked to move has left its node, or until the timeout for
    /// those moves expires.
    async fn settle(
        &self,
        targets: &mut [Target],
        asked: &[RebalanceNodeResponse],
    ) -> Result<Vec<RebalanceNodeResponse>, CliError> {
        let over =
            asked.iter().filter_map(|node| Duration::try_from(node.over?).ok()).max().unwrap_or_default();
        let (end, bar) =
            (Instant::now() + over + REBALANCE_SETTLE, bar(asked.iter().map(|node| node.asked).sum()));
        loop {
            let now = self.request_all(targets, Mode::Report).await?;
            let moved = asked
                .iter()
                .zip(&now)
                .map(|(asked, now)| asked.sessions.saturating_sub(now.sessions).min(asked.asked));
            let moved: u64 = moved.sum();
            bar.set_position(moved);
            if bar.length().is_none_or(|all| moved >= all) || Instant::now() >= end {
                bar.finish_and_clear();
                return Ok(now);
            }
            sleep(REBALANCE_POLL_INTERVAL).await;
        }
    }

    fn show(
        &self,
        before: &[RebalanceNodeResponse],
        after: &[RebalanceNodeResponse],
    ) -> Result<(), CliError> {
        let nodes = before.iter().zip(after);
        match self.output.output {
            Format::Json => {
                let nodes = nodes.map(|(before, after)| {
                    json!({
                        "node": before.node,
                        "before": before.sessions,
                        "share": before.share,
                        "surplus": before.surplus,
                        "after": after.sessions,
                    })
                });
                Ok(output::print_json(
                    &json!({ "dry_run": self.dry_run, "nodes": nodes.collect::<Vec<_>>() }),
                )?)
            }
            Format::Text => {
                let rows = nodes.map(|(before, after)| {
                    let numbers = [before.sessions, before.share, before.surplus, after.sessions];
                    let [held, share, surplus, now] = numbers.map(|number| number.to_string());
                    [before.node.clone(), held, share, surplus, now]
                });
                Ok(output::print(&output::table(["name", "sessions", "share", "surplus", "now"], rows))?)
            }
        }
    }
}

/// Whether a request only reports how many devices a node has above its fair share, or also moves
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Report,
    Move,
}

/// Returns the names of the nodes that have more than their fair share of devices.
fn surplus(nodes: &[RebalanceNodeResponse]) -> Vec<&str> {
    nodes.iter().filter(|node| node.surplus > 0).map(|node| node.node.as_str()).collect()
}

fn bar(devices: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {pos} of {len} devices have moved {elapsed}");
    ProgressBar::new(devices).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
