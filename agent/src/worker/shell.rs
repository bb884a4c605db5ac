//! The worker's state, and the execution of the core's effects.

use std::{pin::Pin, sync::Arc, time::Duration};

use rollcall_proto::device::AttachRequest;
use rollcall_transport::Access;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    task::AbortHandle,
    time::{Instant, Sleep, sleep_until},
};

use super::{
    begin::{FirstPoll, ReadyCall},
    dial::{self, ConnectionOptions},
    frame_reader::FrameReader,
    handler_table::HandlerTable,
    kept_events::KeptEvents,
    known_nodes::KnownNodes,
};
use crate::{
    core::{
        ANY_ACTION, CallId, ConnectionEvent, ConnectionId, Core, Effect, Fault, HEALTH_ACTION, IncomingCall,
        Input, StepContext,
    },
    device::Device,
    event::{Emitted, Emitter},
    handlers::Health,
    outbox::{Full, Outbox},
    report::{report, returned},
    service_client::Attachment,
    state::AgentState,
    stats::ConnectionStats,
    streaming::StreamLink,
};

/// A command from the `SiteHandle`.
#[derive(Debug)]
pub(crate) enum Command {
    /// See [`Input::Stop`].
    Stop(Option<Duration>),
}

/// The channels from the application to the worker.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) emitted: mpsc::UnboundedReceiver<Emitted>,
    /// Signals that a device's labels may have changed.
    pub(crate) relabelled: mpsc::Receiver<()>,
}

/// The per-device channels that the worker updates for the application, indexed by device.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    pub(crate) states: Vec<watch::Sender<AgentState>>,
    pub(crate) attachments: Vec<watch::Sender<Option<Arc<Attachment>>>>,
    pub(crate) stats: Vec<watch::Sender<ConnectionStats>>,
    pub(crate) emitters: Vec<Emitter>,
}

/// The outcome of a dial.
pub(super) struct Dialled(pub(super) ConnectionId, pub(super) Result<FrameReader, Fault>);

/// The I/O state of a connection, from dial to close.
pub(super) struct OpenConnection {
    pub(super) id: ConnectionId,
    pub(super) outbox: Arc<Outbox>,
    /// `None` until the dial has succeeded.
    pub(super) frames: Option<FrameReader>,
    dial: AbortHandle,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.dial.abort();
        self.outbox.end();
    }
}

/// An unbounded channel. Its length is limited by the number of calls or connections.
type Channel<T> = (mpsc::UnboundedSender<T>, mpsc::UnboundedReceiver<T>);

/// Owns the core, the connections and the running handlers.
pub(crate) struct Worker {
    pub(super) core: Core,
    pub(super) owner: Owner,
    /// False after the `SiteHandle` has been dropped.
    pub(super) is_owned: bool,
    devices: Vec<Device>,
    states: Vec<watch::Sender<AgentState>>,
    attachments: Vec<watch::Sender<Option<Arc<Attachment>>>>,
    stats: Vec<watch::Sender<ConnectionStats>>,
    emitters: Vec<Emitter>,
    pub(super) events: KeptEvents,
    options: ConnectionOptions,
    pub(super) access: Access,
    /// `None` if the device has no key, and hence no directory.
    known_nodes: Option<KnownNodes>,

    pub(super) started: Instant,
    /// The time and random number passed to the core in the current turn (one poll of the task).
    pub(super) at: StepContext,
    pub(super) alarm: Pin<Box<Sleep>>,
    /// The remaining frame budget of this turn. Setting it to 0 ends the turn.
    pub(super) frames_left: usize,
    pub(super) connections: Vec<OpenConnection>,
    /// Connections to drop because their outbox is full.
    pub(super) unread: Vec<ConnectionId>,
    pub(super) dialled: Channel<Dialled>,
    pub(super) written: Channel<CallId>,

    pub(super) handlers: HandlerTable,
    /// The call whose handler the driver polls next.
    pub(super) ready: Option<ReadyCall>,

    effects: Vec<Effect>,
    /// The calls whose results went directly into a send buffer, and are yet to be reported as written.
    sent: Vec<CallId>,
    /// True until the first turn.
    pub(super) is_new: bool,
    pub(super) has_stopped: bool,
}

impl Worker {
    /// Creates a worker. `devices` and `watchers` must be in the same order. If `runtime` is set,
    /// handlers run on it.
    pub(crate) fn new(
        mut core: Core,
        devices: Vec<Device>,
        watchers: Watchers,
        owner: Owner,
        options: ConnectionOptions,
        runtime: Option<Handle>,
        access: Access,
    ) -> Self {
        let started = Instant::now();
        let known_nodes = access.key_file().map(|key| KnownNodes::load(key, core.servers.configured()));
        if let Some(known) = &known_nodes {
            core.servers.learn(known.nodes());
        }
        Self {
            known_nodes,
            core,
            owner,
            is_owned: true,
            devices,
            states: watchers.states,
            attachments: watchers.attachments,
            stats: watchers.stats,
            emitters: watchers.emitters,
            events: KeptEvents::default(),
            options,
            access,
            started,
            at: StepContext { now: Duration::ZERO, random: 0.0 },
            alarm: Box::pin(sleep_until(started)),
            frames_left: 0,
            connections: Vec::new(),
            unread: Vec::new(),
            dialled: mpsc::unbounded_channel(),
            written: mpsc::unbounded_channel(),
            handlers: HandlerTable::new(runtime),
            ready: None,
            effects: Vec::new(),
            sent: Vec::new(),
            is_new: true,
            has_stopped: false,
        }
    }

    /// Processes the result of a handler's first poll.
    pub(super) fn begun(&mut self, call: CallId, begun: FirstPoll) {
        if let Some(outcome) = self.handlers.begun(call, begun) {
            self.input(Input::Finished(call, outcome));
        }
    }

    /// Sends an event on its device's connection, or holds it for the device's next session.
    pub(super) fn emit(&mut self, emitted: Emitted) {
        let Some((connection, slot)) = self.core.event_route(emitted.device) else {
            return self.events.hold(emitted);
        };
        let outbox = self.connections.iter().find(|open| open.id == connection).map(|open| &open.outbox);
        let Some(outbox) = outbox else { return self.events.hold(emitted) };
        outbox.push_event(slot, self.events.send(connection, emitted));
    }

    /// Passes the current labels of all devices to the core.
    pub(super) fn relabel(&mut self) {
        let labels = self.emitters.iter().map(|it| it.labels().lock().clone().into_iter().collect());
        self.input(Input::Labels(labels.collect()));
    }

    /// Requests an acknowledgement on each connection whose events since the last request exceed `bytes`.
    pub(super) fn request_event_acks(&mut self, bytes: usize) {
        for connection in self.events.unrequested(bytes) {
            self.input(Input::RequestAck(connection));
        }
    }

    /// Sends the events that have waited for a session of the device in `slot`.
    pub(super) fn resume_events(&mut self, connection: ConnectionId, slot: u32, next_event: u64) {
        let device = (slot as usize).wrapping_sub(1);
        if self.core.event_route(device) == Some((connection, slot)) {
            self.events
                .attached(device, connection, next_event)
                .into_iter()
                .for_each(|event| self.emit(event));
        }
    }

    /// Closes a connection immediately.
    pub(super) fn drop_connection(&mut self, connection: ConnectionId) {
        self.connections.retain(|open| open.id != connection);
        self.events.lost(connection).into_iter().for_each(|gap| self.emit(gap));
    }

    /// Passes `input` to the core and performs the resulting effects.
    pub(super) fn input(&mut self, input: Input) {
        self.step(input);
        // A result that bypassed the queue counts as written immediately.
        while let Some(call) = self.sent.pop() {
            self.step(Input::Written(call));
        }
    }

    fn step(&mut self, input: Input) {
        let mut effects = std::mem::take(&mut self.effects);
        self.core.handle(input, self.at, &mut effects);
        for effect in effects.drain(..) {
            self.perform(effect);
        }
        self.effects = effects;
    }

    fn perform(&mut self, effect: Effect) {
        if wakes_a_task(&effect) {
            // This effect wakes a task, so end the turn before polling another handler. If that
            // handler blocked, no other thread could steal the woken task from tokio's LIFO slot.
            self.frames_left = 0;
        }
        match effect {
            Effect::Dial(connection, server) => self.dial(connection, server),
            Effect::ChunkBytes(connection, bytes) => {
                self.with_outbox(connection, |outbox| outbox.set_chunk_bytes(bytes));
            }
            Effect::Window(connection, bytes) => {
                self.with_outbox(connection, |outbox| outbox.set_window(bytes))
            }
            Effect::Credit(connection, slot, tag, bytes) => {
                self.with_outbox(connection, |outbox| outbox.add_credit(slot, tag, bytes));
            }
            Effect::CancelResult(connection, slot, tag) => {
                self.with_outbox(connection, |outbox| outbox.cancel(slot, tag));
            }
            Effect::Discard(connection, slot) => {
                self.with_outbox(connection, |outbox| outbox.discard(slot));
            }
            Effect::Send(connection, frame) => self.send(connection, *frame),
            Effect::Reply(connection, slot, call, result) => {
                match self.outbox(connection).map(|outbox| outbox.push_result(slot, call, result)) {
                    Some(Ok(sent)) => self.sent.extend(sent),
                    Some(Err(Full)) => self.unread.push(connection),
                    None => {}
                }
            }
            Effect::RequestAck(connection) => {
                self.events.ack_requested(connection);
                self.with_outbox(connection, Outbox::request_ack);
            }
            Effect::Renew(connection) => self.renew(connection),
            Effect::End(connection) => self.with_outbox(connection, Outbox::end),
            Effect::Drop(connection) => self.drop_connection(connection),
            Effect::Start(id, device, call, deadline) => self.start(id, device, call, deadline),
            Effect::Abort(call) => self.handlers.stop(call),
            Effect::Resume(call) => self.handlers.link(call).into_iter().for_each(StreamLink::resume),
            Effect::Input(call, part) => {
                if let Some(link) = self.handlers.link(call) {
                    link.push_input(part);
                }
            }
            Effect::State(device, state) => self.publish_state(device, state),
            Effect::ConnectionEvent(device, event) => self.count(device, event),
            Effect::Done => self.has_stopped = true,
        }
    }

    pub(super) fn outbox(&self, connection: ConnectionId) -> Option<&Arc<Outbox>> {
        self.connections.iter().find(|open| open.id == connection).map(|open| &open.outbox)
    }

    fn with_outbox(&self, connection: ConnectionId, update: impl FnOnce(&Outbox)) {
        if let Some(outbox) = self.outbox(connection) {
            update(outbox);
        }
    }

    fn dial(&mut self, id: ConnectionId, server: String) {
        let outbox = Arc::new(Outbox::new(self.written.0.clone()));
        // A new outbox cannot be full.
        let _ = outbox.push(dial::hello(&self.options));
        let (access, heartbeat) = (self.access.clone(), self.options.heartbeat);
        let dialling = dial::run(id, server, access, heartbeat, Arc::clone(&outbox), self.dialled.0.clone());
        let dial = tokio::spawn(dialling).abort_handle();
        self.connections.push(OpenConnection { id, outbox, frames: None, dial });
    }

    /// Queues a frame. If the outbox is full, marks the connection to be dropped.
    fn send(&mut self, connection: ConnectionId, frame: AttachRequest) {
        if let Some(Err(Full)) = self.outbox(connection).map(|outbox| outbox.push(frame)) {
            self.unread.push(connection);
        }
    }

    /// Sends the current token. The file is read in a separate task so that disk I/O cannot stall
    /// the worker.
    fn renew(&self, connection: ConnectionId) {
        let Some(outbox) = self.outbox(connection).cloned() else { return };
        let access = self.access.clone();
        tokio::spawn(async move {
            if let Some(frame) = dial::credentials(&access).await {
                // If the outbox is full, the node will ask again or the connection will be dropped.
                let _ = outbox.push(frame);
                outbox.flush();
            }
        });
    }

    fn start(&mut self, id: CallId, device: usize, call: Box<IncomingCall>, deadline: Option<Duration>) {
        let Some(owner) = self.devices.get(device) else { return };
        let any = || owner.actions.get(ANY_ACTION).filter(|_| call.action != HEALTH_ACTION);
        let handler = match owner.actions.get(&call.action).or_else(any) {
            Some(handler) => Arc::clone(handler),
            None if call.action == HEALTH_ACTION => Arc::new(Health),
            // Unreachable: the core only admits actions in the device's profile.
            None => return,
        };
        let link = call.opening.as_ref().map(|_| self.handlers.new_link(id));
        // A reply that follows streamed output is appended to it, so it must not be compressed.
        let may_compress = call.accept_gzip && self.options.compression && link.is_none();
        self.ready = self.handlers.start(ReadyCall {
            link,
            compress_up_to: if may_compress { self.core.max_payload() } else { 0 },
            id,
            handler,
            call,
            namespace: Arc::clone(&owner.namespace),
            device_id: Arc::clone(&owner.id),
            emitter: self.emitters.get(device).cloned().unwrap_or_else(Emitter::disconnected),
            deadline: deadline.map(|deadline| self.started + deadline),
        });
    }

    fn count(&self, device: usize, event: ConnectionEvent) {
        let Some(stats) = self.stats.get(device) else { return };
        stats.send_modify(|stats| match event {
            ConnectionEvent::Lost => stats.lost += 1,
            ConnectionEvent::Returned { away, resumed, replayed, given_up } => {
                stats.attached += 1;
                stats.resumed += u64::from(resumed);
                stats.replayed_results += replayed as u64;
                stats.results_given_up = given_up;
                stats.last_away = away.or(stats.last_away);
            }
        });
        if let (ConnectionEvent::Returned { away: Some(away), resumed, replayed, .. }, Some(owner)) =
            (event, self.devices.get(device))
        {
            returned(&owner.namespace, &owner.id, away, resumed, replayed);
        }
    }

    fn publish_state(&mut self, device: usize, state: AgentState) {
        if matches!(state, AgentState::Stopped(_)) {
            self.events.stopped(device);
        }
        if let Some(known) = self.known_nodes.as_mut().filter(|_| state.is_attached()) {
            known.store(self.core.servers.learned());
        }
        if let Some(emitter) = self.emitters.get(device) {
            emitter.set_connected(state.is_attached());
        }
        if let Some(owner) = self.devices.get(device) {
            report(&owner.namespace, &owner.id, &state);
        }
        if let Some(sender) = self.attachments.get(device) {
            let session = self.core.calling_session(device).filter(|_| state.is_attached());
            let attachment =
                session.and_then(|(it, servers)| Attachment::new(it, servers, self.access.clone()));
            sender.send_replace(attachment.map(Arc::new));
        }
        if let Some(sender) = self.states.get(device) {
            sender.send_replace(state);
        }
    }
}

/// Returns whether `effect` immediately spawns or wakes a task. Effects that send frames or results
/// do not, because the transport is only woken when the outboxes are flushed.
fn wakes_a_task(effect: &Effect) -> bool {
    match effect {
        Effect::Dial(..)
        | Effect::Renew(_)
        | Effect::End(_)
        | Effect::Drop(_)
        | Effect::Abort(_)
        | Effect::Resume(_)
        | Effect::Input(..)
        | Effect::State(..)
        | Effect::ConnectionEvent(..) => true,
        Effect::ChunkBytes(..)
        | Effect::Window(..)
        | Effect::Credit(..)
        | Effect::CancelResult(..)
        | Effect::Discard(..)
        | Effect::Send(..)
        | Effect::Reply(..)
        | Effect::RequestAck(_)
        | Effect::Start(..)
        | Effect::Done => false,
    }
}
