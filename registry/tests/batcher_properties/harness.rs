//! Simulates the batchers of several nodes that share one log, with delayed proposals and delayed
//! applies.

use std::{collections::BTreeMap, sync::Arc};

use rollcall_registry::{
    batcher::core::{Batcher, Completion, Effect, Ticket},
    clock::BootInstant,
    commands::{
        ChangeKind, Command, FoundCluster, FoundingMember, NodeDown, NodeDownReason, NodeUp, OpenSession,
        SessionChange,
    },
    handle::{ChangeError, Opened},
    model::{
        event::Event,
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceKey, Epoch, Incarnation, InstanceId,
            LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        invariants,
        node::Addresses,
        profile::Profile,
        state::State,
    },
    view::Route,
};

pub(crate) const NODES: u64 = 3;
const DEVICES: u8 = 4;
const BASE: u64 = 1_000_000;

struct Node {
    core: Batcher,
    incarnation: Incarnation,
    /// The number of applied entries.
    applied: usize,
    running: Option<BatchNumber>,
}

pub(crate) struct Harness {
    state: State,
    log: Vec<(LogIndex, Vec<Event>)>,
    nodes: BTreeMap<u64, Node>,
    registrations: BTreeMap<u64, u64>,
    proposals: Vec<Arc<Command>>,
    now: BootInstant,
    /// The requested changes, by ticket. An open uses its ticket as its instance id.
    requested: BTreeMap<u64, SessionChange>,
    completed: BTreeMap<u64, Completion>,
}

fn device(number: u8) -> DeviceKey {
    DeviceKey::new("", &format!("d{}", number % DEVICES))
}

impl Harness {
    pub(crate) fn new() -> Self {
        let node = |id| Node {
            core: Batcher::new(NodeId(id)),
            incarnation: Incarnation(0),
            applied: 0,
            running: None,
        };
        let mut harness = Self {
            state: State::new(),
            log: Vec::new(),
            nodes: (1..=NODES).map(|id| (id, node(id))).collect(),
            registrations: BTreeMap::new(),
            proposals: Vec::new(),
            now: BootInstant::from_millis(1),
            requested: BTreeMap::new(),
            completed: BTreeMap::new(),
        };
        let member = |id: u64| FoundingMember {
            node: NodeId(id),
            name: format!("n{id}").into(),
            storage: StorageId(id.into()),
            addresses: Addresses::default(),
        };
        harness.write(&Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(1),
            members: (1..=NODES).map(member).collect(),
            token_key: [3; 32],
            epoch_base: BASE,
            registration: Default::default(),
        }));
        harness
    }

    fn write(&mut self, command: &Command) {
        let index = LogIndex(self.log.len() as u64 + 1);
        let applied = self.state.apply(index, command);
        self.log.push((index, applied.events));
        invariants::check(&self.state).unwrap();
    }

    pub(crate) fn open(&mut self, node: u64, number: u8, timeout_ms: u64) {
        let instance = InstanceId(self.requested.len() as u64 + 1);
        let open = OpenSession {
            instance,
            attach_number: AttachNumber(1),
            profile: Arc::new(Profile::new(["g"], [], ["echo"], 1)),
            remote_addr: "".into(),
            only_if: None,
        };
        self.submit(node, SessionChange { device: device(number), kind: ChangeKind::Open(open) }, timeout_ms);
    }

    /// Closes the device's session, or a nonexistent one.
    pub(crate) fn close(&mut self, node: u64, number: u8, waits: bool) {
        let device = device(number);
        let epoch = self.session(&device).map_or(Epoch(BASE), |(_, epoch)| epoch);
        let change = SessionChange { device, kind: ChangeKind::Close(epoch, Default::default()) };
        if waits {
            self.submit(node, change, 5_000);
        } else {
            self.nodes.get_mut(&node).unwrap().core.submit(change, None, BootInstant::default());
        }
    }

    fn submit(&mut self, node: u64, change: SessionChange, timeout_ms: u64) {
        let ticket = self.requested.len() as u64 + 1;
        let deadline = self.now + std::time::Duration::from_millis(timeout_ms);
        self.requested.insert(ticket, change.clone());
        self.nodes.get_mut(&node).unwrap().core.submit(change, Some(Ticket(ticket)), deadline);
    }

    fn session(&self, device: &DeviceKey) -> Option<(InstanceId, Epoch)> {
        match self.state.view().route(&device.namespace, &device.device) {
            Route::Held { session, .. } => Some((session.instance, session.epoch)),
            _ => None,
        }
    }

    pub(crate) fn commit(&mut self, pick: usize, keep: bool) {
        if self.proposals.is_empty() {
            return;
        }
        let at = pick % self.proposals.len();
        let command = Arc::clone(&self.proposals[at]);
        if !keep {
            self.proposals.remove(at);
        }
        self.write(&command);
    }

    pub(crate) fn lose(&mut self, pick: usize) {
        if !self.proposals.is_empty() {
            self.proposals.remove(pick % self.proposals.len());
        }
    }

    /// Ends the node's current proposal. The reported result does not have to be accurate.
    pub(crate) fn end_proposal(&mut self, node: u64, committed: bool) {
        let node = self.nodes.get_mut(&node).unwrap();
        if let Some(number) = node.running.take() {
            node.core.proposal_ended(number, committed, self.now);
        }
    }

    pub(crate) fn register(&mut self, node: u64) {
        let registration = self.registrations.entry(node).or_default();
        *registration += 1;
        let up = NodeUp {
            node: NodeId(node),
            storage: StorageId(node.into()),
            boot: BootCounter(1),
            registration: RegistrationCounter(*registration),
            addresses: Addresses::default(),
            version: "".into(),
            at: UnixMillis(0),
            feature_level: FeatureLevel::NEWEST,
        };
        self.write(&Command::NodeUp(up));
    }

    pub(crate) fn lapse(&mut self, node: u64) {
        let incarnation = self.state.view().node(NodeId(node)).unwrap().incarnation;
        let down = NodeDown {
            node: NodeId(node),
            incarnation,
            reason: NodeDownReason::LeaseLapsed,
            at: UnixMillis(0),
            min_log_position: None,
        };
        self.write(&Command::NodeDown(down));
    }

    pub(crate) fn apply(&mut self, node: u64, entries: usize) {
        for _ in 0..entries {
            let at = self.nodes[&node].applied;
            let Some((_, events)) = self.log.get(at) else { return };
            let events = events.clone();
            self.nodes.get_mut(&node).unwrap().applied += 1;
            for event in &events {
                self.observe(node, event);
            }
        }
    }

    /// Passes an event to a node's batcher, as `LocalObserver` does.
    fn observe(&mut self, id: u64, event: &Event) {
        let node = self.nodes.get_mut(&id).unwrap();
        let mut effects = Vec::new();
        match event {
            Event::NodeUp { node: up, incarnation } if up.0 == id => {
                node.incarnation = *incarnation;
                node.core.registered(*incarnation, &mut effects);
            }
            Event::NodeDown { node: down, incarnation, .. }
                if down.0 == id && node.incarnation == *incarnation =>
            {
                node.incarnation = Incarnation(0);
                node.core.lapsed(&mut effects);
            }
            Event::BatchApplied(outcome)
                if outcome.node.0 == id && outcome.incarnation == node.incarnation =>
            {
                node.core.applied(outcome, |index, at| Epoch::new(BASE, index, at), &mut effects);
            }
            _ => {}
        }
        self.run_effects(id, effects);
    }

    pub(crate) fn install_snapshot(&mut self, id: u64) {
        self.nodes.get_mut(&id).unwrap().applied = self.log.len();
        let batches: Vec<_> = self.state.last_batches().map(Event::BatchApplied).collect();
        for batch in &batches {
            self.observe(id, batch);
        }
        let view = self.state.view().node(NodeId(id)).unwrap();
        let (node, incarnation, held) = (NodeId(id), view.incarnation, self.nodes[&id].incarnation);
        match view.up {
            true if incarnation != held => self.observe(id, &Event::NodeUp { node, incarnation }),
            false if held != Incarnation(0) => {
                self.observe(
                    id,
                    &Event::NodeDown {
                        node,
                        incarnation: held,
                        sessions: 0,
                        at: UnixMillis(0),
                        stopped: false,
                    },
                );
            }
            _ => {}
        }
    }

    pub(crate) fn advance(&mut self, millis: u64) {
        self.now = self.now + std::time::Duration::from_millis(millis);
        for id in 1..=NODES {
            let mut effects = Vec::new();
            self.nodes.get_mut(&id).unwrap().core.poll(self.now, &mut effects);
            self.run_effects(id, effects);
        }
    }

    fn run_effects(&mut self, id: u64, effects: Vec<Effect>) {
        let mut proposed = 0;
        for effect in effects {
            match effect {
                Effect::Propose(command) => {
                    let Command::Batch(batch) = &*command else { panic!("not a batch: {command}") };
                    self.nodes.get_mut(&id).unwrap().running = Some(batch.number);
                    self.proposals.push(command);
                    proposed += 1;
                }
                Effect::Complete(Ticket(ticket), completion) => {
                    let earlier = self.completed.insert(ticket, completion);
                    assert_eq!(earlier, None, "ticket {ticket} was completed twice");
                }
            }
        }
        assert!(proposed <= 1, "batcher should propose at most one batch at a time");
    }

    /// Registers all nodes, then commits and applies proposals until no change is pending.
    pub(crate) fn settle(&mut self) {
        for id in 1..=NODES {
            if !self.state.view().node(NodeId(id)).unwrap().up {
                self.register(id);
            }
        }
        for _ in 0..1_000 {
            for id in 1..=NODES {
                self.apply(id, usize::MAX);
                self.end_proposal(id, false);
            }
            self.advance(600);
            while !self.proposals.is_empty() {
                self.commit(0, false);
            }
            let caught_up = self.nodes.values().all(|node| node.applied == self.log.len());
            if caught_up && self.nodes.values().all(|node| node.core.pending() == 0) {
                return;
            }
        }
        panic!("changes are still pending after settling");
    }

    fn opened(&self, ticket: u64) -> Vec<Opened> {
        let events =
            self.log.iter().flat_map(|(index, events)| events.iter().map(move |event| (index, event)));
        let opened = events.filter_map(|(index, event)| match event {
            Event::Opened { session, .. } if session.instance.0 == ticket => {
                Some(Opened { epoch: session.epoch, index: *index })
            }
            _ => None,
        });
        opened.collect()
    }

    fn closed(&self, device: &DeviceKey, epoch: Epoch, at: LogIndex) -> bool {
        let events = |range: std::ops::RangeInclusive<LogIndex>| {
            let entries = self.log.iter().filter(move |(index, _)| range.contains(index));
            entries.flat_map(|(_, events)| events)
        };
        let completed = events(at..=at).any(|event| {
            matches!(event, Event::Closed { device: which, session, .. } if which == device && session.epoch == epoch)
        });
        // There is no close event if the session had already ended with its node.
        let holder = events(LogIndex(0)..=at).find_map(|event| match event {
            Event::Opened { session, .. } if session.epoch == epoch => {
                Some((session.node, session.incarnation))
            }
            _ => None,
        });
        let ended_with_node = || {
            events(LogIndex(0)..=at).any(|event| {
                matches!(event, Event::NodeDown { node, incarnation, .. } if Some((*node, *incarnation)) == holder)
            })
        };
        completed || ended_with_node()
    }

    /// Checks that no change took effect twice and that every result is consistent with the log.
    pub(crate) fn check_history(&self) {
        for (&ticket, change) in &self.requested {
            let opened = match change.kind {
                ChangeKind::Open(_) => self.opened(ticket),
                ChangeKind::Close(_, _) | ChangeKind::Update(..) => Vec::new(),
            };
            assert!(opened.len() <= 1, "ticket {ticket} was opened {} times", opened.len());
            match (self.completed.get(&ticket), &change.kind) {
                (Some(Completion::Done(completed)), ChangeKind::Open(_)) => assert_eq!(opened, [*completed]),
                (Some(Completion::Done(completed)), ChangeKind::Close(epoch, _)) => {
                    assert!(
                        self.closed(&change.device, *epoch, completed.index),
                        "ticket {ticket} succeeded without closing a session"
                    );
                }
                (Some(Completion::Failed(ChangeError::Refused(_))), _) => {
                    assert!(opened.is_empty(), "ticket {ticket} was refused but opened a session");
                }
                _ => {}
            }
        }
    }

    pub(crate) fn check_settled(&self) {
        self.check_history();
        for ticket in self.requested.keys() {
            assert!(self.completed.contains_key(ticket), "ticket {ticket} was never completed");
        }
        for number in 0..DEVICES {
            let Some((instance, epoch)) = self.session(&device(number)) else { continue };
            let completed = self.completed.get(&instance.0);
            assert!(
                matches!(completed, Some(Completion::Done(opened)) if opened.epoch == epoch),
                "session of device {number} does not match the result {completed:?}"
            );
        }
    }
}
