//! Runs the phases of a soak test: warm-up, baseline measurement, churn and final measurement.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use rand::{SeedableRng, rngs::StdRng};
use rollcall_proto::api::{RegistryPolicy, UpdateRegistryPolicyRequest};
use rollcall_registry::limits::WATCH_HISTORY;
use tokio::time::{Instant, sleep_until};

use super::{
    ChurnEvent, Comparison, Levelling, NodeUsage, Resource, TIMEOUT,
    churn::{Churn, Targets, restart_node},
    compare,
    idle::{idle_usage, transfer_leadership_to},
    progress::Progress,
};
use crate::{Cluster, ClusterPlan, HEAL_TIMEOUT, wait_until};

/// The retention of detached devices' records, short enough that most expire during the churn.
const RECORD_TTL: prost_types::Duration = prost_types::Duration { seconds: 2, nanos: 0 };
/// The target interval between node restarts.
const RESTART_INTERVAL: Duration = Duration::from_secs(300);
/// The minimum number of restarts per churn phase: one kill and one graceful stop.
const MIN_RESTARTS: u32 = 2;
/// The minimum time per restart. Shorter phases have no restarts.
const MIN_TIME_PER_RESTART: Duration = Duration::from_secs(5);
/// Makes glibc's allocator return freed memory, for nodes built without jemalloc. By default it
/// keeps an arena per thread and, once a large payload has been freed, retains allocations of that
/// size. Resident memory would then reflect peak rather than current usage.
const RETURN_MEMORY: [(&str, &str); 3] =
    [("MALLOC_ARENA_MAX", "2"), ("MALLOC_MMAP_THRESHOLD_", "131072"), ("MALLOC_TRIM_THRESHOLD_", "131072")];
/// The shortest churn in which each third has both kinds of restart, and restarts both nodes. In a
/// shorter one, the thirds have different loads.
const STEADY_CHURN: Duration = RESTART_INTERVAL.saturating_mul(9);

/// The durations and load of a soak test.
#[derive(Debug, Clone)]
pub struct Soak {
    /// The seed for all random choices.
    pub seed: u64,
    /// The duration of the measured churn.
    pub churn: Duration,
    /// The duration of the churn before the baseline measurement.
    pub warm_up: Duration,
    /// How long nodes are sampled once nothing is pending.
    pub quiet: Duration,
    /// The number of record changes made up front to fill the watch history.
    pub history: usize,
    /// The number of long-lived devices.
    pub devices: u32,
    /// The maximum time between two churn events of one device.
    pub stay: Duration,
    pub calls_per_second: u32,
    /// Divides the rates that depend on neither `devices` nor `calls_per_second`. Device commands are
    /// exempt, because they must reach their retention limit in time.
    pub slowdown: u32,
    /// The interval between the samples under load.
    pub line: Duration,
    /// The path of the progress file.
    pub progress: PathBuf,
}

impl Soak {
    /// Returns the standard configuration. The other phases add 12 to 27 minutes to `churn`.
    pub fn lasting(churn: Duration, seed: u64, progress: PathBuf) -> Self {
        Self {
            seed,
            churn,
            // Ended commands take 12 minutes to reach their retention limit, and the heap levels off soon
            // afterwards. An earlier baseline would count that as growth.
            warm_up: (churn / 6).clamp(Duration::from_secs(300), Duration::from_secs(1_200)),
            // Longer than the two minutes for which nodes retain idempotent calls.
            quiet: Duration::from_secs(150),
            history: WATCH_HISTORY,
            devices: 200,
            stay: Duration::from_secs(60),
            calls_per_second: 200,
            slowdown: 1,
            line: Duration::from_secs(10),
            progress,
        }
    }

    /// Returns a 20-second configuration that exercises every kind of churn, but cannot detect slow
    /// growth.
    pub fn brief(seed: u64, progress: PathBuf) -> Self {
        Self {
            churn: Duration::from_secs(20),
            warm_up: Duration::from_secs(3),
            // Longer than the five seconds between refreshes of the nodes' gauges.
            quiet: Duration::from_secs(6),
            history: 1_000,
            devices: 40,
            stay: Duration::from_secs(5),
            calls_per_second: 50,
            slowdown: 2,
            line: Duration::from_secs(2),
            ..Self::lasting(Duration::ZERO, seed, progress)
        }
    }
}

/// The results of a soak test.
#[derive(Debug, Clone)]
pub struct SoakReport {
    /// Every node's resources before and after.
    pub compared: Vec<Comparison>,
    /// The gauges of pending work that were not zero at the end, each prefixed with its node's
    /// name.
    pub pending: Vec<String>,
    /// The resource trends under load.
    pub trends: Vec<Levelling>,
    /// The kinds of event that ceased before the last third, which would make a leak level off.
    pub stalled: Vec<ChurnEvent>,
    /// The count of each kind of event.
    pub happened: BTreeMap<ChurnEvent, u64>,
}

impl SoakReport {
    /// Describes each resource that grew and each gauge that is still pending.
    pub fn grown(&self) -> Vec<String> {
        let compared = self.compared.iter().filter(|one| one.has_grown()).map(|one| {
            let Comparison { node, resource, before, after, .. } = one;
            format!("{node}: {resource} grew from {} to {}", resource.show(*before), resource.show(*after))
        });
        let trends = self.trends.iter().filter(|trend| !trend.is_level()).map(Levelling::to_string);
        compared.chain(self.pending.iter().cloned()).chain(trends).collect()
    }

    /// Returns the kinds of event that never occurred, and so were not tested.
    pub fn missing(&self) -> Vec<ChurnEvent> {
        self.happened.iter().filter(|(_, times)| **times == 0).map(|(what, _)| *what).collect()
    }

    /// Returns whether every kind of event occurred and nothing grew.
    pub fn is_green(&self) -> bool {
        self.grown().is_empty() && self.missing().is_empty() && self.stalled.is_empty()
    }

    /// Summarizes the result in one line, listing any growth and missing events.
    pub fn verdict(&self) -> String {
        let missing = self.missing().into_iter().map(|what| format!("there were no {what}"));
        let stalled = self.stalled.iter().map(|what| format!("there were no {what} in the last third"));
        match self.grown().into_iter().chain(missing).chain(stalled).collect::<Vec<_>>() {
            wrong if wrong.is_empty() => {
                "all resources levelled off and returned to their baseline".to_owned()
            }
            wrong => wrong.join("; "),
        }
    }
}

/// Returns the plan for the soak cluster: three nodes with TLS, as in production, and short
/// heartbeats.
pub fn cluster_plan() -> ClusterPlan {
    let plan = ClusterPlan::of(3).secured().advertised();
    let plan = plan.flag("heartbeat-interval", "1s").flag("resume-window", "5s").flag("drain-grace", "5s");
    let plan = plan.flag("mqtt-addr", "127.0.0.1:0").flag("mqtt-tls-proxies", "127.0.0.1/32");
    RETURN_MEMORY.iter().fold(plan, |plan, (name, value)| plan.variable(name, value))
}

impl Soak {
    /// Starts a cluster from `cluster_plan` and runs all phases.
    pub async fn run(&self, cluster_plan: ClusterPlan) -> anyhow::Result<SoakReport> {
        let cluster = cluster_plan.start().await?;
        let targets = Arc::new(Targets::of(&cluster, self.slowdown).await?);
        let mut rng = StdRng::seed_from_u64(self.seed);
        let mut progress = Progress::begin(&self.progress)?;
        set_policy_under_each_leader(&cluster).await?;
        targets.fill_histories(self.history).await?;
        progress.head("warm-up")?;
        self.churn(self.warm_up, &cluster, &targets, &mut progress, &mut rng).await?;
        let before = idle_usage(&cluster, targets.survivor(), self.quiet).await?;
        eprintln!("workload of the warm-up: {:?}", targets.tally.take());
        progress.head("churn")?;
        let begun = Instant::now();
        self.churn(self.churn, &cluster, &targets, &mut progress, &mut rng).await?;
        let churn = begun.elapsed();
        eprintln!("failed calls by reason, including the warm-up: {:?}", targets.tally.failures());
        let stalled = targets.tally.stalled(churn.max(STEADY_CHURN) / 3);
        let after = idle_usage(&cluster, targets.survivor(), self.quiet).await?;
        let soaked = SoakReport {
            compared: before.iter().zip(&after).flat_map(|(one, two)| compare(one, two, churn)).collect(),
            pending: after.iter().flat_map(NodeUsage::left_behind).collect(),
            trends: self.trends(&cluster, progress.samples()),
            stalled,
            happened: targets.tally.take(),
        };
        cluster.check_health()?;
        if soaked.grown().is_empty() {
            cluster.finish().await?;
        }
        Ok(soaked)
    }

    /// Returns the trends that must be level. Below [`STEADY_CHURN`], those are only the memory and data
    /// directory of the node that is never restarted.
    fn trends(&self, cluster: &Cluster, samples: &[NodeUsage]) -> Vec<Levelling> {
        let (nodes, resources) = if self.churn >= STEADY_CHURN {
            (&cluster.nodes[..], &Levelling::RESOURCES[..])
        } else {
            (&cluster.nodes[..1], &[Resource::Memory, Resource::Data][..])
        };
        let pairs = nodes.iter().flat_map(|node| resources.iter().map(move |resource| (node, *resource)));
        pairs.filter_map(|(node, resource)| Levelling::of(&node.name, resource, samples)).collect()
    }

    /// Runs the workload and node restarts for `length`, then deletes leftover records.
    async fn churn(
        &self,
        length: Duration,
        cluster: &Cluster,
        targets: &Arc<Targets>,
        progress: &mut Progress,
        rng: &mut StdRng,
    ) -> anyhow::Result<()> {
        let (churn, begun) = (Churn::begin(targets, self, rng), Instant::now());
        let restarts = async {
            for (number, at) in restarts(length).into_iter().enumerate() {
                sleep_until(begun + at).await;
                restart_node(cluster, targets, number).await?;
            }
            sleep_until(begun + length).await;
            // On a slow machine, restarts can take up all of a short phase. Ignore a timeout, because
            // the report lists the missing events.
            if !restarts(length).is_empty() {
                let _ = wait_until("every kind of event has occurred", HEAL_TIMEOUT, async || {
                    anyhow::ensure!(targets.tally.is_complete(), "some are missing");
                    Ok(())
                })
                .await;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            lost = restarts => lost?,
            failed = progress.follow(&cluster.nodes, self.line) => failed?,
        }
        churn.end().await;
        cluster.caught_up(TIMEOUT).await?;
        targets.tidy_up().await
    }
}

/// Sets the registry policy through every node under every leader, ending with the first node.
///
/// The repetition opens the connections to and from each leader. They stay open after its term, so a
/// baseline without them would count later changes of leader as growth.
async fn set_policy_under_each_leader(cluster: &Cluster) -> anyhow::Result<()> {
    let policy = Some(RegistryPolicy { registration: 0, record_ttl: Some(RECORD_TTL) });
    for leader in cluster.nodes.iter().rev() {
        transfer_leadership_to(cluster, leader).await?;
        for node in &cluster.nodes {
            node.api()?.registry.update_registry_policy(UpdateRegistryPolicyRequest { policy }).await?;
        }
        cluster.caught_up(TIMEOUT).await?;
    }
    Ok(())
}

/// Returns the restart times for a churn phase: the midpoints of equal intervals.
fn restarts(length: Duration) -> Vec<Duration> {
    let parts =
        u32::try_from(length.as_secs() / RESTART_INTERVAL.as_secs()).unwrap_or(u32::MAX).max(MIN_RESTARTS);
    let part = length / parts;
    if part < MIN_TIME_PER_RESTART {
        return Vec::new();
    }
    (0..parts).map(|number| part / 2 + part * number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_loss_occurs_every_five_minutes_and_at_least_twice() {
        let seconds = |length| -> Vec<u64> {
            restarts(Duration::from_secs(length)).into_iter().map(|at| at.as_secs()).collect()
        };
        assert!(seconds(3).is_empty());
        assert_eq!(seconds(20), [5, 15]);
        assert_eq!(seconds(3_600).len(), 12);
        assert_eq!(seconds(3_600)[..2], [150, 450]);
    }
}
