//! Simulated connections between devices and nodes. Frames arrive in order, each after a random
//! delay. A connection may stop delivering without notifying either end.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rollcall_proto::device::{AttachRequest, attach_request, attach_response};
use rollcall_router::Router;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::{
    delivery::DeliveryQueue,
    device_registrar::DeviceRegistrar,
    limits::{DEVICE_DELAY, LINK_DELAY},
    machine::Machine,
    network::CrashKind,
    rng::SeededRng,
};

/// A message from a device to its node.
enum ToNode {
    Frame(Box<AttachRequest>),
    /// The device closes its stream.
    Close,
}

/// A message from a node to its device.
pub(super) enum ToDevice {
    Frame(attach_response::Frame),
    /// The connection has ended.
    Ended,
}

/// How a device abandons its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HangUp {
    /// The device closes the stream cleanly.
    Close,
    /// The connection breaks, and the node detects it.
    Reset,
    /// The node is not notified.
    Silent,
}

struct Connection {
    machine: usize,
    to_node: UnboundedSender<ToNode>,
    /// Arrival times of the last message to the node and the last message to the device.
    last_arrivals: [Duration; 2],
}

enum Message {
    ToNode(ToNode),
    /// The node detects that the connection is broken.
    Reset,
    ToDevice(ToDevice),
}

struct Core {
    now: Duration,
    rng: SeededRng,
    connections: BTreeMap<u64, Connection>,
    /// The senders of connections that devices abandoned with [`HangUp::Silent`], with their
    /// machines. Keeping them alive prevents the nodes from seeing the connections close.
    silent: Vec<(usize, UnboundedSender<ToNode>)>,
    /// Messages in flight, with their connection IDs.
    queue: DeliveryQueue<(u64, Message)>,
}

/// All connections. Clones share them.
#[derive(Clone)]
pub(super) struct Connections(Arc<Mutex<Core>>);

impl Connections {
    pub(super) fn new(rng: SeededRng) -> Self {
        Self(Arc::new(Mutex::new(Core {
            now: Duration::ZERO,
            rng,
            connections: BTreeMap::new(),
            silent: Vec::new(),
            queue: DeliveryQueue::default(),
        })))
    }

    /// Connects to `machine`. Returns the connection ID, or `None` if its node is down.
    pub(super) fn connect(&self, number: usize, machine: &Machine) -> Option<u64> {
        let (to_node, frames) = unbounded_channel();
        let id = self.0.lock().queue.next_id();
        let connections = self.clone();
        machine.spawn(move |node| serve(node.router, connections, id, frames))?;
        let mut core = self.0.lock();
        let last_arrivals = [core.now; 2];
        core.connections.insert(id, Connection { machine: number, to_node, last_arrivals });
        Some(id)
    }

    /// Sends a frame to the node.
    pub(super) fn send(&self, connection: u64, slot: u32, frame: attach_request::Frame) {
        let request = AttachRequest { slot, frame: Some(frame) };
        self.0.lock().send(connection, Message::ToNode(ToNode::Frame(Box::new(request))));
    }

    /// Abandons a connection. The device must ignore any later frames on it.
    pub(super) fn hang_up(&self, connection: u64, how: HangUp) {
        let mut core = self.0.lock();
        match how {
            HangUp::Close => core.send(connection, Message::ToNode(ToNode::Close)),
            HangUp::Reset => core.send(connection, Message::Reset),
            HangUp::Silent => {
                let silent = core.connections.remove(&connection);
                core.silent.extend(silent.map(|connection| (connection.machine, connection.to_node)));
            }
        }
    }

    /// Ends the connections to a crashed machine. Devices are notified only if the process died
    /// rather than the whole machine.
    pub(super) fn crashed(&self, machine: usize, kind: CrashKind) {
        let mut core = self.0.lock();
        core.silent.retain(|(of, _)| *of != machine);
        let of_machine: Vec<u64> = core
            .connections
            .iter()
            .filter(|(_, connection)| connection.machine == machine)
            .map(|(id, _)| *id)
            .collect();
        for id in of_machine {
            match kind {
                CrashKind::Process => core.send(id, Message::ToDevice(ToDevice::Ended)),
                CrashKind::Machine => drop(core.connections.remove(&id)),
            }
        }
    }

    /// Returns the arrival time of the next message.
    pub(super) fn next(&self) -> Option<Duration> {
        self.0.lock().queue.next_at()
    }

    /// Delivers the messages due for nodes, and returns those due for devices with their connection
    /// IDs.
    pub(super) fn advance(&self, now: Duration) -> Vec<(u64, ToDevice)> {
        let mut core = self.0.lock();
        core.now = now;
        let mut to_devices = Vec::new();
        while let Some((id, message)) = core.queue.pop(now) {
            let Some(connection) = core.connections.get(&id) else { continue };
            let is_last = matches!(
                message,
                Message::ToNode(ToNode::Close) | Message::Reset | Message::ToDevice(ToDevice::Ended)
            );
            match message {
                // Fails if the node has ended the connection.
                Message::ToNode(message) => drop(connection.to_node.send(message)),
                Message::Reset => {}
                Message::ToDevice(message) => to_devices.push((id, message)),
            }
            if is_last {
                core.connections.remove(&id);
            }
        }
        to_devices
    }

    fn send_to_device(&self, connection: u64, message: ToDevice) {
        self.0.lock().send(connection, Message::ToDevice(message));
    }
}

impl Core {
    fn send(&mut self, id: u64, message: Message) {
        let delay = self.rng.duration(LINK_DELAY / 10, DEVICE_DELAY);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let last = &mut connection.last_arrivals[usize::from(matches!(message, Message::ToDevice(_)))];
        self.queue.push_in_order(self.now + delay, last, (id, message));
    }
}

/// Serves a connection as a node's device listener does.
async fn serve(
    router: Router<DeviceRegistrar>,
    connections: Connections,
    id: u64,
    mut messages: UnboundedReceiver<ToNode>,
) {
    let (mut connection, mut frames) = router.connect(format!("192.0.2.1:{id}"));
    drop(router);
    loop {
        tokio::select! {
            biased;
            message = messages.recv() => match message {
                // Ignore errors: if the router closes the connection, `frames` ends too.
                Some(ToNode::Frame(frame)) => {
                    let _ = connection.received(&mut vec![(*frame).into()]).await;
                }
                Some(ToNode::Close) => return connection.closed_by_agent(),
                None => return,
            },
            frame = frames.recv() => match frame {
                Some(frame) => {
                    let frame = frame.into_message().frame;
                    frame.into_iter().for_each(|frame| connections.send_to_device(id, ToDevice::Frame(frame)));
                }
                None => return connections.send_to_device(id, ToDevice::Ended),
            },
        }
    }
}
