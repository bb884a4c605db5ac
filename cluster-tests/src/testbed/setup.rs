//! Sets up a cluster that successive runs share. Each run gets new devices and a new journal.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::StdRng, seq::IteratorRandom};
use rollcall_agent::AgentState;
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::model::state::State;
use tokio::task::JoinHandle;

use super::{BackgroundTraffic, CommandTraffic, Environment, Load, LoadPlan, pending::all_disconnected};
use crate::{
    Cluster, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Network, Node, SPREAD_TIMEOUT, Scratch, SmallDisk,
    TestDevice, call, faults::distance::LongLink, history::Journal, wait_until,
};

/// The group of all devices.
pub const GROUP: &str = "stage";
const DEVICES_PER_NODE: usize = 2;
/// The node with the small disk in `Environment::SmallDisk`.
const SMALL: &str = "n3";
const SMALL_MEBIBYTES: u32 = 64;
/// The round trips in `Environment::Distant`.
const VOTER_ROUND_TRIP: Duration = Duration::from_millis(150);
const LEARNER_ROUND_TRIP: Duration = Duration::from_millis(300);
pub(super) const CAPACITY: u32 = 8;

/// A healthy cluster with devices on each node, and the journal of the current run.
#[derive(Debug)]
pub struct TestBed {
    pub cluster: Cluster,
    /// The devices. Each node starts with `DEVICES_PER_NODE`, and they may move to any node.
    pub devices: Vec<TestDevice>,
    /// The journal of the current run.
    pub journal: Arc<Journal>,
    /// Traffic that runs alongside the scenario.
    pub background: BackgroundTraffic,
    /// The device commands and rollouts, in the scenarios that start them.
    pub commands: CommandTraffic,
    /// The source of a scenario's random choices, seeded per run.
    pub rng: StdRng,
    /// Whether scenarios should use long fault durations.
    pub is_unhurried: bool,
    seed: u64,
    environment: Environment,
    pub(super) run: u32,
    /// The registry state after the previous run, or at the start of the first.
    pub(super) previous: Mutex<Option<State>>,
    disk: Option<(SmallDisk, Scratch)>,
    _long_links: Vec<LongLink>,
}

impl TestBed {
    /// Starts a cluster. Returns `None` if `environment` is unavailable on this machine.
    pub async fn set(environment: Environment, seed: u64) -> anyhow::Result<Option<Self>> {
        let disk = if environment == Environment::SmallDisk { small_disk()? } else { None };
        if environment == Environment::SmallDisk && disk.is_none() {
            return Ok(None);
        }
        let mut plan = environment.plan();
        if let Some((_, scratch)) = &disk {
            plan = plan.data_dir(SMALL, &scratch.path().join("small").join(SMALL));
        }
        let mut cluster = plan.prepare().await?;
        if environment.has_network() && cluster.network().is_none() {
            cluster.finish().await?;
            return Ok(None);
        }
        let long_links = if environment == Environment::Distant {
            start_apart(&mut cluster).await?
        } else {
            cluster.nodes.iter().try_for_each(|node| node.start())?;
            Vec::new()
        };
        cluster.settled(FORM_TIMEOUT).await?;
        let (devices, journal, background) = (Vec::new(), Arc::default(), BackgroundTraffic::default());
        let (rng, previous) = (StdRng::seed_from_u64(seed), Mutex::default());
        Ok(Some(Self {
            cluster,
            devices,
            journal,
            background,
            commands: CommandTraffic::default(),
            rng,
            is_unhurried: false,
            seed,
            environment,
            run: 0,
            previous,
            disk,
            _long_links: long_links,
        }))
    }

    /// Returns the node with the small disk, and that disk.
    pub fn small_disk(&self) -> anyhow::Result<(Arc<Node>, &SmallDisk)> {
        let (disk, _) = self.disk.as_ref().context("no node has a small disk")?;
        Ok((self.cluster.node(SMALL)?, disk))
    }

    pub fn environment(&self) -> Environment {
        self.environment
    }

    /// Starts a run with new devices, a new journal and `rng` seeded from `seed`.
    pub async fn begin(&mut self, seed: u64) -> anyhow::Result<()> {
        self.run += 1;
        self.commands = CommandTraffic::default();
        (self.rng, self.seed, self.journal) = (StdRng::seed_from_u64(seed), seed, Arc::default());
        join_all(self.devices.drain(..).map(TestDevice::shutdown)).await;
        self.cluster.settled(HEAL_TIMEOUT).await?;
        let urls = self.cluster.device_urls();
        let placements =
            (0..urls.len()).flat_map(|node| (0..DEVICES_PER_NODE).map(move |number| (node, number)));
        let attaching = placements.map(|(node, number)| {
            let mut servers = urls.clone();
            servers.rotate_left(node);
            let name = format!("run{}-n{}-{number}", self.run, node + 1);
            let builder = DeviceBuilder::new(&name, GROUP).capacity(CAPACITY).journal(&self.journal);
            async move { builder.attach(&servers).await }
        });
        self.devices = try_join_all(attaching).await?;
        self.background = BackgroundTraffic::begin(self.run, &self.cluster.running()).await?;
        self.background.open_streams(self.run, &self.cluster.running()).await?;
        self.cluster.caught_up(SPREAD_TIMEOUT).await?;
        if self.previous.get_mut().is_none() {
            *self.previous.get_mut() = Some(self.registry().await?.1);
        }
        Ok(())
    }

    /// Picks an element of the array based on the run's seed, so that consecutive seeds cycle
    /// through all elements.
    pub fn in_turn<T: Copy, const N: usize>(&self, of: [T; N]) -> T {
        const { assert!(N > 0, "cannot pick from an empty array") };
        of[(self.seed % N as u64) as usize]
    }

    pub fn device_ids(&self) -> Vec<String> {
        self.devices.iter().map(|device| device.device_id.clone()).collect()
    }

    /// Returns the ids of the devices whose agents report `node` as their holder.
    pub fn devices_on(&self, node: &str) -> Vec<String> {
        let is_there = |device: &&TestDevice| matches!(device.state(), AgentState::Attached { node: at, .. } if at == node);
        self.devices.iter().filter(is_there).map(|device| device.device_id.clone()).collect()
    }

    /// Returns the ids of the devices that are not attached to `node`.
    pub fn devices_not_on(&self, node: &str) -> Vec<String> {
        let there = self.devices_on(node);
        self.device_ids().into_iter().filter(|id| !there.contains(id)).collect()
    }

    /// Returns a random running follower.
    pub async fn follower(&mut self) -> anyhow::Result<Arc<Node>> {
        let leader = self.cluster.leader(HEAL_TIMEOUT).await?;
        let followers = self.cluster.running().into_iter().filter(|node| node.name != leader.name);
        followers.choose(&mut self.rng).context("there is no follower")
    }

    /// Returns the running nodes other than `node`.
    pub fn others(&self, node: &Node) -> Vec<Arc<Node>> {
        self.cluster.running().into_iter().filter(|other| other.name != node.name).collect()
    }

    /// Returns the virtual network. Fails if the environment has none.
    pub fn network(&self) -> anyhow::Result<&Network> {
        self.cluster.network().context("this environment has no virtual network")
    }

    /// Returns the IP addresses of `nodes`.
    pub fn addresses(nodes: &[Arc<Node>]) -> Vec<Ipv4Addr> {
        nodes.iter().map(|node| node.addresses.host).collect()
    }

    /// Starts callers, waits for replies through each entry point and adds the background traffic.
    pub async fn load(&self, plan: LoadPlan) -> anyhow::Result<Load> {
        let through = plan.through.clone();
        let mut load = Load::start(plan, self.journal.clone(), self.run)?.warmed_up().await?;
        self.background.join(&mut load, &through)?;
        Ok(load)
    }

    /// Sends a call of duration `length` to each of `devices`, and waits until all handlers are
    /// running.
    pub async fn sleep_calls(
        &self,
        through: &Node,
        devices: &[String],
        length: Duration,
    ) -> anyhow::Result<Vec<JoinHandle<()>>> {
        let mut sleep_calls = Vec::new();
        for (number, device) in devices.iter().enumerate() {
            let request_id = format!("nap-{}-{}-{number}-{device}", self.run, through.name);
            sleep_calls.push(self.send(through, sleep_call(device, request_id, length))?);
        }
        wait_until("the sleep calls are running", SPREAD_TIMEOUT, async || {
            let executions = self.journal.executions();
            for device in devices {
                let runs = executions.iter().any(|execution| {
                    execution.request_id.starts_with("nap-")
                        && execution.device_id == *device
                        && execution.ended_at.is_none()
                });
                ensure!(runs, "{device} is not running a sleep call");
            }
            Ok(())
        })
        .await?;
        Ok(sleep_calls)
    }

    /// Sends a call in the background and records it in the journal.
    pub fn send(&self, through: &Node, request: InvokeRequest) -> anyhow::Result<JoinHandle<()>> {
        let (api, journal) = (through.api()?, self.journal.clone());
        let open = journal.sent(&request, &through.name);
        Ok(tokio::spawn(async move {
            let ending = super::load::ending(api.call(request).await);
            journal.ended(open, ending);
        }))
    }

    /// Waits until the cluster has settled, all devices are attached and all replicas have caught
    /// up.
    pub async fn healed(&self) -> anyhow::Result<()> {
        self.cluster.settled(HEAL_TIMEOUT).await?;
        for device in &self.devices {
            device.attached(HEAL_TIMEOUT).await?;
        }
        self.cluster.caught_up(HEAL_TIMEOUT).await
    }

    /// Waits until each of `devices` has opened a session after `since`.
    pub async fn all_back(&self, devices: &[String], since: Duration) -> anyhow::Result<()> {
        wait_until("the devices are attached again", HEAL_TIMEOUT, async || {
            let back = self.back_after(devices, since).len();
            ensure!(back == devices.len(), "only {back} of {} devices have reattached", devices.len());
            Ok(())
        })
        .await
    }

    /// Returns the time from `since` to each device's next session. Devices without a new session
    /// are omitted.
    pub fn back_after(&self, devices: &[String], since: Duration) -> Vec<Duration> {
        let owners = self.journal.owners();
        let back = |device: &String| {
            let observations =
                owners.iter().filter(|record| record.device_id == *device && record.to > since);
            observations
                .filter(|record| matches!(record.observation, crate::history::Observation::Opened(_)))
                .map(|record| record.to.saturating_sub(since))
                .min()
        };
        devices.iter().filter_map(back).collect()
    }

    /// Returns each device's total time without a session after `since`.
    pub fn without_session(&self, since: Duration) -> Vec<Duration> {
        let absences = self.journal.absences();
        let of_device = |device: &TestDevice| {
            let device_absences = absences.iter().filter(|absence| absence.device_id == device.device_id);
            device_absences.map(|absence| absence.to.saturating_sub(absence.from.max(since))).sum()
        };
        self.devices.iter().map(of_device).collect()
    }

    /// Shuts down the devices and the cluster, and removes its data.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        join_all(self.devices.drain(..).map(TestDevice::shutdown)).await;
        self.background = BackgroundTraffic::default();
        self.commands = CommandTraffic::default();
        all_disconnected(&self.cluster).await?;
        self.cluster.finish().await?;
        match self.disk {
            Some((disk, scratch)) => {
                drop(disk);
                scratch.discard()
            }
            None => Ok(()),
        }
    }
}

/// Adds a learner, and starts every node with a long link in front of its peer port.
async fn start_apart(cluster: &mut Cluster) -> anyhow::Result<Vec<LongLink>> {
    let learner = cluster.add_node()?;
    let mut links = Vec::new();
    for node in &cluster.nodes {
        let (round_trip, role): (_, &[&str]) = if node.name == learner.name {
            (LEARNER_ROUND_TRIP, &["--never-votes"])
        } else {
            (VOTER_ROUND_TRIP, &[])
        };
        let link = LongLink::to(node.peer_addr(), round_trip).await?;
        node.start_with(&[&["--advertise-peer-addr", &link.address().to_string()], role].concat())?;
        links.push(link);
    }
    Ok(links)
}

/// Mounts a small tmpfs in a new scratch directory. Returns `None` if that is not permitted.
fn small_disk() -> anyhow::Result<Option<(SmallDisk, Scratch)>> {
    let scratch = Scratch::new("disk")?;
    match SmallDisk::mount(&scratch.path().join("small"), SMALL_MEBIBYTES)? {
        Some(disk) => Ok(Some((disk, scratch))),
        None => scratch.discard().map(|()| None),
    }
}

/// Builds a call whose handler sleeps for `length`.
pub fn sleep_call(device: &str, request_id: String, length: Duration) -> InvokeRequest {
    InvokeRequest {
        device_id: device.to_owned(),
        request_id,
        payload: Bytes::from(length.as_millis().to_string()),
        timeout: Some(prost_types::Duration { seconds: 20, nanos: 0 }),
        ..call(GROUP, "sleep")
    }
}
