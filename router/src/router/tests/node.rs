//! A single node whose operations are synchronous, so that a test decides which thread runs them.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt;
use rollcall_proto::device::{self, AttachRequest, attach_request::Frame};
use rollcall_registry::{
    ApplyObserver, ChangeError, Opened, ReadError, Registrar, RegistryView,
    commands::{
        Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeDown, NodeDownReason, NodeUp,
        OpenSession, SessionChange,
    },
    model::{
        event::Event,
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceKey, Epoch, Incarnation, InstanceId,
            LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        profile::Profile,
        response::Response,
        state::{Applied, State},
    },
};

use crate::{
    Call, IncomingFrame, Router, RouterConfig,
    sessions::{
        attach_request::check_attach,
        connection::{
            Connection,
            host::{Host, Request},
        },
        device_sessions::DeviceSessions,
        live_device::LiveSession,
        resume_token::resume_token,
        table::{self, SessionEvent},
    },
    sync::Mutex,
};

const NODE: NodeId = NodeId(1);
const CLUSTER: ClusterId = ClusterId(7);
const TOKEN_KEY: [u8; 32] = [3; 32];

pub(super) fn key() -> DeviceKey {
    DeviceKey::new("", "d")
}

/// A registry that applies each change on the calling thread, except for closes.
pub(super) struct Registry {
    /// The state, and the number of batches in this incarnation. Held while the observer runs.
    log: Mutex<(State, u64)>,
    /// Makes each read of the replica a point at which loom may switch threads.
    reads: Mutex<()>,
    view: RegistryView,
    observer: OnceLock<Arc<dyn ApplyObserver>>,
    /// Closes that are queued until [`Self::flush`].
    pub(super) closes: parking_lot::Mutex<Vec<Epoch>>,
    /// Whether applied entries are withheld from the observer.
    pub(super) drops_events: std::sync::atomic::AtomicBool,
}

impl Registry {
    fn append(&self, command: impl FnOnce(&mut u64) -> Command) -> Applied {
        let (state, batches) = &mut *self.log.lock();
        let index = LogIndex(self.view.applied_index().0 + 1);
        let command = command(batches);
        let writing = self.reads.lock();
        let applied = state.apply(index, &command);
        drop(writing);
        let is_observed = !self.drops_events.load(std::sync::atomic::Ordering::Relaxed);
        if let Some(observer) = self.observer.get().filter(|_| is_observed) {
            observer.applied(index, &applied.events);
        }
        applied
    }

    pub(super) fn change(&self, kind: ChangeKind) -> Result<Vec<Event>, ChangeError> {
        let applied = self.append(|batches| {
            *batches += 1;
            Command::Batch(Batch {
                node: NODE,
                incarnation: self.incarnation(),
                number: BatchNumber(*batches),
                changes: vec![SessionChange { device: key(), kind }],
                at: UnixMillis(0),
            })
        });
        let Response::Batch(outcome) = &applied.response else { return Err(ChangeError::Lapsed) };
        outcome.refused.first().map_or(Ok(()), |(_, refusal)| Err(ChangeError::Refused(*refusal)))?;
        Ok(applied.events)
    }

    /// Commits a session of the agent process `instance`, which no connection is waiting for.
    pub(super) fn open_for(&self, instance: u64, profile: &Arc<Profile>) {
        let open = OpenSession {
            instance: InstanceId(instance),
            attach_number: AttachNumber(9),
            profile: Arc::clone(profile),
            remote_addr: "".into(),
            only_if: None,
        };
        self.change(ChangeKind::Open(open)).expect("open should commit");
    }

    /// Starts a new incarnation, as after the loss of the lease.
    pub(super) fn register(&self, registration: u64) {
        self.append(|_| {
            Command::NodeDown(NodeDown {
                min_log_position: None,
                node: NODE,
                incarnation: self.incarnation(),
                reason: NodeDownReason::LeaseLapsed,
                at: UnixMillis(0),
            })
        });
        self.append(|batches| {
            *batches = 0;
            Command::NodeUp(NodeUp {
                node: NODE,
                storage: StorageId(1),
                boot: BootCounter(1),
                registration: RegistrationCounter(registration),
                addresses: Default::default(),
                version: "test".into(),
                at: UnixMillis(0),
                feature_level: FeatureLevel::NEWEST,
            })
        });
    }

    pub(super) fn flush(&self) {
        let closes = std::mem::take(&mut *self.closes.lock());
        closes.into_iter().for_each(|epoch| drop(self.change(ChangeKind::Close(epoch, Default::default()))));
    }

    /// Returns the epoch in the device's record.
    pub(super) fn epoch(&self) -> Option<Epoch> {
        Some(self.view.device(&key())?.session?.epoch)
    }
}

impl Registrar for Registry {
    async fn open(&self, _: DeviceKey, open: OpenSession) -> Result<Opened, ChangeError> {
        let opened = self.change(ChangeKind::Open(open))?.into_iter().find_map(|event| match event {
            Event::Opened { session, .. } => Some(session.epoch),
            _ => None,
        });
        Ok(Opened { epoch: opened.expect("open should emit an event"), index: self.view.applied_index() })
    }

    async fn update(
        &self,
        _: DeviceKey,
        epoch: Epoch,
        profile: Arc<Profile>,
    ) -> Result<LogIndex, ChangeError> {
        self.change(ChangeKind::Update(epoch, profile)).map(|_| self.view.applied_index())
    }

    fn close(&self, _: DeviceKey, epoch: Epoch, _: rollcall_registry::model::session_end::Ending) {
        self.closes.lock().push(epoch);
    }

    fn view(&self) -> &RegistryView {
        drop(self.reads.lock());
        &self.view
    }

    fn node(&self) -> NodeId {
        NODE
    }

    fn incarnation(&self) -> Incarnation {
        self.view.node(NODE).map_or(Incarnation(0), |node| node.incarnation)
    }

    fn lease_held(&self) -> bool {
        true
    }

    async fn wait_applied(&self, _: LogIndex, _: Duration) -> Result<(), ReadError> {
        Ok(())
    }
}

/// A host that leaves attaches to [`Attaching::run`] instead of spawning a task.
struct ManualAttaches(Arc<DeviceSessions<Registry>>);

impl Host for ManualAttaches {
    fn welcome(&self) -> device::Welcome {
        self.0.welcome()
    }

    fn apply(&self, epoch: Epoch, event: SessionEvent) -> table::Applied {
        self.0.apply(epoch, event)
    }

    fn request(&self, connection: &Arc<Connection>, request: Request) {
        if !matches!(request, Request::Open { .. }) {
            self.0.request(connection, request);
        }
    }

    fn has_lease(&self) -> bool {
        self.0.has_lease()
    }

    fn has_destination(&self) -> bool {
        self.0.has_destination()
    }

    fn serves(&self, origin: NodeId, silence: Duration) -> bool {
        self.0.serves(origin, silence)
    }

    fn forget(&self, connection: &Arc<Connection>) {
        self.0.forget(connection);
    }
}

/// A router with one attached device.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) router: Router<Registry>,
    pub(super) registry: Arc<Registry>,
    pub(super) sessions: Arc<DeviceSessions<Registry>>,
}

/// A connection that has sent `Attach`, and whose attach has not run yet.
pub(super) struct Attaching {
    node: Node,
    pub(super) connection: Arc<Connection>,
    attach: device::Attach,
}

impl Attaching {
    /// Runs the attach, as the node's task would.
    pub(super) fn run(self) {
        let attach = check_attach(self.attach, "").expect("attach should be valid");
        let opening = Arc::clone(&self.node.sessions.attaches).open(self.connection, 1, 1, attach);
        opening.now_or_never().expect("attach should not wait");
    }
}

impl Node {
    /// Must be called within a Tokio runtime. Returns the node and the device's session.
    pub(super) fn start() -> (Self, Arc<LiveSession>) {
        let state = State::new();
        let registry = Arc::new(Registry {
            view: state.view(),
            log: Mutex::new((state, 0)),
            reads: Mutex::default(),
            observer: OnceLock::new(),
            closes: Default::default(),
            drops_events: false.into(),
        });
        let member = FoundingMember {
            node: NODE,
            name: "n1".into(),
            storage: StorageId(1),
            addresses: Default::default(),
        };
        registry.append(|_| {
            Command::FoundCluster(FoundCluster {
                cluster_id: CLUSTER,
                members: vec![member],
                token_key: TOKEN_KEY,
                epoch_base: 0,
                registration: Default::default(),
            })
        });
        registry.register(1);
        let router = Router::new(RouterConfig::default(), Arc::clone(&registry));
        registry.observer.get_or_init(|| router.observer());
        let node = Self { sessions: Arc::clone(&router.inner.sessions), router, registry };
        node.connect(1, None).run();
        let session = node.sessions.table.entries.all_live().pop().expect("device should be attached");
        (node, session)
    }

    /// Opens a connection and sends the attach with `attach_number`, which resumes `previous` if
    /// given.
    pub(super) fn connect(&self, attach_number: u64, previous: Option<Epoch>) -> Attaching {
        let profile = device::Profile {
            groups: vec!["g".into()],
            actions: vec!["echo".into()],
            capacity: 1,
            ..Default::default()
        };
        let attach = device::Attach {
            device_id: "d".into(),
            instance: 5,
            attach_number,
            profile: Some(profile),
            cluster_id: CLUSTER.to_string(),
            newest_epoch: previous.unwrap_or_default().0,
            resume_token: previous
                .map(|epoch| resume_token(&TOKEN_KEY, CLUSTER, &key(), epoch))
                .unwrap_or_default(),
            lists_all: true,
            ..Default::default()
        };
        let host = Arc::new(ManualAttaches(Arc::clone(&self.sessions)));
        let context = Arc::clone(&self.sessions.table.context);
        let transport = crate::DeviceTransport {
            kind: crate::TransportKind::Grpc,
            heartbeat: Duration::from_secs(3_600),
            socket: Default::default(),
        };
        let connection =
            self.sessions.connections.add(|id| Connection::new(id, "".into(), host, context, transport));
        let hello = device::Hello { protocol_min: 1, protocol_max: 1, ..Default::default() };
        let frames = [(0, Frame::Hello(hello)), (1, Frame::Attach(attach.clone()))];
        let frames =
            frames.map(|(slot, frame)| IncomingFrame::from(AttachRequest { slot, frame: Some(frame) }));
        assert!(connection.receive(&mut frames.into()));
        Attaching { node: self.clone(), connection, attach }
    }

    /// Returns whether the device's node would accept a call to its group.
    pub(super) fn is_callable(&self) -> bool {
        self.router.check_delivery(NODE, None, &Call::new("g", "echo", "")).is_ok()
    }

    /// Returns whether the group has a live session.
    pub(super) fn group_has_capacity(&self) -> bool {
        self.sessions.table.entries.groups.has_capacity(Call::new("g", "echo", "").query(&[]))
    }
}
