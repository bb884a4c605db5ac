//! Upgrades a released cluster under load, as `docs/operating/upgrades.md` describes.
//!
//! Each [`Round`] restarts all nodes in turn, while the [`Fleet`] makes calls and [`Writes`] stores
//! records and device commands. A node writes a snapshot and more log entries before it stops, so
//! the next version has to read both.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cluster, ClusterPlan, FORM_TIMEOUT, HEAL_TIMEOUT, Node, binaries, wait_until};
use rollcall_registry::model::feature_level::FeatureLevel;
use serde_json::Value;

use super::{
    cli::ReleasedCli,
    fleet::{Fleet, GROUP, check_executions, start_agent},
    journal::OK,
    release,
    writes::{SentCommand, Writes, await_replies},
};

/// A device that gets a command before each restart, and connects only after the last one.
const SLEEPER: &str = "sleeper";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// The release restarts itself, which shows how calls fail without an upgrade.
    Baseline,
    /// All nodes are upgraded, and `max_feature_level` on the first one keeps the level.
    PinnedUpgrade,
    Rollback,
    /// The feature level rises after the last node.
    Upgrade,
    /// The current version restarts itself, with the released devices and callers.
    Restart,
}

struct Run<'a> {
    cluster: &'a Cluster,
    cli: ReleasedCli,
    fleet: Fleet,
    writes: Writes,
    /// The feature level that the cluster should have.
    level: FeatureLevel,
    /// The commands for [`SLEEPER`].
    queued: Vec<SentCommand>,
    /// The kinds of failure in [`Round::Baseline`], by caller.
    baseline: BTreeSet<(String, String)>,
    /// The failed calls of other kinds.
    failures: Vec<String>,
    replies: usize,
}

impl Run<'_> {
    async fn round(&mut self, round: Round) -> anyhow::Result<()> {
        let nodes = &self.cluster.nodes;
        // Each version leads two followers of the other version, and the last node stops as leader.
        for (node, leader) in [(0, 1), (1, 0), (2, 2)] {
            let node = &nodes[node];
            if self.cluster.leader(HEAL_TIMEOUT).await?.name != nodes[leader].name {
                self.cli.transfer_leadership(&nodes[leader]).await?;
            }
            self.store_state(round, node).await?;
            self.restart(round, node).await.with_context(|| format!("failed to restart {}", node.name))?;
            self.collect_calls(round, node).await?;
        }
        self.writes.progress().await?;
        let (records, commands) = self.writes.check(self.cluster).await?;
        println!("{round:?}: {commands} commands; so far {records} records and {} replies", self.replies);
        Ok(())
    }

    /// Makes `node` write a snapshot, followed by log entries.
    async fn store_state(&mut self, round: Round, node: &Node) -> anyhow::Result<()> {
        let backup = self.cluster.scratch().path().join(format!("{round:?}-{}.backup", node.name));
        let arguments = ["snapshot", "save", "--stale", &backup.display().to_string()];
        let saved = node.cli(&arguments).await?;
        ensure!(saved.code == Some(0), "{saved:?}");
        self.writes.progress().await?;
        self.queued.push(SentCommand::send(node, SLEEPER, self.queued.len()).await?);
        Ok(())
    }

    async fn restart(&mut self, round: Round, node: &Node) -> anyhow::Result<()> {
        let version = match round {
            Round::Baseline | Round::Rollback => &release().await?.binaries,
            Round::PinnedUpgrade | Round::Upgrade | Round::Restart => binaries().await?,
        };
        let pin = format!("--max-feature-level={}", self.level);
        let pin = (round == Round::PinnedUpgrade && node.name == "n1").then_some(pin.as_str());
        let status = node.stop_within(2 * HEAL_TIMEOUT).await?;
        ensure!(status.success(), "the node exited with {status}");
        if round == Round::Restart && node.name == "n1" {
            check_late_rollback(node).await?;
        }
        node.start_program(&version.rollcall, pin.as_slice())?;
        self.cluster.settled(FORM_TIMEOUT).await?;

        if round == Round::Upgrade && node.name == "n3" {
            self.level = FeatureLevel(11);
        }
        let level = feature_level(node).await?;
        ensure!(level == self.level, "the feature level is {level}, expected {}", self.level);
        Ok(())
    }

    async fn collect_calls(&mut self, round: Round, node: &Node) -> anyhow::Result<()> {
        for entry in self.fleet.results().await? {
            if entry.result == OK {
                self.replies += 1;
                continue;
            }
            let failure = format!(
                "{round:?} of {}: {} to {}: {}: {}",
                node.name, entry.caller, entry.device, entry.result, entry.detail
            );
            println!("{failure}");
            let kind = (entry.caller, entry.result);
            if round == Round::Baseline {
                self.baseline.insert(kind);
            } else if !self.baseline.contains(&kind) {
                self.failures.push(failure);
            }
        }
        Ok(())
    }
}

/// Checks that the release refuses the data of a higher feature level. The following checks show
/// that it has left the data intact.
async fn check_late_rollback(node: &Node) -> anyhow::Result<()> {
    node.start_program(&release().await?.binaries.rollcall, &[])?;
    let status = node.ended(FORM_TIMEOUT).await?;
    let log = node.output()?;
    let reason = format!("feature level {}", FeatureLevel::NEWEST);
    ensure!(!status.success() && log.contains(&reason), "the release should refuse {reason}: {log}");
    Ok(())
}

async fn feature_level(node: &Node) -> anyhow::Result<FeatureLevel> {
    Ok(FeatureLevel(node.api()?.cluster().await?.feature_level))
}

/// Stores access rules, policies and an enrolment token, and registers [`SLEEPER`].
async fn configure(cluster: &Cluster, cli: &ReleasedCli) -> anyhow::Result<()> {
    let rules = cluster.scratch().path().join("access.toml").display().to_string();
    cli.run(&["access", "set", &rules]).await?;
    cli.run(&["groups", "policy", GROUP, "--default-timeout", "25s"]).await?;
    cli.run(&["devices", "policy", "--record-ttl", "9days"]).await?;
    cli.run(&["enrol", "token", "unused", "--group", GROUP]).await?;
    cli.run(&["devices", "create", SLEEPER, "--group", GROUP]).await?;
    cluster.caught_up(HEAL_TIMEOUT).await
}

/// Reads the stored configuration, as the released CLI prints it.
async fn configuration(cli: &ReleasedCli) -> anyhow::Result<Vec<Value>> {
    let mut outputs = Vec::new();
    for [noun, verb] in [["access", "get"], ["groups", "policies"], ["devices", "policy"], ["enrol", "list"]]
    {
        // An overloaded node refuses lists.
        let read = async || cli.output(&[noun, verb, "--output", "json"]).await?.json();
        let mut output = wait_until("the node returns its configuration", HEAL_TIMEOUT, read).await?;
        if let Some(fields) = output.as_object_mut() {
            fields.remove("index");
        }
        outputs.push(output);
    }
    Ok(outputs)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn upgrade_and_rollback_under_load_lose_nothing() -> anyhow::Result<()> {
    let old = &release().await?.binaries;
    let cluster = ClusterPlan::of(3).secured().prepare().await?;
    for node in &cluster.nodes {
        node.start_program(&old.rollcall, &[])?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    let cli = ReleasedCli::new(&cluster).await?;
    configure(&cluster, &cli).await?;
    let fleet = Fleet::start(&cluster, &cli).await?;
    let configured = configuration(&cli).await?;
    let level = feature_level(&cluster.nodes[0]).await?;
    assert_eq!(level, FeatureLevel(10));
    println!("{}, level {level}: {:?} call {:?}", old.origin, fleet.callers, fleet.devices);
    let mut run = Run {
        cluster: &cluster,
        cli,
        writes: Writes::start(&cluster, &fleet.devices),
        fleet,
        level,
        queued: Vec::new(),
        baseline: BTreeSet::new(),
        failures: Vec::new(),
        replies: 0,
    };
    run.collect_calls(Round::Baseline, &cluster.nodes[0]).await?;

    for round in [Round::Baseline, Round::PinnedUpgrade, Round::Rollback, Round::Upgrade, Round::Restart] {
        Box::pin(run.round(round)).await.with_context(|| format!("round {round:?} failed"))?;
        for node in &cluster.nodes {
            let read = configuration(&run.cli.on(node)).await?;
            ensure!(
                read == configured,
                "after {round:?}, {} has {read:?}, expected {configured:?}",
                node.name
            );
        }
    }

    let sleeper = start_agent(&cluster, old, SLEEPER, &cluster.certificates()?.operator_flags())?;
    await_replies(&cluster, &run.queued).await?;
    let executions = check_executions(&cluster)?;
    ensure!(executions >= run.replies, "{} replies, but only {executions} executions", run.replies);
    ensure!(run.failures.is_empty(), "calls failed:\n{}", run.failures.join("\n"));
    drop((run, sleeper));
    cluster.finish().await
}
