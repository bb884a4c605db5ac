//! The I/O driver of the scheduler. It passes registry changes to the scheduler, and runs the
//! resulting attempts as tasks.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_registry::{
    Registrar,
    commands::DeviceCommandChange,
    limits::COMMANDS_PER_ENTRY,
    model::{
        device_command::{DeviceCommand, DeviceCommandState},
        ids::{DeviceCommandId, DeviceKey, Epoch, RolloutId},
    },
};
use tokio::{
    sync::{
        broadcast::{self, error::RecvError},
        mpsc, oneshot,
    },
    task::{self, JoinError, JoinSet, yield_now},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    attempt::{Attempts, Controls, Progress},
    change_writer,
    changes::CommandChanges,
    context::NodeContext,
    scheduler::{Context, Effect, End, Scheduler},
};
use crate::{
    access::AccessControl,
    calls::policy::AdmittedCommand,
    limits::{COMMAND_RETRY, COMMAND_SCAN, COMMAND_SCAN_DEVICES},
};

/// The number of slots for attempts in flight on this node. Fair sharing limits a single group to
/// 4,500 of them. Each attempt takes a few KiB in addition to its payload, which it shares with the
/// registry.
pub(crate) const COMMANDS_IN_FLIGHT: u64 = 5_120;
/// How often an idle node checks for changed policies and publishes its usage.
const TICK: Duration = Duration::from_millis(500);

/// How often, and at what interval, a forced cancellation is offered to a session that is still opening.
const STOP_TRIES: u32 = 100;
const STOP_RETRY: Duration = Duration::from_millis(50);

/// The attempts in flight on this node, by namespace, as of the last [`TICK`].
pub(super) type InFlight = Arc<Mutex<Vec<(CompactString, u64)>>>;

/// The task that delivers commands to this node's devices until the node drains.
pub(super) struct Delivery {
    attempts: Arc<Attempts>,
    context: NodeContext,
    scheduler: Scheduler,
    running: HashMap<DeviceCommandId, Running>,
    tasks: JoinSet<End>,
    /// The command of each task, needed to clean up after a task that panics.
    commands: HashMap<task::Id, Arc<DeviceCommand>>,
    /// Unbounded, but each attempt in flight sends at most two messages.
    progress: mpsc::UnboundedReceiver<(Arc<DeviceCommand>, Progress)>,
    progress_sender: mpsc::UnboundedSender<(Arc<DeviceCommand>, Progress)>,
    /// For each blocked command, the rule that blocks it, until that is recorded in the registry.
    holds: HashMap<DeviceCommandId, Arc<str>>,
    /// The task that is recording a batch of `holds`, if any.
    hold_writer: JoinSet<()>,
    scan: Scan,
    /// The rollouts whose devices must be woken, from `next_release` on.
    released: BTreeSet<RolloutId>,
    next_release: Instant,
    /// The unsent commands of released rollouts whose devices have yet to be woken, last first. Their
    /// order is random, unlike that of a scan, so that a wave is a fair sample of the group.
    to_wake: Vec<Arc<DeviceCommand>>,
    in_flight: InFlight,
    next_tick: Instant,
}

/// The sending side of an attempt's [`Controls`].
struct Running {
    release: Option<oneshot::Sender<()>>,
    cancelled: CancellationToken,
    denied: CancellationToken,
}

/// A pass over all devices that have commands, a batch at a time.
struct Scan {
    /// The last device of the previous batch.
    after: Option<DeviceKey>,
    is_in_flight: bool,
    /// When the next pass begins, once this one is complete.
    next_at: Instant,
}

impl Delivery {
    pub(super) fn new(attempts: Attempts, access: AccessControl, in_flight: InFlight) -> Self {
        let context = NodeContext::new(
            attempts.cluster.clone(),
            attempts.router.clone(),
            attempts.policies.clone(),
            Arc::clone(&attempts.gates),
            access,
        );
        let (progress_sender, progress) = mpsc::unbounded_channel();
        let now = Instant::now();
        Self {
            attempts: Arc::new(attempts),
            context,
            scheduler: Scheduler::new(COMMANDS_IN_FLIGHT),
            running: HashMap::new(),
            tasks: JoinSet::new(),
            commands: HashMap::new(),
            progress,
            progress_sender,
            holds: HashMap::new(),
            hold_writer: JoinSet::new(),
            scan: Scan { after: None, is_in_flight: false, next_at: now },
            released: BTreeSet::new(),
            next_release: now,
            to_wake: Vec::new(),
            in_flight,
            next_tick: now,
        }
    }

    /// Delivers commands until `draining` is cancelled, and then waits for the remaining attempts
    /// to end.
    pub(super) async fn run(
        mut self,
        mut changes: broadcast::Receiver<Arc<CommandChanges>>,
        draining: CancellationToken,
    ) {
        loop {
            let wake_at = self.step();
            tokio::select! {
                received = changes.recv() => match received {
                    Ok(changes) => self.apply(&changes),
                    Err(RecvError::Lagged(_)) => self.catch_up(),
                    Err(RecvError::Closed) => break,
                },
                Some((command, progress)) = self.progress.recv() => self.progressed(&command, progress),
                Some(ended) = self.tasks.join_next_with_id() => self.ended(ended),
                devices = self.attempts.gates.unparked() => {
                    for device in &devices {
                        self.scheduler.wake(device, &self.context, Instant::now());
                    }
                }
                Some(_) = self.hold_writer.join_next() => {}
                () = yield_now(), if self.scan.is_in_flight => self.scan_batch(),
                () = yield_now(), if !self.to_wake.is_empty() => self.wake_batch(),
                () = sleep_until(wake_at) => {}
                () = draining.cancelled() => break,
            }
        }
        // Withdraw the attempts that the scheduler has not yet released for sending. Their commands
        // are sent by the next node that the device attaches to.
        self.running.values_mut().for_each(|running| running.release = None);
        while !self.tasks.is_empty() {
            tokio::select! {
                _ = self.tasks.join_next() => {}
                Ok(_) | Err(RecvError::Lagged(_)) = changes.recv() => self.stop_cancelled(),
            }
        }
    }

    /// Performs all work that is due, and returns when to run again.
    fn step(&mut self) -> Instant {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            self.ended(ended);
        }
        let now = Instant::now();
        if self.context.reload_policies() {
            self.scheduler.policies_changed(now);
            self.scan.next_at = now;
            self.withdraw_denied();
        }
        if !self.scan.is_in_flight && self.scan.next_at <= now {
            self.scan = Scan { after: None, is_in_flight: true, next_at: now + COMMAND_SCAN };
            self.scheduler.forget_idle_lines(now);
            self.context.clear_caches();
        }
        if !self.released.is_empty() && self.to_wake.is_empty() && self.next_release <= now {
            self.next_release = now + TICK;
            let view = self.attempts.cluster.view();
            let rollouts = std::mem::take(&mut self.released).into_iter().filter_map(|id| view.rollout(id));
            let commands = rollouts.flat_map(|rollout| view.rollout_commands(&rollout));
            self.to_wake = commands.filter(|command| command.state == DeviceCommandState::Queued).collect();
            self.to_wake.reverse();
        }
        for effect in self.scheduler.poll(&mut self.context, now) {
            self.carry_out(effect);
        }
        self.record_holds();
        if self.next_tick <= now {
            self.next_tick = now + TICK;
            *self.in_flight.lock() = self.scheduler.in_flight();
        }
        self.scheduler.next_at().map_or(self.next_tick, |at| at.min(self.next_tick))
    }

    fn apply(&mut self, changes: &CommandChanges) {
        let now = Instant::now();
        if changes.all {
            self.catch_up();
        } else if changes.node_lost {
            self.scan.next_at = now;
        }
        for command in &changes.changed {
            if command.must_be_stopped() {
                self.stop_moved(command);
            }
            match self.running.get(&command.id) {
                // No wakeup is needed now: the scheduler re-evaluates the device when the attempt
                // ends.
                Some(running) => self.stop_if_unwanted(command, running),
                // The change only recorded another node's attempt or a blocking rule, so the
                // command cannot have become ready.
                None if command.pending_attempt().is_some() || command.held_by.is_some() => {}
                None => self.scheduler.wake(&command.device_key(), &self.context, now),
            }
        }
        for device in &changes.attached {
            self.visit(device, now);
        }
        let delivering = changes.rollouts.iter().filter(|rollout| rollout.is_delivering());
        self.released.extend(delivering.map(|rollout| rollout.id));
        if changes.rollouts.iter().any(|rollout| !rollout.is_delivering()) {
            self.stop_cancelled();
        }
    }

    /// Wakes a device, and stops the handlers of its cancelled commands.
    fn visit(&mut self, device: &DeviceKey, now: Instant) {
        self.scheduler.wake(device, &self.context, now);
        let view = self.attempts.cluster.view();
        view.device_commands_where(device, DeviceCommand::must_be_stopped)
            .iter()
            .for_each(|it| self.stop_moved(it));
    }

    /// Stops the handler of a cancelled command that the device received on an earlier connection, if
    /// this node holds the device now.
    fn stop_moved(&self, command: &DeviceCommand) {
        let cluster = &self.attempts.cluster;
        let session = cluster.view().device(&command.device_key()).and_then(|device| device.session);
        let Some(epoch) = session.filter(|session| session.node == cluster.node()).map(|it| it.epoch) else {
            return;
        };
        let (router, mark) = (&self.attempts.router, command.id.0);
        if !router.cancel_marked(epoch, mark) {
            let router = router.clone();
            tokio::spawn(async move {
                for _ in 0..STOP_TRIES {
                    sleep(STOP_RETRY).await;
                    if router.cancel_marked(epoch, mark) {
                        break;
                    }
                }
            });
        }
    }

    /// Stops the attempt of a cancelled command. If the command was cancelled without force or its
    /// rollout has stopped, only a first attempt that has not reached the device is withdrawn.
    fn stop_if_unwanted(&self, command: &DeviceCommand, running: &Running) {
        let rollout = || self.attempts.cluster.view().rollout_of(&command.request);
        if command.state == DeviceCommandState::Cancelled {
            running.cancelled.cancel();
        } else if (command.state, command.attempts) == (DeviceCommandState::Sent, 1)
            && (command.is_withdrawn || rollout().is_some_and(|rollout| !rollout.is_delivering()))
        {
            running.denied.cancel();
        }
    }

    /// Recovers from missed changes: rescans all devices, and stops commands that were cancelled in
    /// the meantime.
    fn catch_up(&mut self) {
        self.scan.next_at = Instant::now();
        self.stop_cancelled();
    }

    /// Applies [`Self::stop_if_unwanted`] to all attempts.
    fn stop_cancelled(&self) {
        let view = self.attempts.cluster.view();
        for (command, running) in &self.running {
            if let Some(known) = view.device_command(*command) {
                self.stop_if_unwanted(&known, running);
            }
        }
    }

    /// Stops the unsent attempts that a new rule denies.
    fn withdraw_denied(&self) {
        let denied = self.commands.values().filter(|command| self.context.is_denied(command));
        denied
            .filter_map(|command| self.running.get(&command.id))
            .for_each(|running| running.denied.cancel());
    }

    fn scan_batch(&mut self) {
        let view = self.attempts.cluster.view();
        let devices = view.devices_with_commands(self.scan.after.as_ref(), COMMAND_SCAN_DEVICES);
        self.scan.is_in_flight = devices.len() == COMMAND_SCAN_DEVICES;
        let now = Instant::now();
        devices.iter().for_each(|device| self.visit(device, now));
        self.scan.after = devices.into_iter().next_back();
    }

    fn wake_batch(&mut self) {
        let now = Instant::now();
        let batch = self.to_wake.split_off(self.to_wake.len().saturating_sub(COMMAND_SCAN_DEVICES));
        batch.iter().rev().for_each(|command| self.scheduler.wake(&command.device_key(), &self.context, now));
    }

    fn carry_out(&mut self, effect: Effect<AdmittedCommand>) {
        match effect {
            Effect::Begin { command, epoch, permit } => self.begin(command, epoch, permit),
            Effect::Release(command) => {
                if let Some(release) = self.take_release(command) {
                    // Fails if the attempt has ended meanwhile.
                    let _ = release.send(());
                }
            }
            Effect::Withdraw(command) => drop(self.take_release(command)),
            Effect::Held { command, rule } => {
                self.holds.insert(command, rule);
            }
        }
    }

    fn take_release(&mut self, command: DeviceCommandId) -> Option<oneshot::Sender<()>> {
        self.running.get_mut(&command)?.release.take()
    }

    fn begin(&mut self, command: Arc<DeviceCommand>, epoch: Epoch, permit: AdmittedCommand) {
        let (release, released) = oneshot::channel();
        let cancelled = CancellationToken::new();
        let denied = CancellationToken::new();
        self.holds.remove(&command.id);
        self.running.insert(
            command.id,
            Running { release: Some(release), cancelled: cancelled.clone(), denied: denied.clone() },
        );
        let controls = Controls { released, cancelled, denied, progress: self.progress_sender.clone() };
        let (attempts, of_task) = (Arc::clone(&self.attempts), Arc::clone(&command));
        let task = self.tasks.spawn(async move { attempts.run(&of_task, epoch, permit, controls).await });
        self.commands.insert(task.id(), command);
    }

    fn progressed(&mut self, command: &DeviceCommand, progress: Progress) {
        match progress {
            Progress::Started => self.scheduler.started(command, Instant::now()),
            Progress::Replied => self.scheduler.replied(command, Instant::now()),
        }
    }

    fn ended(&mut self, ended: Result<(task::Id, End), JoinError>) {
        // Drain progress first, so that it is not attributed to the command's next attempt.
        while let Ok((command, progress)) = self.progress.try_recv() {
            self.progressed(&command, progress);
        }
        let (task, end) = ended.unwrap_or_else(|panicked| (panicked.id(), End::Retry(COMMAND_RETRY)));
        let Some(command) = self.commands.remove(&task) else { return };
        self.running.remove(&command.id);
        self.scheduler.ended(&command, end, Instant::now());
    }

    /// Records the next batch of `holds` in the registry, so that every node can report which rule
    /// blocks a command.
    fn record_holds(&mut self) {
        if self.holds.is_empty() || !self.hold_writer.is_empty() {
            return;
        }
        let batch = self.holds.extract_if(|_, _| true).take(COMMANDS_PER_ENTRY);
        let changes = batch.map(|(command, rule)| DeviceCommandChange::Hold { command, rule }).collect();
        let cluster = self.attempts.cluster.clone();
        self.hold_writer.spawn(async move {
            if let Err(error) = change_writer::commit(&cluster, changes).await {
                tracing::debug!(%error, "failed to record the rules that hold device commands back; \
                    retrying at their next refusal");
            }
        });
    }
}
