//! A machine with a clock and a disk, and the process of its node.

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
    limits::{DISK_DELAY, STEP},
    network::CrashKind,
    node::{End, Node, NodeSetup},
    rng::SeededRng,
};

/// A machine that is behind by more than this was paused: its clock jumps.
const JUMP: Duration = Duration::from_millis(100);

/// The lease that a node believes to hold.
pub(crate) struct LeaseClaim {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) holds_lease: bool,
}

/// A process of a node.
struct NodeProcess {
    runtime: Runtime,
    environment: Rc<NodeEnvironment>,
    node: Node,
    /// The simulated time of its start.
    since: Duration,
    end: End,
}

/// A machine.
pub(crate) struct Machine {
    /// The speed of its clock.
    pub(crate) rate: f64,
    /// The longest delay of its disk.
    pub(crate) disk_takes: Duration,
    /// The end of its pause.
    pub(crate) paused_until: Duration,
    setup: NodeSetup,
    disk: MemoryDisk,
    /// True if tasks were spawned on its node since the last step.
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

    /// True if it has a node, running or paused.
    pub(crate) fn has_node(&self) -> bool {
        self.process.is_some()
    }

    /// The reason for which its node has stopped by itself.
    pub(crate) fn end(&self) -> Option<String> {
        self.process.as_ref().and_then(|process| process.end.lock().clone())
    }

    /// True if its node runs and is not paused.
    pub(crate) fn is_running(&self, now: Duration) -> bool {
        self.process.is_some() && self.paused_until <= now
    }

    /// True if it has something to do that does not wait for its clock.
    pub(crate) fn is_busy(&self, now: Duration) -> bool {
        self.is_running(now) && (self.has_new_work.get() || self.disk.unsynced() > 0)
    }

    /// Starts its node.
    ///
    /// # Errors
    /// The data folder cannot be opened, or belongs to another node.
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
        let node = node.with_context(|| format!("machine {} does not start", self.setup.machine))?;
        self.process = Some(NodeProcess { runtime, environment, node, since: now, end });
        self.syncs_at = None;
        Ok(())
    }

    /// Kills its node, and loses the writes that were not synced. Returns their number.
    pub(crate) fn crash(&mut self, kind: CrashKind) -> usize {
        let Some(process) = self.process.take() else { return 0 };
        self.setup.network.crashed(self.setup.machine, kind);
        let lost = self.disk.unsynced();
        self.disk.crash();
        run_in(process.environment.clone(), || {
            // Sessions and their connections refer to each other, and keep the node's folder open.
            process.runtime.block_on(process.node.router.drain(Duration::ZERO));
            // Ends all tasks of the node.
            drop(process.node);
            drop(process.runtime);
        });
        lost
    }

    /// Spawns a task on its node.
    pub(crate) fn spawn<F>(&self, work: impl FnOnce(Node) -> F) -> Option<JoinHandle<()>>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let process = self.process.as_ref()?;
        self.has_new_work.set(true);
        Some(run_in(process.environment.clone(), || process.runtime.spawn(work(process.node.clone()))))
    }

    /// Runs a function on its node.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let process = self.process.as_ref()?;
        Some(run_in(process.environment.clone(), || process.runtime.block_on(async { look(&process.node) })))
    }

    /// Lets its node run until the simulated time `now`. Returns the lease that the node then
    /// believes to hold.
    pub(crate) fn step(&mut self, now: Duration) -> Option<LeaseClaim> {
        if !self.is_running(now) {
            return None;
        }
        let syncs = self.is_synced(now);
        self.has_new_work.set(false);
        let process = self.process.as_ref()?;
        let age = now.saturating_sub(process.since).mul_f64(self.rate);
        let (disk, environment) = (&self.disk, &process.environment);
        let living = async {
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
        Some(run_in(environment.clone(), || process.runtime.block_on(living)))
    }

    /// True if its disk has completed a sync by now.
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
