//! The journal of a run. Callers, devices and readers append to it, and the invariant checks read
//! it afterwards.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use rollcall_proto::api::{Command, InvokeRequest, Rollout};

use super::{
    Absence, CallRecord, Content, Ending, Execution, Observation, OwnershipRecord, ReplicaRead, RolloutRecord,
};

/// All records of one run. Runs are short, so the journal is unbounded.
#[derive(Debug)]
pub struct Journal {
    clock: Clock,
    begun_by_wall: SystemTime,
    calls: Mutex<Vec<CallRecord>>,
    processes: AtomicU64,
    executions: Mutex<Vec<Execution>>,
    owners: Mutex<Vec<OwnershipRecord>>,
    replicas: Mutex<Vec<ReplicaRead>>,
    newest_index: AtomicU64,
    absences: Mutex<Vec<Absence>>,
    commands: Mutex<Vec<Command>>,
    rollouts: Mutex<Vec<RolloutRecord>>,
}

/// The source of the time elapsed since the start of the run.
#[derive(Debug)]
enum Clock {
    Machine(Instant),
    /// In microseconds.
    Simulated(Arc<AtomicU64>),
}

/// A handle to the record of a pending call.
#[derive(Debug, Clone, Copy)]
pub struct OpenCall(usize);

impl Default for Journal {
    fn default() -> Self {
        Self::by(Clock::Machine(Instant::now()))
    }
}

impl Journal {
    /// Creates a journal that reads the time, in microseconds, from `clock`.
    pub fn simulated(clock: Arc<AtomicU64>) -> Self {
        Self::by(Clock::Simulated(clock))
    }

    fn by(clock: Clock) -> Self {
        Self {
            clock,
            begun_by_wall: SystemTime::now(),
            calls: Mutex::default(),
            processes: AtomicU64::new(1),
            executions: Mutex::default(),
            owners: Mutex::default(),
            replicas: Mutex::default(),
            newest_index: AtomicU64::default(),
            absences: Mutex::default(),
            commands: Mutex::default(),
            rollouts: Mutex::default(),
        }
    }

    /// Returns the time since the start of the run.
    pub fn now(&self) -> Duration {
        match &self.clock {
            Clock::Machine(begun) => begun.elapsed(),
            Clock::Simulated(micros) => Duration::from_micros(micros.load(Relaxed)),
        }
    }

    /// Returns the start of the run as a Unix timestamp.
    pub fn begun_by_wall(&self) -> Duration {
        self.begun_by_wall.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }

    /// Records that `request` is being sent through the node named `through`.
    pub fn sent(&self, request: &InvokeRequest, through: &str) -> OpenCall {
        let mut calls = self.calls.lock();
        calls.push(CallRecord {
            request_id: request.request_id.clone(),
            device_id: request.device_id.clone(),
            through: through.to_owned(),
            content: Content::of(&request.payload),
            idempotent: request.idempotent,
            sent_at: self.now(),
            ended: None,
        });
        OpenCall(calls.len() - 1)
    }

    /// Records the end of a call.
    pub fn ended(&self, call: OpenCall, ending: Ending) {
        let at = self.now();
        if let Some(record) = self.calls.lock().get_mut(call.0) {
            record.ended = Some((at, ending));
        }
    }

    /// Allocates an id for an agent instance.
    pub fn process(&self) -> u64 {
        self.processes.fetch_add(1, Relaxed)
    }

    /// Records that a handler has started in the agent instance `process`. Returns the execution's
    /// index, to be passed to [`Journal::finished`].
    pub fn started(&self, device_id: &str, process: u64, request_id: &str, epoch: u64) -> usize {
        let mut executions = self.executions.lock();
        executions.push(Execution {
            device_id: device_id.to_owned(),
            process,
            request_id: request_id.to_owned(),
            epoch,
            started_at: self.now(),
            ended_at: None,
        });
        executions.len() - 1
    }

    /// Records the end of an execution.
    pub fn finished(&self, execution: usize) {
        let at = self.now();
        if let Some(execution) = self.executions.lock().get_mut(execution) {
            execution.ended_at = Some(at);
        }
    }

    /// Records that the device discarded a call after its cancellation. The execution is assigned a
    /// new process id, because the device can no longer deduplicate the call.
    pub fn forgotten(&self, execution: usize) {
        let process = self.process();
        if let Some(execution) = self.executions.lock().get_mut(execution) {
            execution.process = process;
        }
    }

    /// Records the response to a read, attach or close that was sent at `from`.
    pub fn saw(&self, device_id: &str, from: Duration, observation: Observation) {
        let record = OwnershipRecord { device_id: device_id.to_owned(), from, to: self.now(), observation };
        self.owners.lock().push(record);
    }

    /// Records a read from a node's local replica.
    pub fn read(&self, observation: ReplicaRead) {
        self.newest_index.fetch_max(observation.index, Relaxed);
        self.replicas.lock().push(observation);
    }

    /// Returns the highest index that any replica has reported.
    pub fn newest_index(&self) -> u64 {
        self.newest_index.load(Relaxed)
    }

    /// Records that a device has attached again after having no session since `from`.
    pub fn was_away(&self, device_id: &str, from: Duration) {
        let absence = Absence { device_id: device_id.to_owned(), from, to: self.now() };
        self.absences.lock().push(absence);
    }

    /// Records the state of a device command, as a node has reported it.
    pub fn command_reported(&self, command: Command) {
        self.commands.lock().push(command);
    }

    /// Records a rollout once its operator has stopped following it.
    pub fn rolled_out(&self, rollout: RolloutRecord) {
        self.rollouts.lock().push(rollout);
    }

    /// Replaces the report of a recorded rollout.
    pub fn rollout_reported(&self, report: Rollout) {
        let mut rollouts = self.rollouts.lock();
        if let Some(record) = rollouts.iter_mut().find(|it| it.report.rollout_id == report.rollout_id) {
            record.report = report;
        }
    }

    /// Returns all reports of device commands, ordered by response time.
    pub fn commands(&self) -> Vec<Command> {
        self.commands.lock().clone()
    }

    pub fn rollouts(&self) -> Vec<RolloutRecord> {
        self.rollouts.lock().clone()
    }

    /// Returns the completed absences, ordered by end time.
    pub fn absences(&self) -> Vec<Absence> {
        self.absences.lock().clone()
    }

    /// Returns the replica reads, ordered by response time.
    pub fn replicas(&self) -> Vec<ReplicaRead> {
        self.replicas.lock().clone()
    }

    /// Returns the calls, ordered by send time.
    pub fn calls(&self) -> Vec<CallRecord> {
        self.calls.lock().clone()
    }

    /// Returns the executions, ordered by start time.
    pub fn executions(&self) -> Vec<Execution> {
        self.executions.lock().clone()
    }

    /// Returns the session observations, ordered by response time.
    pub fn owners(&self) -> Vec<OwnershipRecord> {
        self.owners.lock().clone()
    }
}
