//! Wraps a state and tracks the epochs, incarnations and batch numbers needed to build valid
//! commands.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_registry::{
    commands::{
        AdmitNode, Batch, ChangeDeviceCommands, ChangeKind, Command, DeleteDevice, DeviceCommandChange,
        EnrolDevice, Expect, FoundCluster, FoundingMember, InviteDevice, NodeDown, NodeDownReason, NodeUp,
        OpenSession, PutDevice, RaiseLevel, RemoveExpired, RemoveNode, RevokeEnrolment, SessionChange,
        SetAccessRules, SetGroupPolicy, SetPolicy, StoredRequest, Sweep,
    },
    model::{
        device_command::{DeviceCommandRequest, DeviceCommandResult},
        enrolment::{EnrolmentToken, PublicKey, Reuse, TokenDigest},
        event::Event,
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, AttemptId, BatchNumber, BootCounter, ClusterId, DeviceCommandId, DeviceKey, Epoch,
            Etag, Incarnation, InstanceId, LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        invariants::EpochHistory,
        node::Addresses,
        policy::{GroupPolicy, RegistrationMode},
        profile::Profile,
        response::Response,
        state::{Applied, State},
    },
    view::DeviceView,
};

use super::steps::{Change, CommandStep, DEVICES, Expecting, NODES, Newness, Registering, Step};

/// The test's record of a node.
#[derive(Debug, Clone, Default)]
struct Peer {
    boot: u64,
    registration: u64,
    incarnation: u64,
    number: u64,
}

/// A state and the log that produced it.
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) log: Vec<(LogIndex, Command)>,
    history: EpochHistory,
    peers: BTreeMap<u64, Peer>,
    epochs: BTreeMap<DeviceKey, Vec<Epoch>>,
    device_commands: Vec<DeviceCommandId>,
    pending_raise: Option<RaiseLevel>,
}

pub(crate) fn device(number: u8) -> DeviceKey {
    DeviceKey::new(if number.is_multiple_of(2) { "even" } else { "odd" }, &format!("device-{number}"))
}

fn profile(number: u8) -> Arc<Profile> {
    let groups: &[&str] = if number.is_multiple_of(2) { &["all", "even"] } else { &["all"] };
    let site = ["hz1", "hz2"][usize::from(number % 2)];
    let action = ["echo", "render"][usize::from(number / 3 % 2)];
    Arc::new(Profile::new(groups.iter().copied(), [("site", site)], [action], u32::from(number)))
}

fn expecting(expect: Expecting, current: Etag) -> Expect {
    match expect {
        Expecting::None => Expect::NoRecord,
        Expecting::Any => Expect::AnyRecord,
        Expecting::Current => Expect::Etag(current),
        Expecting::Stale => Expect::Etag(Etag(current.0.wrapping_add(1))),
    }
}

/// Returns the token for `device`, or the wildcard token.
fn token(device: Option<u8>) -> TokenDigest {
    TokenDigest([device.unwrap_or(u8::MAX); 32])
}

/// Builds a policy for a group in one of two namespaces. 0 ms means no timeout.
fn group_policy(group: u8, default_ms: u64, max_ms: u64) -> Command {
    let timeout = |ms| (ms != 0).then(|| Duration::from_millis(ms));
    Command::SetGroupPolicy(SetGroupPolicy {
        namespace: device(group).namespace,
        group: format!("group-{group}").into(),
        policy: GroupPolicy::with_timeouts(timeout(default_ms), timeout(max_ms)),
        expect: None,
    })
}

fn command_request(namespace: &str, number: usize, at: UnixMillis) -> DeviceCommandRequest {
    DeviceCommandRequest {
        namespace: namespace.into(),
        group: "all".into(),
        action: "echo".into(),
        key: format!("key-{}", number % 6).into(),
        payload: vec![7; number].into(),
        content_type: "".into(),
        metadata: Vec::new(),
        timeout: None,
        max_attempts: number as u32 % 3 + 1,
        created_at: at,
        expires_at: UnixMillis(at.0 + 10),
        sender: "".into(),
        sender_address: "".into(),
        options: None,
    }
}

impl World {
    /// Creates a cluster whose nodes are all up.
    pub(crate) fn new() -> Self {
        let mut world = Self {
            state: State::new(),
            log: Vec::new(),
            history: EpochHistory::default(),
            peers: (1..=NODES).map(|id| (id, Peer { boot: 1, ..Peer::default() })).collect(),
            epochs: BTreeMap::new(),
            device_commands: Vec::new(),
            pending_raise: None,
        };
        let member = |id: u64| FoundingMember {
            node: NodeId(id),
            name: format!("n{id}").into(),
            storage: StorageId(id.into()),
            addresses: Addresses::default(),
        };
        world.apply(Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(1),
            members: (1..=NODES).map(member).collect(),
            token_key: [3; 32],
            epoch_base: 10_000,
            registration: Default::default(),
        }));
        for node in 1..=NODES {
            world.step(&Step::Up { node, registration: Registering::Next });
        }
        world
    }

    /// Runs a step. Returns `None` if it produced no command.
    pub(crate) fn step(&mut self, step: &Step) -> Option<Applied> {
        let command = match step {
            Step::Up { node, registration } => self.up(*node, *registration),
            Step::Down { node, incarnation } => {
                let incarnation = self.incarnation(*node, *incarnation);
                Command::NodeDown(NodeDown {
                    node: NodeId(*node),
                    incarnation,
                    reason: NodeDownReason::LeaseLapsed,
                    min_log_position: None,
                    at: self.now(),
                })
            }
            Step::Batch { node, changes } => {
                let changes = changes.iter().map(|change| self.change(change)).collect();
                self.batch(*node, Newness::Current, 1, changes)
            }
            Step::RepeatBatch { node } => self.batch(*node, Newness::Current, 0, Vec::new()),
            Step::StrayBatch { node, incarnation, ahead } => {
                let open =
                    Change::Open { device: 0, instance: 9, attach_number: 9, profile: 0, only_if: None };
                let changes = vec![self.change(&open)];
                self.batch(*node, *incarnation, ahead * 2, changes)
            }
            Step::Admit { name, storage } => Command::AdmitNode(AdmitNode {
                name: format!("n{name}").into(),
                storage: StorageId(u128::from(*storage) * 100 + u128::from(*name)),
                addresses: Addresses { peer: format!("host-{storage}:7402"), ..Addresses::default() },
                feature_level: FeatureLevel((*storage).into()),
            }),
            Step::Remove { node } => {
                Command::RemoveNode(RemoveNode { node: NodeId(*node), at: self.now(), stays_out: false })
            }
            Step::Put { device: number, expect, etag, assign, enabled } => {
                self.put(*number, *expect, Etag(*etag), *assign, *enabled)
            }
            Step::Delete { device: number, expect } => {
                let device = device(*number);
                let etag = match self.expect(&device, *expect) {
                    Expect::NoRecord | Expect::AnyRecord => None,
                    Expect::Etag(etag) => Some(etag),
                };
                Command::DeleteDevice(DeleteDevice { device, etag })
            }
            Step::Policy { known } => {
                let mode = |known| if known { RegistrationMode::Known } else { RegistrationMode::Open };
                Command::SetPolicy(SetPolicy { registration: known.map(mode), record_ttl: None })
            }
            Step::GroupPolicy { group, default_ms, max_ms } => group_policy(*group, *default_ms, *max_ms),
            Step::AccessRules { expect, etag, text } => {
                let current = self.state.view().access_rules().map_or(Etag(77), |rules| rules.etag);
                let expect = expecting(*expect, current);
                // The text may be empty.
                let text = "x".repeat(usize::from(*text)).into();
                Command::SetAccessRules(SetAccessRules { expect, new_etag: Etag(*etag), text })
            }
            Step::Invite { device: number } => {
                let invitation = EnrolmentToken {
                    namespace: device(number.unwrap_or_default()).namespace,
                    device: number.map_or("*".into(), |number| device(number).device),
                    groups: vec!["all".into()],
                    until: UnixMillis(self.now().0 + 10),
                    since: self.now(),
                    reuse: (number.is_none() && self.now().0.is_multiple_of(2)).then(|| Reuse::new(3)),
                };
                Command::InviteDevice(InviteDevice { token: token(*number), invitation, at: self.now() })
            }
            Step::Enrol { device: number, for_any, key } => Command::EnrolDevice(EnrolDevice {
                token: token((!for_any).then_some(*number)),
                device: device(*number),
                key: if key % 2 == 0 { PublicKey::Ed25519([*key; 32]) } else { PublicKey::P256([4; 65]) },
                at: self.now(),
            }),
            Step::Revoke { device: number } => {
                Command::RevokeEnrolment(RevokeEnrolment::Device(device(*number)))
            }
            Step::CheckLevel => {
                self.pending_raise = self.check_levels();
                return None;
            }
            Step::RaiseLevel => Command::RaiseLevel(self.pending_raise.clone()?),
            Step::Expire { cutoff, at } => Command::RemoveExpired(RemoveExpired {
                cutoff: UnixMillis(*cutoff),
                at: UnixMillis(*at),
                devices: (0..DEVICES).map(device).collect(),
            }),
            Step::Sweep => {
                Command::Sweep(Sweep { rows: self.state.view().expired(None, usize::MAX).sessions })
            }
            Step::DeviceCommand { change, number } => self.device_command(*change, *number),
            Step::Other(command) => command.clone(),
            Step::Blank => {
                let index = LogIndex(self.state.applied_index().0 + 1);
                self.state.advance(index);
                return None;
            }
            Step::Restore => {
                self.restore();
                return None;
            }
        };
        Some(self.apply(command))
    }

    /// Applies the next entry, and updates the known epochs and batch numbers from its events.
    pub(crate) fn apply(&mut self, command: Command) -> Applied {
        let index = LogIndex(self.state.applied_index().0 + 1);
        let applied = self.state.apply(index, &command);
        self.log.push((index, command));
        self.history.observe(&applied.events).unwrap();
        for event in &applied.events {
            self.track_event(event);
        }
        applied
    }

    fn track_event(&mut self, event: &Event) {
        match event {
            Event::Opened { device, session, .. } => {
                self.epochs.entry(device.clone()).or_default().push(session.epoch);
            }
            Event::NodeUp { node, incarnation } => {
                let peer = self.peers.entry(node.0).or_default();
                (peer.incarnation, peer.number) = (incarnation.0, 0);
            }
            Event::DeviceCommands(commands) => {
                let new = commands.iter().filter(|command| !self.device_commands.contains(&command.id));
                let new: Vec<_> = new.map(|command| command.id).collect();
                self.device_commands.extend(new);
            }
            Event::BatchApplied(outcome) => {
                self.peers.entry(outcome.node.0).or_default().number = outcome.number.0;
            }
            _ => {}
        }
    }

    /// Builds a change, valid in the current state, for the device command with this number.
    fn device_command(&self, change: CommandStep, number: usize) -> Command {
        let (view, at) = (self.state.view(), self.now());
        let id = self.device_commands.get(number % self.device_commands.len().max(1));
        let command = id.copied().unwrap_or_default();
        let known = view.device_command(command);
        let attempt = known.as_ref().map_or(AttemptId(0), |known| known.last_attempt_id());
        let change = match change {
            CommandStep::Store => {
                let namespace = device(number as u8).namespace;
                let devices = (0..DEVICES).map(device).filter(|device| device.namespace == namespace);
                let devices = devices.map(|device| device.device).collect();
                let request = StoredRequest::New(Box::new(command_request(&namespace, number, at)));
                DeviceCommandChange::Store { request, devices }
            }
            CommandStep::Send => {
                let session = known.and_then(|known| view.device(&known.device_key())?.session);
                let epoch = session.map_or(Epoch(1), |session| session.epoch);
                DeviceCommandChange::Send { command, epoch, after: attempt }
            }
            CommandStep::Start => DeviceCommandChange::Start { command, attempt },
            CommandStep::EndAttempt { not_executed } => {
                let failure = Bytes::from_static(b"lost");
                DeviceCommandChange::EndAttempt { command, attempt, not_executed, failure }
            }
            CommandStep::Finish => {
                let result = DeviceCommandResult::Response(Bytes::from_static(b"ok"));
                DeviceCommandChange::Finish { command, result }
            }
            CommandStep::Cancel => DeviceCommandChange::Cancel(command),
            CommandStep::Expire => DeviceCommandChange::Expire(command),
            CommandStep::Forget => DeviceCommandChange::Forget { command, ended_before: at },
        };
        Command::ChangeDeviceCommands(ChangeDeviceCommands { at, changes: vec![change] })
    }

    /// Replaces the state with one restored from its own snapshot.
    pub(crate) fn restore(&mut self) {
        let restored = restored(&self.state);
        self.state.install(restored);
    }

    pub(crate) fn change(&self, change: &Change) -> SessionChange {
        let (number, kind) = match change {
            Change::Open { device, instance, attach_number, profile: number, only_if } => {
                let open = OpenSession {
                    instance: InstanceId(*instance),
                    attach_number: AttachNumber(*attach_number),
                    profile: profile(*number),
                    remote_addr: "10.0.0.1:1".into(),
                    only_if: only_if.map(|age| self.epoch(*device, age)),
                };
                (device, ChangeKind::Open(open))
            }
            Change::Close { device, age } => {
                (device, ChangeKind::Close(self.epoch(*device, *age), Default::default()))
            }
            Change::Update { device, age, profile: number } => {
                (device, ChangeKind::Update(self.epoch(*device, *age), profile(*number)))
            }
        };
        SessionChange { device: device(*number), kind }
    }

    fn put(
        &self,
        number: u8,
        expect: Expecting,
        new_etag: Etag,
        assign: u8,
        enabled: Option<bool>,
    ) -> Command {
        let device = device(number);
        let assigned = profile(assign);
        Command::PutDevice(PutDevice {
            expect: self.expect(&device, expect),
            device,
            new_etag,
            groups: (assign > 0).then(|| assigned.groups.clone()),
            labels: (assign > 1).then(|| assigned.labels.clone()),
            enabled,
        })
    }

    fn expect(&self, device: &DeviceKey, expect: Expecting) -> Expect {
        let current = self.state.view().device(device).map_or(Etag(77), |view| view.owner.etag());
        expecting(expect, current)
    }

    /// Returns a time that advances with the log. Only used for expiry.
    fn now(&self) -> UnixMillis {
        UnixMillis(self.state.applied_index().0)
    }

    /// Returns the epoch of one of the device's sessions, where `age` 0 is the newest. If there is
    /// no such session, returns an unused epoch.
    fn epoch(&self, number: u8, age: usize) -> Epoch {
        let known = self.epochs.get(&device(number));
        known.and_then(|epochs| epochs.iter().rev().nth(age)).copied().unwrap_or(Epoch(1))
    }

    fn up(&mut self, node: u64, registration: Registering) -> Command {
        let at = self.now();
        let peer = self.peers.get_mut(&node).unwrap();
        match registration {
            Registering::Next => peer.registration += 1,
            Registering::NewBoot | Registering::OldVersion => {
                (peer.boot, peer.registration) = (peer.boot + 1, 1);
            }
            Registering::Again | Registering::Old => {}
        }
        let is_old_version = matches!(registration, Registering::OldVersion);
        let older = u64::from(matches!(registration, Registering::Old));
        Command::NodeUp(NodeUp {
            node: NodeId(node),
            storage: StorageId(node.into()),
            boot: BootCounter(peer.boot),
            registration: RegistrationCounter(peer.registration.saturating_sub(older)),
            addresses: Addresses::default(),
            version: "1".into(),
            at,
            feature_level: if is_old_version { FeatureLevel::FIRST } else { FeatureLevel::NEWEST },
        })
    }

    /// Checks the members' levels as the leader does.
    fn check_levels(&self) -> Option<RaiseLevel> {
        let members = self.state.view().nodes();
        let level = members.iter().map(|member| member.feature_level).min()?;
        let members = members.iter().map(|member| (member.id, member.incarnation)).collect();
        (level > self.state.view().feature_level()).then_some(RaiseLevel { level, members })
    }

    fn incarnation(&self, node: u64, newness: Newness) -> Incarnation {
        let current = self.peers[&node].incarnation;
        match newness {
            Newness::Current => Incarnation(current),
            Newness::Old => Incarnation(current.saturating_sub(1)),
        }
    }

    fn batch(&self, node: u64, newness: Newness, ahead: u64, changes: Vec<SessionChange>) -> Command {
        Command::Batch(Batch {
            node: NodeId(node),
            incarnation: self.incarnation(node, newness),
            number: BatchNumber(self.peers[&node].number + ahead),
            changes,
            at: self.now(),
        })
    }

    /// Returns a valid next batch for `node`, with no changes.
    pub(crate) fn next_batch(&self, node: u64) -> Command {
        self.batch(node, Newness::Current, 1, Vec::new())
    }

    pub(crate) fn views(&self) -> Vec<Option<DeviceView>> {
        (0..DEVICES).map(|number| self.state.view().device(&device(number))).collect()
    }
}

/// Returns a state restored from a snapshot of `state`.
pub(crate) fn restored(state: &State) -> State {
    let view = state.snapshot();
    let mut bytes = Vec::new();
    let records = view.write(&mut bytes).unwrap();
    assert_eq!(records, view.records());
    let mut restored = State::restore(&mut bytes.as_slice()).unwrap();
    restored.advance(state.applied_index());
    restored
}

/// Returns the rejected positions of a batch, or `None` if the whole batch was rejected.
pub(crate) fn refused_positions(applied: &Applied) -> Option<Vec<u32>> {
    match &applied.response {
        Response::Batch(outcome) => Some(outcome.refused.iter().map(|(position, _)| *position).collect()),
        _ => None,
    }
}
