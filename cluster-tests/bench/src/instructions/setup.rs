//! Starts the processes under callgrind, sends batches of calls through them, and measures the cost
//! per call.

use std::path::Path;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cluster, ClusterPlan, Node, Process, binaries, wait_until};

use super::{
    callgrind::{Counter, Counts, launcher},
    scenario::{Scenario, Station},
};
use crate::{
    children::Helper,
    limits::{COUNTED_CALLS, COUNTED_START},
};

/// The running processes and their counters.
pub(super) struct Setup {
    /// Ordered along the path of a call.
    counters: Vec<(Station, Counter)>,
    caller: Helper,
    _devices: Option<Helper>,
    _nodes: Vec<Process>,
    cluster: Cluster,
}

impl Setup {
    /// Starts everything [on one thread](super::one_thread).
    pub(super) async fn one_thread() -> anyhow::Result<Self> {
        let cluster = prepare().await?;
        let profile = cluster.scratch().directory("profiles")?.join(Station::Whole.name());
        let mut arguments = vec!["one-thread".to_owned()];
        for node in &cluster.nodes {
            arguments.push(serde_json::to_string(&node.arguments())?);
        }
        let mut caller = Helper::start_by(&launcher(&profile), &arguments)?;
        caller.expect("ready").await?;
        let counters = vec![(
            Station::Whole,
            Counter::begin(caller.pid().context("the caller process has exited")?, profile)?,
        )];
        Ok(Self { counters, caller, _devices: None, _nodes: Vec::new(), cluster })
    }

    /// Starts two nodes, an agent and a caller under callgrind, and a third node as the leader.
    pub(super) async fn apart() -> anyhow::Result<Self> {
        let cluster = prepare().await?;
        let directory = cluster.scratch().directory("profiles")?;
        let profile = |station: Station| directory.join(station.name());
        cluster.nodes[2].start()?;
        let nodes = vec![
            start_node(&cluster.nodes[0], &profile(Station::Entry)).await?,
            start_node(&cluster.nodes[1], &profile(Station::Holder)).await?,
        ];
        for node in &cluster.nodes {
            wait_until("a node under callgrind is ready", COUNTED_START, async || {
                let (status, body) = node.get("/readyz").await?;
                ensure!(status == 200, "{} is not ready: {status} {body}", node.name);
                Ok(())
            })
            .await?;
        }
        let servers = [cluster.nodes[0].device_url(), cluster.nodes[1].device_url()];
        let mut devices =
            Helper::start_by(&launcher(&profile(Station::Agent)), &["devices", &servers[0], &servers[1]])?;
        devices.expect("attached").await?;
        let mut caller =
            Helper::start_by(&launcher(&profile(Station::Caller)), &["caller", &cluster.nodes[0].api_url()])?;
        caller.expect("ready").await?;
        let counter = |pid: Option<u32>, station| {
            anyhow::Ok((
                station,
                Counter::begin(pid.context("the profiled process has exited")?, profile(station))?,
            ))
        };
        let counters = vec![
            counter(caller.pid(), Station::Caller)?,
            counter(Some(nodes[0].pid()), Station::Entry)?,
            counter(Some(nodes[1].pid()), Station::Holder)?,
            counter(devices.pid(), Station::Agent)?,
        ];
        Ok(Self { counters, caller, _devices: Some(devices), _nodes: nodes, cluster })
    }

    /// Returns the cost of one call in each process on its path. Saves the profiles of the long run
    /// in `keep`.
    pub(super) async fn measure(
        &mut self,
        scenario: &Scenario,
        keep: Option<&Path>,
    ) -> anyhow::Result<Vec<(Station, Counts)>> {
        let short = COUNTED_CALLS.max(4 * scenario.in_flight);
        let long = 4 * short;
        // Warm up, so that tables and buffers have grown before the measurement.
        self.run(scenario, short, None).await?;
        let before = self.run(scenario, short, None).await?;
        let after = self.run(scenario, long, keep).await?;
        let both = after.into_iter().zip(before);
        Ok(both
            .map(|((station, after), (_, before))| (station, (after - before).per(long - short)))
            .collect())
    }

    /// Sends `calls` calls and returns the counts of each process.
    async fn run(
        &mut self,
        scenario: &Scenario,
        calls: usize,
        keep: Option<&Path>,
    ) -> anyhow::Result<Vec<(Station, Counts)>> {
        self.caller.send(&scenario.order(calls)).await?;
        self.caller.expect("done").await?;
        let passed = self.counters.iter().filter(|(station, _)| scenario.passes(*station));
        let counts = passed.map(|(station, counter)| {
            let keep = keep.map(|directory| directory.join(scenario.file(*station)));
            Ok((*station, counter.take(keep.as_deref())?))
        });
        counts.collect()
    }

    pub(super) async fn finish(self) -> anyhow::Result<()> {
        self.cluster.finish().await
    }
}

async fn prepare() -> anyhow::Result<Cluster> {
    let plan = ClusterPlan::of(3).beside_another();
    // Callgrind slows execution about 50 times, so nodes must keep serving after losing their
    // lease.
    plan.flag("isolation", "serve_all").flag("heartbeat-interval", "60s").prepare().await
}

async fn start_node(node: &Node, profile: &Path) -> anyhow::Result<Process> {
    let program = binaries().await?.rollcall.display().to_string();
    let line = [launcher(profile), vec![program], node.arguments()].concat();
    let (env, arguments) = line.split_first().context("the command line is empty")?;
    Process::spawn(&node.name, Path::new(env), arguments, &node.logs().join(format!("{}.log", node.name)))
}
