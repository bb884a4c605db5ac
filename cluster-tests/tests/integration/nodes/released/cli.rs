//! Runs the released CLI, and with it the released Rust client, against current nodes.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cli, CliOutput, Cluster, ClusterPlan, Node, SPREAD_TIMEOUT};

use super::{
    fleet::{PROGRAMS, await_device, start_agent},
    release,
};

/// The released CLI with an operator's credentials.
#[derive(Clone)]
pub(super) struct ReleasedCli {
    cli: Cli,
    credentials: Vec<String>,
    addresses: String,
}

impl ReleasedCli {
    /// Returns a CLI that has the addresses of all nodes.
    pub(super) async fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        Ok(Self {
            cli: Cli::of(&release().await?.binaries),
            credentials: cluster.certificates()?.operator_flags(),
            addresses: cluster.nodes.iter().map(|node| node.api_url()).collect::<Vec<_>>().join(","),
        })
    }

    /// Returns a CLI that has only the address of `node`.
    pub(super) fn on(&self, node: &Node) -> Self {
        Self { addresses: node.api_url(), ..self.clone() }
    }

    pub(super) async fn output(&self, arguments: &[&str]) -> anyhow::Result<CliOutput> {
        let mut arguments = [arguments, &["--addr", &self.addresses]].concat();
        arguments.extend(self.credentials.iter().map(String::as_str));
        self.cli.run(&arguments).await
    }

    /// Transfers leadership to `node`. The first request must succeed.
    pub(super) async fn transfer_leadership(&self, node: &Node) -> anyhow::Result<()> {
        self.run(&["cluster", "transfer-leadership", "--node", &node.name]).await.map(drop)
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(super) async fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.output(arguments).await?;
        ensure!(output.code == Some(0), "rollcall {} failed: {output:?}", arguments.join(" "));
        Ok(output.stdout)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn released_cli_operates_current_nodes() -> anyhow::Result<()> {
    let old = &release().await?.binaries;
    let cluster = ClusterPlan::of(3).secured().start().await?;
    let node = &cluster.nodes[0];
    let cli = ReleasedCli::new(&cluster).await?.on(node);
    let agent = start_agent(&cluster, old, "board-1", &cluster.certificates()?.operator_flags())?;
    await_device(&cluster, "board-1").await?;

    let script = std::fs::read_to_string(format!("{PROGRAMS}/cli.txt"))?;
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (command, expected) = line.split_once(" => ").with_context(|| format!("invalid line: {line}"))?;
        let arguments: Vec<_> = command.split_whitespace().collect();
        let output = cli.run(&arguments).await?;
        ensure!(output.contains(expected), "`rollcall {command}` should print {expected:?}: {output}");
        cluster.caught_up(SPREAD_TIMEOUT).await?;
    }
    drop(agent);
    cluster.finish().await
}
