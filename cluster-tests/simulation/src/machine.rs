//! A simulated machine: a clock, a disk and the process of one node.
//!
//! The process is a single-threaded tokio runtime with paused time. Each step runs it until its
//! clock reaches the simulated time, scaled by the machine's clock rate. A crash drops the runtime
//! and discards unsynced writes.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use rollcall_registry::{
    Registrar,
    model::ids::{Incarnation, NodeId},
    simulation::run_in,
    storage::{MemoryDisk, memory::SyncPolicy},
};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
    time::{Instant, advance, sleep_until},
};

use crate::{
    environment::NodeEnvironment,
    limits::{DISK_DELAY, MAX_STEPS_PER_ADVANCE, STEP},
    network::CrashKind,
    node::{End, Node, NodeSetup},
    rng::SeededRng,
};

/// If a machine's clock lags behind simulated time by more than this, the machine was paused, and
/// its clock jumps forward.
const JUMP: Duration = Duration::from_millis(100);

/// A node's own view of its lease.
pub(crate) struct LeaseClaim {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) holds_lease: bool,
}

/// A running node process.
struct NodeProcess {
    runtime: Runtime,
    environment: Rc<NodeEnvironment>,
    node: Node,
    /// The simulated time at which the process started.
    since: Duration,
    end: End,
}

pub(crate) struct Machine {
    /// The clock rate relative to simulated time.
    pub(crate) rate: f64,
    /// The maximum latency of a disk sync.
    disk_takes: Duration,
    /// The time until which the machine is paused.
    pub(crate) paused_until: Duration,
    setup: NodeSetup,
    disk: MemoryDisk,
    /// Whether tasks were spawned on the node since the last step.
    has_new_work: Cell<bool>,
    syncs_at: Option<Duration>,
    rng: SeededRng,
    process: Option<NodeProcess>,
}

impl Machine {
    pub(crate) fn new(setup: NodeSetup, policy: SyncPolicy, rng: SeededRng) -> Self {
        Self {
            rate: 1.0,
            disk_takes: DISK_DELAY,
            paused_until: Duration::ZERO,
            setup,
            disk: MemoryDisk::new(policy),
            has_new_work: Cell::new(false),
            syncs_at: None,
            rng,
            process: None,
        }
    }

    /// Sets the maximum latency of a disk sync, which also bounds the sync in progress.
    pub(crate) fn set_disk_delay(&mut self, takes: Duration, now: Duration) {
        self.disk_takes = takes;
        self.syncs_at = self.syncs_at.map(|at| at.min(now + takes));
    }

    /// Returns `true` if the node's process exists, whether running or paused.
    pub(crate) fn has_node(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the error that made the node stop unexpectedly, if any.
    pub(crate) fn end(&self) -> Option<String> {
        self.process.as_ref().and_then(|process| process.end.lock().clone())
    }

    /// Returns `true` if the node is up and not paused.
    pub(crate) fn is_running(&self, now: Duration) -> bool {
        self.process.is_some() && self.paused_until <= now
    }

    /// Returns `true` if the node has new tasks, or unsynced writes that may complete soon.
    pub(crate) fn is_busy(&self, now: Duration) -> bool {
        let may_sync = self.disk.unsynced() > 0
            && self.syncs_at.is_none_or(|at| at <= now + STEP * MAX_STEPS_PER_ADVANCE);
        self.is_running(now) && (self.has_new_work.get() || may_sync)
    }

    /// Starts the node.
    ///
    /// # Errors
    /// Fails if the data directory cannot be opened or belongs to another node.
    pub(crate) fn start(&mut self, now: Duration) -> Result<()> {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let environment = Rc::new(NodeEnvironment {
            machine: self.setup.machine,
            network: self.setup.network.clone(),
            disk: self.disk.clone(),
            rng: RefCell::new(SeededRng::of(self.rng.next_u64(), 0)),
            mutation: self.setup.mutation,
            booted: Duration::from_secs(1_000) + now.mul_f64(self.rate),
            begun: Default::default(),
        });
        let end = End::default();
        let node = run_in(environment.clone(), || {
            runtime.block_on(async {
                environment.age();
                self.setup.start(Arc::clone(&end)).await
            })
        });
        let node = node.with_context(|| format!("machine {} failed to start", self.setup.machine))?;
        self.process = Some(NodeProcess { runtime, environment, node, since: now, end });
        self.syncs_at = None;
        Ok(())
    }

    /// Kills the node and discards its unsynced writes. Returns the number of lost writes.
    pub(crate) fn crash(&mut self, kind: CrashKind) -> usize {
        let Some(process) = self.process.take() else { return 0 };
        self.setup.network.crashed(self.setup.machine, kind);
        let lost = self.disk.unsynced();
        self.disk.crash();
        run_in(process.environment.clone(), || {
            // Drain the router to break the reference cycles between sessions and connections,
            // which would keep the data directory open.
            process.runtime.block_on(process.node.router.drain(Duration::ZERO));
            // Dropping the runtime cancels all of the node's tasks.
            drop(process.node);
            drop(process.runtime);
        });
        lost
    }

    /// Spawns a task on the node. Returns `None` if the node is down.
    pub(crate) fn spawn<F>(&self, work: impl FnOnce(Node) -> F) -> Option<JoinHandle<()>>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let process = self.process.as_ref()?;
        self.has_new_work.set(true);
        Some(run_in(process.environment.clone(), || process.runtime.spawn(work(process.node.clone()))))
    }

    /// Calls `inspect` in the node's runtime and environment. Returns `None` if the node is down.
    pub(crate) fn inspect<T>(&self, inspect: impl FnOnce(&Node) -> T) -> Option<T> {
        let process = self.process.as_ref()?;
        Some(run_in(process.environment.clone(), || {
            process.runtime.block_on(async { inspect(&process.node) })
        }))
    }

    /// Runs the node until the simulated time `now`, and returns its view of its lease.
    pub(crate) fn step(&mut self, now: Duration) -> Option<LeaseClaim> {
        if !self.is_running(now) {
            return None;
        }
        let syncs = self.is_synced(now);
        self.has_new_work.set(false);
        let process = self.process.as_ref()?;
        let age = now.saturating_sub(process.since).mul_f64(self.rate);
        let (disk, environment) = (&self.disk, &process.environment);
        let run_step = async {
            if syncs {
                disk.sync();
            }
            let behind = age.saturating_sub(environment.age());
            if behind > JUMP {
                advance(behind - STEP).await;
            }
            let now = Instant::now();
            sleep_until(now + age.saturating_sub(environment.age())).await;
            let registry = &process.node.registry;
            LeaseClaim {
                node: registry.node(),
                incarnation: registry.incarnation(),
                holds_lease: registry.lease_held(),
            }
        };
        Some(run_in(environment.clone(), || process.runtime.block_on(run_step)))
    }

    /// Returns `true` if a pending disk sync completes by `now`.
    fn is_synced(&mut self, now: Duration) -> bool {
        if self.disk.unsynced() == 0 {
            self.syncs_at = None;
            return false;
        }
        let takes = self.disk_takes;
        let at = *self.syncs_at.get_or_insert_with(|| now + self.rng.duration(takes / 8, takes));
        let is_done = at <= now;
        if is_done {
            self.syncs_at = None;
        }
        is_done
    }
}

impl Drop for Machine {
    /// Frees the node's memory and files, because one process runs thousands of seeds.
    fn drop(&mut self) {
        // A second panic would abort the process before it reports the first.
        if !std::thread::panicking() {
            self.crash(CrashKind::Process);
        }
    }
}
