//! A fake registrar backed by an in-memory log. Each entry is applied synchronously to every
//! replica, except those that the test holds back.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rollcall_registry::{
    ApplyObserver, ChangeError, Opened, ReadError, Registrar, RegistryView,
    commands::{Batch, ChangeKind, Command, OpenSession, SessionChange},
    model::{
        event::{BatchOutcome, Event},
        ids::{BatchNumber, DeviceKey, Epoch, Incarnation, LogIndex, NodeId, UnixMillis},
        profile::Profile,
        response::Response,
        session_end::Ending,
        state::{Applied, State},
    },
};

/// One node's copy of the registry state.
pub(crate) struct Replica {
    state: State,
    observer: Option<Arc<dyn ApplyObserver>>,
    held_back: Option<Vec<(LogIndex, Command)>>,
}

impl Replica {
    pub(crate) fn new(state: State) -> Self {
        Self { state, observer: None, held_back: None }
    }

    fn apply(&mut self, index: LogIndex, command: &Command) -> Applied {
        let applied = self.state.apply(index, command);
        if let Some(observer) = &self.observer {
            observer.applied(index, &applied.events);
        }
        applied
    }
}

struct Inner {
    index: LogIndex,
    replicas: Vec<Replica>,
    numbers: HashMap<NodeId, u64>,
}

/// The in-memory substitute for the Raft log, which owns all replicas.
pub(crate) struct Log {
    inner: Mutex<Inner>,
    /// Locked separately from `inner`, because observers read it while an entry is being applied.
    incarnations: Mutex<HashMap<NodeId, Incarnation>>,
    /// Closes that observers have requested while an entry was being applied.
    closes: Mutex<VecDeque<(NodeId, SessionChange)>>,
}

impl Log {
    pub(crate) fn new(replicas: Vec<Replica>) -> Self {
        let inner = Inner { index: LogIndex(0), replicas, numbers: HashMap::new() };
        Self { inner: Mutex::new(inner), incarnations: Mutex::default(), closes: Mutex::default() }
    }

    pub(crate) fn observe(&self, replica: usize, observer: Arc<dyn ApplyObserver>) {
        self.inner.lock().replicas[replica].observer = Some(observer);
    }

    pub(crate) fn append(&self, command: Command) -> (LogIndex, Applied) {
        let appended = self.append_to(&mut self.inner.lock(), command);
        self.append_closes();
        appended
    }

    /// Appends the queued closes, unless an entry is being applied.
    fn append_closes(&self) {
        while let Some(mut inner) = self.inner.try_lock() {
            let Some((node, close)) = self.closes.lock().pop_front() else { return };
            self.append_change(&mut inner, node, close);
        }
    }

    /// Stops applying entries to `replica` until `catch_up` is called.
    pub(crate) fn hold_back(&self, replica: usize) {
        self.inner.lock().replicas[replica].held_back = Some(Vec::new());
    }

    /// Applies the entries that `replica` missed while it was held back, and resumes replication.
    pub(crate) fn catch_up(&self, replica: usize) {
        let mut inner = self.inner.lock();
        let replica = &mut inner.replicas[replica];
        for (index, command) in replica.held_back.take().unwrap_or_default() {
            replica.apply(index, &command);
        }
        drop(inner);
        self.append_closes();
    }

    pub(crate) fn index(&self) -> LogIndex {
        self.inner.lock().index
    }

    pub(crate) fn incarnation(&self, node: NodeId) -> Incarnation {
        self.incarnations.lock().get(&node).copied().unwrap_or_default()
    }

    fn view(&self, replica: usize) -> RegistryView {
        self.inner.lock().replicas[replica].state.view()
    }

    /// Appends a batch from `node` that contains a single session change.
    pub(crate) fn change(&self, node: NodeId, device: DeviceKey, kind: ChangeKind) -> (LogIndex, Applied) {
        let appended = self.append_change(&mut self.inner.lock(), node, SessionChange { device, kind });
        self.append_closes();
        appended
    }

    fn append_change(&self, inner: &mut Inner, node: NodeId, change: SessionChange) -> (LogIndex, Applied) {
        let incarnation = self.incarnation(node);
        let number = inner.numbers.entry(node).or_default();
        *number += 1;
        let number = BatchNumber(*number);
        let changes = vec![change];
        self.append_to(inner, Command::Batch(Batch { node, incarnation, number, changes, at: UnixMillis(0) }))
    }

    fn append_to(&self, inner: &mut Inner, command: Command) -> (LogIndex, Applied) {
        inner.index = LogIndex(inner.index.0 + 1);
        let index = inner.index;
        // As in the real registry, update the incarnation before notifying the observers.
        if let Command::NodeUp(up) = &command {
            self.incarnations.lock().insert(up.node, Incarnation(index.0));
            inner.numbers.insert(up.node, 0);
        }
        let mut result = None;
        for replica in &mut inner.replicas {
            match &mut replica.held_back {
                Some(missed) => missed.push((index, command.clone())),
                None => result = Some(replica.apply(index, &command)),
            }
        }
        (index, result.expect("at least one replica should apply the entry"))
    }
}

/// One node's `Registrar`, with hooks for injecting faults.
pub(crate) struct FakeRegistrar {
    node: NodeId,
    log: Arc<Log>,
    view: RegistryView,
    /// The value that `lease_held` returns.
    pub(crate) leased: AtomicBool,
    /// The value that `voter_round_trip` returns.
    pub(crate) round_trip: Mutex<Duration>,
    /// If set, `open` fails with this error.
    pub(crate) refuse: Mutex<Option<ChangeError>>,
    /// A test can hold this lock to block `open`.
    pub(crate) gate: tokio::sync::Mutex<()>,
    /// A test can hold this lock to block `open` after its commit.
    pub(crate) committed_gate: tokio::sync::Mutex<()>,
}

impl FakeRegistrar {
    pub(crate) fn new(node: NodeId, log: Arc<Log>) -> Self {
        let view = log.view(node.0 as usize - 1);
        Self {
            node,
            log,
            view,
            leased: AtomicBool::new(true),
            round_trip: Mutex::default(),
            refuse: Mutex::new(None),
            committed_gate: tokio::sync::Mutex::default(),
            gate: tokio::sync::Mutex::new(()),
        }
    }

    fn outcome(applied: &Applied) -> Result<&BatchOutcome, ChangeError> {
        match &applied.response {
            Response::Batch(outcome) => match outcome.refused.first() {
                Some((_, rejection)) => Err(ChangeError::Refused(*rejection)),
                None => Ok(outcome),
            },
            _ => Err(ChangeError::Lapsed),
        }
    }
}

impl Registrar for FakeRegistrar {
    async fn open(&self, device: DeviceKey, open: OpenSession) -> Result<Opened, ChangeError> {
        let _gate = self.gate.lock().await;
        if let Some(error) = self.refuse.lock().clone() {
            return Err(error);
        }
        let (index, applied) = self.log.change(self.node, device, ChangeKind::Open(open));
        Self::outcome(&applied)?;
        let epoch = applied.events.iter().find_map(|event| match event {
            Event::Opened { session, .. } => Some(session.epoch),
            _ => None,
        });
        drop(self.committed_gate.lock().await);
        Ok(Opened { epoch: epoch.expect("successful open should emit an Opened event"), index })
    }

    async fn update(
        &self,
        device: DeviceKey,
        epoch: Epoch,
        profile: Arc<Profile>,
    ) -> Result<LogIndex, ChangeError> {
        let (index, applied) = self.log.change(self.node, device, ChangeKind::Update(epoch, profile));
        Self::outcome(&applied).map(|_| index)
    }

    fn close(&self, device: DeviceKey, epoch: Epoch, ending: Ending) {
        let close = SessionChange { device, kind: ChangeKind::Close(epoch, ending) };
        self.log.closes.lock().push_back((self.node, close));
        self.log.append_closes();
    }

    fn view(&self) -> &RegistryView {
        &self.view
    }

    fn node(&self) -> NodeId {
        self.node
    }

    fn incarnation(&self) -> Incarnation {
        self.log.incarnation(self.node)
    }

    fn voter_round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    fn lease_held(&self) -> bool {
        self.leased.load(Ordering::Relaxed)
    }

    async fn wait_applied(&self, index: LogIndex, patience: Duration) -> Result<(), ReadError> {
        let waited = tokio::time::timeout(patience, async {
            while self.view.applied_index() < index {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let behind = ReadError::Behind { applied: self.view.applied_index(), wanted: index };
        waited.await.map_err(|_| behind)
    }
}
