//! Wires the session components together and implements [`Host`] for connections.

use std::{sync::Arc, time::Duration};

use rollcall_proto::device::Welcome;
use rollcall_registry::{
    Registrar,
    model::ids::{Epoch, NodeId},
};
use tokio::runtime::Handle;

use super::{
    attach::Attaches,
    connection::{
        Connection,
        device_connection::DeviceConnection,
        host::{Host, Request},
        outgoing::OutgoingFrames,
        state::PROTOCOL,
        transport::DeviceTransport,
    },
    connections::Connections,
    local_calls::LocalCalls,
    moving::DeviceMoves,
    other_nodes::OtherNodes,
    table::{Applied, SessionEvent, SessionTable},
};
use crate::limits;

/// The sessions and device connections of this node.
pub(crate) struct DeviceSessions<R> {
    pub(crate) table: Arc<SessionTable<R>>,
    pub(crate) attaches: Arc<Attaches<R>>,
    pub(crate) local_calls: LocalCalls<R>,
    pub(crate) connections: Connections,
    pub(crate) other_nodes: Arc<dyn OtherNodes>,
    runtime: Handle,
}

impl<R: Registrar> DeviceSessions<R> {
    /// Must be called within a Tokio runtime.
    pub(crate) fn new(table: Arc<SessionTable<R>>, other_nodes: Arc<dyn OtherNodes>) -> Arc<Self> {
        Arc::new(Self {
            attaches: Arc::new(Attaches::new(Arc::clone(&table), Arc::clone(&other_nodes))),
            local_calls: LocalCalls::new(Arc::clone(&table)),
            connections: Connections::new(),
            table,
            other_nodes,
            runtime: Handle::current(),
        })
    }

    /// Registers a new connection and returns the transport's two handles to it.
    pub(crate) fn connect(
        self: &Arc<Self>,
        remote_addr: &str,
        transport: DeviceTransport,
    ) -> (DeviceConnection, OutgoingFrames) {
        let host: Arc<dyn Host> = Arc::clone(self) as Arc<dyn Host>;
        let context = Arc::clone(&self.table.context);
        let connection =
            self.connections.add(|id| Connection::new(id, remote_addr.into(), host, context, transport));
        (DeviceConnection { connection: Arc::clone(&connection) }, OutgoingFrames { connection })
    }

    /// Stops accepting devices and asks the attached ones to move before `within` has elapsed.
    pub(crate) fn start_draining(&self, within: Duration) -> DeviceMoves {
        self.table.context.start_draining();
        self.move_all(within, "the node is shutting down")
    }

    /// Closes the sessions that emit events. Returns the connections on which events may still arrive.
    pub(crate) fn stop_events(&self) -> Vec<Arc<Connection>> {
        let mut connections = self.connections.all();
        connections.retain(|connection| connection.stop_events("the node is shutting down"));
        connections
    }

    /// Closes all connections and ends all sessions, including detached ones.
    pub(crate) fn shut_down(&self) {
        let shut_down = |connection: &Arc<Connection>| connection.shut_down("the node is shutting down");
        self.connections.all().iter().for_each(shut_down);
        self.table.entries.detached_connections().iter().for_each(shut_down);
    }
}

impl<R: Registrar> Host for DeviceSessions<R> {
    fn welcome(&self) -> Welcome {
        let view = self.table.registry.view();
        let addrs = view.nodes().into_iter().map(|node| node.addresses.device.clone());
        let config = &self.table.context.config;
        Welcome {
            protocol: PROTOCOL,
            node: config.node_name.clone(),
            cluster_id: view.cluster_id().map(|id| id.to_string()).unwrap_or_default(),
            max_payload_bytes: config.max_payload_bytes as u64,
            chunk_bytes: limits::CHUNK_BYTES as u32,
            max_slots: config.devices_per_connection,
            device_addrs: addrs.filter(|addr| !addr.is_empty()).collect(),
            events: config.events.is_some(),
            ..Welcome::default()
        }
    }

    fn apply(&self, epoch: Epoch, event: SessionEvent) -> Applied {
        self.table.apply(epoch, event)
    }

    fn request(&self, connection: &Arc<Connection>, request: Request) {
        match request {
            Request::Open { slot, opening, attach } => {
                let (attaches, connection) = (Arc::clone(&self.attaches), Arc::clone(connection));
                self.runtime.spawn(async move { attaches.open(connection, slot, opening, attach).await });
            }
            Request::Update { live, update_number, profile } => {
                let attaches = Arc::clone(&self.attaches);
                self.runtime.spawn(async move { attaches.update(live, update_number, profile).await });
            }
            Request::CloseInRegistry(device, epoch, ending) => {
                self.table.registry.close(device, epoch, ending)
            }
            Request::PassEvent(event) => {
                if let Some(sink) = &self.table.context.config.events {
                    sink.event(event);
                }
            }
            Request::DroppedEvents(events) => {
                if let Some(sink) = &self.table.context.config.events {
                    sink.dropped(*events);
                }
            }
            Request::WatchForSilence => self.connections.watch(connection),
            Request::ReleaseHeldCalls(due) => {
                let connection = Arc::downgrade(connection);
                self.runtime.spawn(async move {
                    tokio::time::sleep_until(due).await;
                    if let Some(connection) = connection.upgrade() {
                        connection.held_calls_due(due);
                    }
                });
            }
            Request::RetryBusy(slot, due) => {
                let connection = Arc::downgrade(connection);
                self.runtime.spawn(async move {
                    tokio::time::sleep_until(due).await;
                    if let Some(connection) = connection.upgrade() {
                        connection.retry_busy(slot);
                    }
                });
            }
            Request::ReserveMemory { key, bytes, cancelled } => {
                let context = &self.table.context;
                context.metrics.reply_memory_waits.increment(1);
                let (memory, connection) = (context.reply_memory.clone(), Arc::downgrade(connection));
                self.runtime.spawn(async move {
                    let reservation = tokio::select! {
                        biased;
                        _ = cancelled => None,
                        reservation = memory.reserve_reply(bytes) => reservation,
                    };
                    if let Some(reservation) = reservation
                        && let Some(connection) = connection.upgrade()
                    {
                        connection.reserved(key, bytes, reservation);
                    }
                });
            }
            Request::PassOn(answer) => self.other_nodes.pass_on(*answer),
            Request::Ask { live, tokens } => self.other_nodes.ask(&live, tokens),
        }
    }

    fn has_lease(&self) -> bool {
        self.table.registry.lease_held()
    }

    fn has_destination(&self) -> bool {
        !self.table.context.is_draining() || self.destinations().next().is_some()
    }

    fn serves(&self, origin: NodeId, silence: Duration) -> bool {
        self.local_calls.serves(origin, silence)
    }

    fn forget(&self, connection: &Arc<Connection>) {
        self.connections.remove(connection.id);
    }
}
