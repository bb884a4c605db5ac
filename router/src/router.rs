//! [`Router`], the facade through which the rest of the node uses this crate.

mod diagnosis;
#[cfg(test)]
mod tests;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rollcall_registry::{
    ApplyObserver, Registrar,
    model::ids::{DeviceKey, Epoch, NodeId},
};
use rollcall_transport::{Charge, ConnectRate, MemoryBudget, MemoryUse, critical_task};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep},
};

use crate::{
    calls::{broadcast::BroadcastDriver, engine::Engine, pipeline::Pipeline},
    config::RouterConfig,
    context::RouterContext,
    history::activity::Activity,
    limits,
    links::{
        late_results::LateResults,
        peers::{self, Peers},
        service::LinkServer,
        view::LinkView,
    },
    load::pressure::Work,
    load_sampler::sample,
    model::{
        broadcast::{Broadcast, RunningBroadcast},
        call::{Call, Reply},
        outcome::Failure,
    },
    observer::Observer,
    placement::{balance::Balance, devices::Intake},
    sessions::{
        attach::announce,
        audit::audit,
        connection::{
            device_connection::DeviceConnection, outgoing::OutgoingFrames, transport::DeviceTransport,
        },
        device_sessions::DeviceSessions,
        moving::{DeviceMoves, evacuation},
        other_nodes::OtherNodes,
        sweeper,
        table::SessionTable,
    },
};
use crate::{load::listings::ListingTurn, model::outcome::Reason};

/// Interval at which a drain checks for completion.
const DRAIN_CHECK: Duration = Duration::from_millis(20);
/// How long a drain waits for agents to flush their last events and disconnect. Allows for one
/// round trip on a very slow network.
const LAST_EVENTS: Duration = Duration::from_secs(3);

struct Inner<R> {
    engine: Arc<Engine<R>>,
    sessions: Arc<DeviceSessions<R>>,
    peers: Arc<Peers<R>>,
    watch_memory: MemoryBudget,
    late_results: Arc<LateResults<R>>,
    nodes: Arc<Notify>,
    is_evacuating: Arc<AtomicBool>,
}

/// Routes calls and manages the device sessions and peer links of one node. Cloning is cheap.
pub struct Router<R: Registrar> {
    inner: Arc<Inner<R>>,
}

impl<R: Registrar> Clone for Router<R> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<R: Registrar> Router<R> {
    /// Creates a router and spawns its background tasks, which start dialling peers.
    ///
    /// Must be called within a Tokio runtime, after the metrics recorder has been installed.
    pub fn new(config: RouterConfig, registry: Arc<R>) -> Self {
        let context = Arc::new(RouterContext::new(config));
        let peers = Arc::new(Peers::new(Arc::clone(&registry), Arc::clone(&context)));
        let table = SessionTable::new(registry, context);
        let late_results = LateResults::new(Arc::clone(&table), Arc::clone(&peers));
        let sessions = DeviceSessions::new(table, Arc::clone(&late_results) as Arc<dyn OtherNodes>);
        let nodes = Arc::new(Notify::new());
        let lapsed = Arc::clone(&sessions.table.lapsed);
        let announcing = announce::announce(Arc::downgrade(&sessions.attaches), lapsed);
        let sampling = sample(Arc::downgrade(&sessions), Arc::downgrade(&late_results));
        let is_evacuating = Arc::<AtomicBool>::default();
        let tasks = [
            tokio::spawn(critical_task(evacuation::run(
                Arc::downgrade(&sessions),
                Arc::clone(&is_evacuating),
            ))),
            tokio::spawn(critical_task(sweeper::sweep(Arc::downgrade(&sessions)))),
            tokio::spawn(critical_task(sweeper::watch_for_silence(Arc::downgrade(&sessions)))),
            tokio::spawn(critical_task(audit(Arc::downgrade(&sessions)))),
            tokio::spawn(critical_task(sampling)),
            tokio::spawn(critical_task(announcing)),
            tokio::spawn(critical_task(peers::follow(Arc::downgrade(&peers), Arc::clone(&nodes)))),
        ];
        let tasks = tasks.iter().map(|task| task.abort_handle()).collect();
        let engine = Arc::new(Engine::new(Arc::clone(&sessions), Arc::clone(&peers), tasks));
        let memory = &sessions.table.context.config.memory;
        let watch_memory = memory.part(memory.limit() / 8);
        Self {
            inner: Arc::new(Inner {
                engine,
                sessions,
                peers,
                watch_memory,
                late_results,
                nodes,
                is_evacuating,
            }),
        }
    }

    /// Returns an observer that must be registered with the registry before the first device
    /// connects.
    ///
    /// It ends sessions that were superseded or closed elsewhere, wakes calls that are waiting for
    /// a device, and detects changes to peers.
    pub fn observer(&self) -> Arc<dyn ApplyObserver> {
        let Inner { sessions, late_results, nodes, .. } = &*self.inner;
        Arc::new(Observer::new(sessions, late_results, Arc::clone(nodes)))
    }

    /// Returns the gRPC service that accepts links, to be served on the peer listener.
    pub fn link_service(&self) -> LinkServer<R> {
        LinkServer {
            sessions: Arc::clone(&self.inner.sessions),
            late_results: Arc::clone(&self.inner.late_results),
            peers: Arc::clone(&self.inner.peers),
            pairing: Arc::default(),
        }
    }

    /// Calls a device and waits for the result until the call's deadline.
    ///
    /// Unless the call is idempotent, it is executed at most once: another device or node is tried
    /// only if the previous attempt was certainly not executed.
    ///
    /// A call that takes longer than [`limits::LONG_CALL`] wakes its task once at that point. The
    /// caller can use this to defer work that only long calls need, without setting its own timer.
    ///
    /// # Errors
    /// See [`crate::Reason`]. The failure's outcome indicates whether the call was executed.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call on the device.
    pub fn invoke(&self, call: Call) -> impl Future<Output = Result<Reply, Failure>> + Send {
        self.inner.engine.invoke(call)
    }

    /// Makes a single attempt to call the local session with `epoch`, for callers that manage their
    /// own retries. The call must name its device. A late result is accepted if the device
    /// reconnects to another node.
    ///
    /// The call waits for a busy device even if the device's queue is full, so the caller must not
    /// have more than one such call waiting per device.
    ///
    /// # Errors
    /// Fails like [`Self::invoke`], and with `STALE_ROUTE` if the device's session has a different
    /// epoch or holder.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call on the device.
    pub async fn invoke_session(&self, epoch: Epoch, call: Box<Call>) -> Result<Reply, Failure> {
        self.inner.engine.invoke_session(epoch, call).await
    }

    /// Returns `true` if the session with `epoch` is connected to this node and accepts calls. Its
    /// device may still be at capacity.
    pub fn takes_calls(&self, epoch: Epoch) -> bool {
        self.inner.sessions.table.entries.live(epoch).is_some_and(|live| live.load().intake == Intake::Calls)
    }

    /// Returns whether the agent of the local session `epoch` recognizes a repeated device command, or
    /// `None` if there is no such session. The device protocol ties this to `Hello.resends`.
    pub fn remembers_commands(&self, epoch: Epoch) -> Option<bool> {
        Some(self.inner.sessions.table.entries.live(epoch)?.connection.remembers_commands())
    }

    /// Stops the [marked](crate::HandlerStart::marked) calls that the device of the local session `epoch`
    /// has received on earlier connections, through any node. Returns `false` if that session is not
    /// attached.
    pub fn cancel_marked(&self, epoch: Epoch, mark: u64) -> bool {
        let live = self.inner.sessions.table.entries.live(epoch);
        live.is_some_and(|live| live.connection.cancel_marked(&live, mark))
    }

    /// Records a takeover of `device` from a client at `from` that has proved to be still running. See
    /// [`crate::connection_instance`].
    pub fn confirm_takeover(&self, device: &DeviceKey, from: &str) {
        self.inner.sessions.attaches.confirm_takeover(device, from);
    }

    /// Updates the metrics and the activity log for a call that was refused before it reached
    /// [`Self::invoke`].
    pub fn refused(&self, failure: &Failure) {
        let context = &self.inner.sessions.table.context;
        context.load_monitor.call_refused();
        context.metrics.refused(failure);
    }

    /// Creates a [`Pipeline`], which runs many concurrent calls more cheaply than one future per
    /// call. The semantics are those of [`Self::invoke`].
    pub fn pipeline(&self) -> Pipeline<R> {
        Pipeline::new(Arc::clone(&self.inner.engine))
    }

    /// Starts a call to every connected device that matches a group, labels or both.
    ///
    /// The devices are listed at a single registry index. Each produces exactly one result, and a
    /// summary follows the last one. A device is called again only if it certainly did not execute
    /// the call, up to [`limits::BROADCAST_ATTEMPTS`] attempts in total. Memory use is limited to
    /// the device IDs (at most [`limits::BROADCAST_TARGETS`]) and the calls in flight.
    ///
    /// # Errors
    /// Returns `NO_DEVICE` if no device matches, or `OVERLOADED` if too many devices match or too
    /// many broadcasts are running.
    ///
    /// # Cancel safety
    /// Dropping the event receiver stops the broadcast and cancels the calls in flight on their
    /// devices.
    pub async fn broadcast(&self, broadcast: Broadcast) -> Result<RunningBroadcast, Failure> {
        let mut sender = BroadcastDriver::prepare(&self.inner.engine, broadcast).await?;
        let offline = std::mem::take(&mut sender.offline);
        let (events, receiver) = mpsc::channel(limits::BROADCAST_CHANNEL);
        let (targets, index, engine) = (sender.targets(), sender.index(), Arc::clone(&self.inner.engine));
        tokio::spawn(sender.run(engine, events));
        Ok(RunningBroadcast { targets, offline, index, events: receiver })
    }

    /// Registers a device connection from `remote_addr`, for any transport.
    ///
    /// The transport passes received frames to the [`DeviceConnection`] and sends the frames that
    /// [`OutgoingFrames`] yields. Dropping either half marks the connection as lost.
    pub fn connect(&self, remote_addr: String) -> (DeviceConnection, OutgoingFrames) {
        let heartbeat = self.inner.sessions.table.context.config.heartbeat_interval;
        let transport =
            DeviceTransport { kind: crate::TransportKind::Grpc, heartbeat, socket: Default::default() };
        self.connect_over(&remote_addr, transport)
    }

    /// Like [`Self::connect`], but for a specific transport. A longer heartbeat interval also extends
    /// the resume window.
    pub fn connect_over(
        &self,
        remote_addr: &str,
        transport: DeviceTransport,
    ) -> (DeviceConnection, OutgoingFrames) {
        self.inner.sessions.connect(remote_addr, transport)
    }

    /// Admits a listing. These are the first requests to be shed under pressure.
    ///
    /// # Errors
    /// Returns `OVERLOADED` with a retry delay.
    pub fn admit_listing(&self) -> Result<(), Failure> {
        let context = &self.inner.sessions.table.context;
        if !context.config.memory.admits(MemoryUse::Bulk, 0) {
            return Err(crate::memory_refusal());
        }
        context.load_monitor.take_on(Work::Listing, self.calls_in_flight(), &context.metrics)
    }

    /// Admits a watch, and returns the charge for its buffers.
    ///
    /// # Errors
    /// Returns `OVERLOADED` with a retry delay.
    pub fn admit_watch(&self) -> Result<Charge, Failure> {
        self.admit_listing()?;
        let charge = self.inner.watch_memory.try_charge(MemoryUse::Delivery, crate::limits::WATCH_BYTES);
        charge.ok_or_else(crate::memory_refusal)
    }

    /// Admits a listing that scans the registry, and waits for its turn.
    ///
    /// # Errors
    /// Returns `OVERLOADED` with a retry delay.
    pub async fn listing_turn(&self) -> Result<ListingTurn, Failure> {
        self.admit_listing()?;
        let context = &self.inner.sessions.table.context;
        let Some(turn) = context.listings.turn().await else {
            context.metrics.shed(Work::Listing);
            let failure =
                Failure::not_executed(Reason::Overloaded, "too many listings are waiting on this node");
            return Err(failure.retry_after(crate::limits::LISTING_WAIT));
        };
        // The responses of earlier listings may have used up the memory.
        self.admit_listing().map(|()| turn)
    }

    /// Returns [`RouterConfig::memory`].
    pub fn memory(&self) -> &MemoryBudget {
        &self.inner.sessions.table.context.config.memory
    }

    /// Returns [`RouterConfig::connect_rate`], for the listeners that admit the same devices.
    pub fn connect_rate(&self) -> Option<&ConnectRate> {
        self.inner.sessions.table.context.config.connect_rate.as_ref()
    }

    /// Returns the node's pressure, from 0 (idle) to 100.
    pub fn pressure(&self) -> u32 {
        self.inner.sessions.table.context.load_monitor.percent()
    }

    /// Returns the status of the links to `node`, or `None` if it is this node or not a member.
    pub fn link(&self, node: NodeId) -> Option<LinkView> {
        self.inner.peers.get(node).map(|peer| peer.view())
    }

    /// Returns the nodes that could relay a stream to `node` while calls take a detour to it.
    pub fn relays_to(&self, node: NodeId) -> Vec<NodeId> {
        if !self.inner.peers.get(node).is_some_and(|peer| peer.takes_detour()) {
            return Vec::new();
        }
        let clear = self.inner.sessions.table.registry.relays_to(node);
        if !clear.is_empty() {
            return clear;
        }
        let peers = self.inner.peers.all().into_iter();
        peers.filter(|peer| peer.id != node && peer.has_direct_link()).map(|peer| peer.id).collect()
    }

    /// Returns call statistics for the last `intervals` intervals of [`limits::ACTIVITY_INTERVAL`],
    /// oldest first. At most [`limits::ACTIVITY_INTERVALS`] are kept.
    pub fn activity(&self, intervals: usize) -> Vec<Activity> {
        self.inner.sessions.table.context.activity.lock().newest(intervals)
    }

    /// Returns the number of devices connected to this node.
    pub fn device_count(&self) -> usize {
        self.inner.sessions.table.entries.live_count()
    }

    /// Returns the number of calls to local devices that are queued, being sent or running.
    pub fn device_calls(&self) -> u64 {
        self.inner.sessions.table.context.device_calls.load(Ordering::Relaxed)
    }

    /// Returns the number of calls in flight that originated on this node.
    pub fn calls_in_flight(&self) -> usize {
        self.inner.sessions.table.context.calls.total()
    }

    /// Returns this node's part of a plan that spreads the devices evenly over all nodes that are
    /// up and not draining.
    pub fn balance(&self) -> Balance {
        let registry = &self.inner.sessions.table.registry;
        let view = registry.view();
        let takers = view.nodes().into_iter().filter(|node| node.up && !node.draining);
        let held: Vec<_> = takers.map(|node| (node.id, view.sessions_of(node.id))).collect();
        Balance::of(registry.node(), &held)
    }

    /// Asks the surplus devices of [`Self::balance`] to move to other nodes, skipping those that
    /// were already asked.
    ///
    /// The devices are notified immediately, each with a different delay. The delays limit the
    /// moves to `per_second` or `connects_per_second`, whichever is lower. A device attaches to a
    /// node of its own choice before it leaves this one, so rebalancing may have to be repeated.
    pub fn rebalance(&self, per_second: u32) -> DeviceMoves {
        let moves = self.balance().moves;
        self.inner.sessions.move_some(
            &moves,
            per_second,
            "rebalancing: this node has more than its share of the devices",
        )
    }

    /// Returns whether this node is sending its devices away, because it has lost its cluster and
    /// another node is serving.
    pub fn is_evacuating(&self) -> bool {
        self.inner.is_evacuating.load(Ordering::Relaxed)
    }

    /// Drains the node before shutdown.
    ///
    /// Asks all devices to move within the first half of `grace`, and keeps serving calls until the
    /// node is idle and its devices have moved or stopped moving. Then, or when `grace` expires, it
    /// closes the remaining connections. See also [`Self::drain_with`].
    ///
    /// # Cancel safety
    /// If the future is dropped early, the devices have already been asked to move and new ones are
    /// refused, but calls are still served.
    pub async fn drain(&self, grace: Duration) {
        self.drain_with(grace, Duration::ZERO, || true).await;
    }

    /// Like [`Self::drain`], but the node counts as idle only if `is_idle` also returns `true`. This
    /// covers work that consists of several calls. After `grace`, the node refuses new calls, and waits up to
    /// `overtime` for those that it has accepted.
    pub async fn drain_with(&self, grace: Duration, overtime: Duration, is_idle: impl Fn() -> bool) {
        let (started, sessions) = (Instant::now(), &self.inner.sessions);
        let asked = sessions.start_draining(grace / 2);
        let settled = asked.over + limits::DRAIN_SETTLE;
        let (mut connections, mut progressed) = (sessions.connections.len(), asked.over);
        while started.elapsed() < grace {
            if sessions.connections.len() < connections {
                connections = sessions.connections.len();
                progressed = progressed.max(started.elapsed());
            }
            let device_calls = sessions.table.context.device_calls.load(Ordering::Relaxed);
            let idle = device_calls == 0
                && self.calls_in_flight() == 0
                && !self.inner.peers.is_delivering()
                && is_idle();
            if idle
                && (self.device_count() == 0 || started.elapsed() >= settled)
                && !sessions.awaits_moves(started.elapsed().saturating_sub(progressed))
            {
                break;
            }
            sleep(DRAIN_CHECK.min(grace)).await;
        }
        self.inner.engine.stop();
        let has_calls = || {
            self.inner.engine.has_callers()
                || sessions.connections.all().iter().any(|connection| connection.has_calls_to_finish())
        };
        let (stopped, mut last_call) = (Instant::now(), None);
        while stopped.elapsed() < overtime {
            if has_calls() {
                last_call = Some(Instant::now());
            } else if last_call.is_none_or(|at| at.elapsed() >= grace) || !self.inner.peers.is_delivering() {
                break;
            }
            sleep(DRAIN_CHECK).await;
        }
        let until = (started + grace).min(Instant::now() + LAST_EVENTS);
        let mut emitting = sessions.stop_events();
        while !emitting.is_empty() && Instant::now() < until {
            sleep(DRAIN_CHECK).await;
            emitting.retain(|connection| connection.awaits_events());
        }
        sessions.shut_down();
    }
}
