//! The simulated cluster, which owns the machines, network and workloads, advances simulated time,
//! and checks the invariants that must hold at every step.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Result;
use rollcall_cluster_tests::{history::Journal, invariants::Violation};
use rollcall_registry::{ClusterStatus, model::ids::NodeId, storage::memory::SyncPolicy};
use tempfile::TempDir;

use crate::{
    applied_log::AppliedLog,
    callers::Callers,
    clients::Clients,
    devices::Devices,
    faults::Fault,
    isolation::LongIsolation,
    limits::{DISK_DELAY, MAX_STEPS_PER_ADVANCE, STEP, STEPS_PER_CHECK},
    machine::{LeaseClaim, Machine},
    network::{CrashKind, LinkState, Network},
    node::NodeSetup,
    outcome::Coverage,
    rng::SeededRng,
    scenario::{Mutation, Scenario},
    trace::Trace,
};

/// A simulated cluster.
pub(crate) struct Cluster {
    pub(crate) now: Duration,
    /// The time at which fault injection started.
    pub(crate) faults_since: Duration,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    pub(crate) applied_log: AppliedLog,
    pub(crate) clients: Clients,
    pub(crate) devices: Devices,
    pub(crate) callers: Callers,
    /// The calls, executions and sessions observed by callers and devices.
    pub(crate) journal: Arc<Journal>,
    /// The journal's clock, in microseconds.
    clock: Arc<AtomicU64>,
    pub(crate) trace: Trace,
    pub(crate) coverage: Coverage,
    steps: u64,
    /// The leaders, with their terms.
    leaders: BTreeSet<(u64, NodeId)>,
    violations: Vec<Violation>,
    /// The machines' data directories. Must be dropped last.
    _dir: TempDir,
}

impl Cluster {
    /// Creates the machines for `scenario`, without starting their nodes.
    pub(crate) fn new(scenario: &Scenario, machines: usize, trace: Trace) -> Result<Self> {
        // Use a memory file system if possible, because nodes sync their files.
        let dir = tempfile::Builder::new().prefix("rollcall-simulation").tempdir_in(temp_root())?;
        let seed = scenario.seed;
        let network = Network::new(SeededRng::of(seed, 1), trace.clone());
        let applied_log = AppliedLog::new(network.clone(), trace.clone());
        let policy =
            if scenario.mutation == Mutation::DisksClaim { SyncPolicy::Lying } else { SyncPolicy::Manual };
        let mut clocks = SeededRng::of(seed, 2);
        let machine = |number: usize| {
            let setup = NodeSetup {
                machine: number,
                machines,
                dir: dir.path().join(format!("m{number}")),
                network: network.clone(),
                applied_log: applied_log.clone(),
                mutation: scenario.mutation,
                heartbeat: scenario.heartbeat(),
            };
            let mut machine = Machine::new(setup, policy, SeededRng::of(seed, 10 + number as u64));
            machine.rate = clocks.between(0.99, 1.01);
            if number == LongIsolation::of(seed).machine {
                machine.rate = scenario.mutation.isolated_clock_rate().unwrap_or(machine.rate);
            }
            machine
        };
        let machines = (0..machines).map(machine).collect();
        let clients =
            Clients::new(SeededRng::of(seed, 3), network.clone(), applied_log.clone(), trace.clone());
        let clock = Arc::new(AtomicU64::new(0));
        let journal = Arc::new(Journal::simulated(Arc::clone(&clock)));
        Ok(Self {
            now: Duration::ZERO,
            faults_since: Duration::ZERO,
            machines,
            network,
            applied_log,
            clients,
            devices: Devices::new(scenario, Arc::clone(&journal), trace.clone()),
            callers: Callers::new(SeededRng::of(seed, 9), Arc::clone(&journal), trace.clone()),
            journal,
            clock,
            trace,
            coverage: Coverage::default(),
            steps: 0,
            leaders: BTreeSet::new(),
            violations: Vec::new(),
            _dir: dir,
        })
    }

    /// Advances time by one step, or by several if all machines are idle.
    pub(crate) fn step(&mut self) {
        self.now += STEP * self.quiet_steps();
        let now = self.now;
        self.clock.store(u64::try_from(now.as_micros()).unwrap_or(u64::MAX), Relaxed);
        self.network.advance(now);
        self.devices.step(now, &self.machines);
        let claims: Vec<_> = self.machines.iter_mut().map(|machine| machine.step(now)).collect();
        claims.iter().flatten().for_each(|claim| self.check_lease(claim));
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_CHECK) {
            (0..self.machines.len()).for_each(|machine| self.check_node(machine));
        }
    }

    /// Returns the number of time steps until the next message arrives, clamped to
    /// `1..=MAX_STEPS_PER_ADVANCE`.
    fn quiet_steps(&self) -> u32 {
        if self.machines.iter().any(|machine| machine.is_busy(self.now)) {
            return 1;
        }
        let arrivals = [self.network.next(), self.devices.next()].into_iter().flatten().min();
        let quiet = arrivals.map_or(Duration::MAX, |at| at.saturating_sub(self.now));
        (1..MAX_STEPS_PER_ADVANCE).find(|steps| STEP * *steps >= quiet).unwrap_or(MAX_STEPS_PER_ADVANCE)
    }

    /// Returns the cluster status reported by the node on `machine`, or `None` if it is down or
    /// paused.
    pub(crate) fn status(&self, machine: usize) -> Option<ClusterStatus> {
        let machine = &self.machines[machine];
        if !machine.is_running(self.now) {
            return None;
        }
        machine.inspect(|node| node.registry.status())
    }

    fn check_lease(&mut self, claim: &LeaseClaim) {
        let LeaseClaim { node, incarnation, holds_lease } = *claim;
        let ended =
            self.applied_log.ended(node, incarnation).filter(|since| holds_lease && *since < self.now);
        if let Some(since) = ended {
            let now = self.now;
            let what = format!(
                "at {now:?} node {node} holds the lease of its incarnation {incarnation}, which ended at {since:?}"
            );
            self.violation("no_lease_outlives_its_life", what);
        }
    }

    fn check_node(&mut self, machine: usize) {
        let Some(status) = self.status(machine) else { return };
        let node = status.node;
        if status.leader == Some(node) && node != NodeId(0) {
            // A term may have several successive leaders, because openraft orders leaders by term
            // and node ID.
            self.leaders.insert((status.term, node));
        }
        if let Some(why) = self.machines[machine].end() {
            self.violation("no_node_stops_by_itself", format!("machine {machine}: {why}"));
        }
    }

    fn violation(&mut self, invariant: &'static str, what: String) {
        // Report each invariant only once, because a violation usually persists.
        if !self.violations.iter().any(|violation| violation.invariant == invariant) {
            self.trace.record(self.now, format_args!("VIOLATION {invariant}: {what}"));
            self.violations.push(Violation::of(invariant, what));
        }
    }

    /// Applies a fault, or ends one.
    pub(crate) fn apply(&mut self, fault: Fault) {
        self.trace.record(self.now, format_args!("fault {fault:?}"));
        match fault {
            Fault::Link(from, to, link) => self.network.set(from, to, link),
            Fault::Crash(machine, kind) => self.crash(machine, kind),
            Fault::Start(machine) => self.start(machine),
            Fault::Pause(machine, lasts) => {
                let machine = &mut self.machines[machine];
                machine.paused_until = machine.paused_until.max(self.now + lasts);
                self.coverage.pauses += 1;
            }
            Fault::Disk(machine, takes) => self.machines[machine].set_disk_delay(takes, self.now),
            Fault::Device(device, fault) => self.devices.inject(device, fault, self.now),
            Fault::Compact(machine) => drop(self.machines[machine].spawn(|node| async move {
                // Compaction may fail because of other faults.
                let _ = node.registry.compact_log().await;
            })),
        }
    }

    fn crash(&mut self, machine: usize, kind: CrashKind) {
        if !self.machines[machine].has_node() {
            return;
        }
        // Tokio drops a runtime's tasks in an order that depends on process-wide task IDs, so the
        // resulting trace lines must be sorted.
        let lost = self.trace.in_order(self.now, || self.machines[machine].crash(kind));
        self.machines[machine].paused_until = self.now;
        self.devices.crashed(machine, kind);
        self.trace.record(self.now, format_args!("machine {machine} lost {lost} writes"));
        self.coverage.crashes += 1;
        self.coverage.lost_writes += lost as u64;
    }

    pub(crate) fn start(&mut self, machine: usize) {
        if self.machines[machine].has_node() {
            return;
        }
        if let Err(error) = self.machines[machine].start(self.now) {
            self.violation("no_node_stops_by_itself", format!("{error:#}"));
        }
    }

    /// Ends all faults of links, disks and machines.
    pub(crate) fn heal(&mut self) {
        for machine in 0..self.machines.len() {
            for other in 0..self.machines.len() {
                self.apply(Fault::Link(machine, other, LinkState::default()));
            }
            self.apply(Fault::Disk(machine, DISK_DELAY));
            self.machines[machine].paused_until = self.machines[machine].paused_until.min(self.now);
            self.start(machine);
        }
    }

    /// Returns the violations found so far.
    pub(crate) fn violations(&self) -> Vec<Violation> {
        [self.violations.clone(), self.applied_log.take_violations(), self.clients.violations()].concat()
    }

    /// Returns the event counts so far.
    pub(crate) fn coverage(&self) -> Coverage {
        Coverage {
            leaders: self.leaders.len() as u64,
            cut_messages: self.network.cut_messages(),
            incarnations_ended: self.applied_log.incarnations_ended(),
            snapshots: self.applied_log.snapshots(),
            ..self.coverage
        }
    }
}

fn temp_root() -> std::path::PathBuf {
    let memory = std::path::PathBuf::from("/dev/shm");
    if memory.is_dir() { memory } else { std::env::temp_dir() }
}
