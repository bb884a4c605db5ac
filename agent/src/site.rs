//! Many devices on one connection: a site controller with its phones behind it.

use std::time::Duration;

use rand::seq::SliceRandom;
use rollcall_transport::Access;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};

use crate::{
    core::{Core, Session, url},
    device::{Device, InvalidDevice},
    event::Emitter,
    limits,
    state::{AgentState, StopReason},
    stats::ConnectionStats,
    worker::{Command, Owner, PROGRAM, Watchers, Worker, drive},
};

/// Describes the devices of a [`Site`].
pub struct SiteBuilder {
    servers: Vec<String>,
    devices: Vec<Device>,
    agent: String,
    order: Order,
    executor: Option<Handle>,
    access: Access,
}

/// The order in which servers are tried until one has been good.
#[derive(Debug, Clone, Copy)]
enum Order {
    AsGiven,
    Shuffled,
}

/// Devices that share one connection.
#[derive(Debug, Clone, Copy)]
pub struct Site;

/// A device's state and counters, for the owner.
#[derive(Debug)]
struct Watched {
    namespace: String,
    id: String,
    state: watch::Receiver<AgentState>,
    stats: watch::Receiver<ConnectionStats>,
    emitter: Emitter,
}

/// The owner's end of running devices. Dropping it stops them at once; [`SiteHandle::shutdown`] does it gracefully.
#[derive(Debug)]
pub struct SiteHandle {
    devices: Vec<Watched>,
    commands: mpsc::Sender<Command>,
}

impl Site {
    /// Starts with the servers: `http://HOST:PORT` of the nodes' device listeners, or `https://HOST:PORT` where they have
    /// certificates; all of the same kind.
    pub fn builder<S: Into<String>>(servers: impl IntoIterator<Item = S>) -> SiteBuilder {
        SiteBuilder {
            servers: servers.into_iter().map(Into::into).collect(),
            devices: Vec::new(),
            agent: PROGRAM.to_owned(),
            order: Order::Shuffled,
            executor: None,
            access: Access::default(),
        }
    }
}

impl SiteBuilder {
    /// Adds a device. A node takes 1,024 on one connection by default; surplus ones wait.
    #[must_use]
    pub fn device(mut self, device: Device) -> Self {
        self.devices.push(device);
        self
    }

    /// The name and version that nodes log; by default this library's.
    #[must_use]
    pub fn agent_name(mut self, name: impl Into<String>) -> Self {
        self.agent = name.into();
        self
    }

    /// Tries the servers in the order in which they were given until one has been good. By default each agent draws an
    /// order of its own, so that devices with the same list spread over all servers.
    #[must_use]
    pub fn in_order(mut self) -> Self {
        self.order = Order::AsGiven;
        self
    }

    /// The authorities that are trusted, and the devices' credentials. By default the system's authorities, and no credentials.
    #[must_use]
    pub fn access(mut self, access: Access) -> Self {
        self.access = access;
        self
    }

    /// Runs the handlers on another runtime than the connection. A handler that blocks its threads then does not
    /// silence the connection: the node finds out by calling `rollcall.health` there, and gives the device's calls to
    /// others meanwhile. The runtime needs tokio's timer.
    #[must_use]
    pub fn handlers_on(mut self, runtime: Handle) -> Self {
        self.executor = Some(runtime);
        self
    }

    /// Starts to connect, in a task of the current tokio runtime.
    ///
    /// # Errors
    /// None here: an invalid device shows as [`AgentState::Stopped`] with [`StopReason::Invalid`], for all devices.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use = "dropping the handle stops the devices"]
    pub fn start(self) -> SiteHandle {
        let checked = self.check();
        let first = match &checked {
            Ok(servers) => AgentState::Connecting { server: servers.first().cloned().unwrap_or_default() },
            Err(invalid) => AgentState::Stopped(StopReason::Invalid(invalid.clone())),
        };
        let (commands, inbox) = mpsc::channel(1);
        let mut handle = SiteHandle { devices: Vec::new(), commands };
        let (emitters, emitted) = Emitter::for_devices(self.devices.len());
        let mut watchers = Watchers { emitters, ..Watchers::default() };
        for (device, emitter) in self.devices.iter().zip(&watchers.emitters) {
            let (sender, receiver) = watch::channel(first.clone());
            watchers.states.push(sender);
            let (counter, stats) = watch::channel(ConnectionStats::default());
            watchers.stats.push(counter);
            let (namespace, id) = (device.namespace.to_string(), device.id.to_string());
            let emitter = emitter.clone();
            handle.devices.push(Watched { namespace, id, state: receiver, stats, emitter });
        }
        match checked {
            Ok(servers) => {
                let session = |device: &Device| {
                    Session::new(device.namespace.to_string(), device.id.to_string(), device.profile())
                };
                let sessions = self.devices.iter().map(session).collect();
                let core = Core::new(rand::random_range(1..=u64::MAX), servers, sessions);
                let owner = Owner { commands: inbox, emitted };
                let (agent, runtime) = (self.agent, self.executor);
                drive(Worker::new(core, self.devices, watchers, owner, agent, runtime, self.access));
            }
            Err(invalid) => {
                tracing::error!(reason = %invalid, "invalid configuration: no device is attached")
            }
        }
        handle
    }

    fn check(&self) -> Result<Vec<String>, InvalidDevice> {
        if self.servers.is_empty() {
            return Err(InvalidDevice::NoServer);
        }
        let mut names = std::collections::HashSet::new();
        for device in &self.devices {
            device.check()?;
            if !names.insert((&device.namespace, &device.id)) {
                return Err(InvalidDevice::Twice(device.id.to_string()));
            }
        }
        let parse = |server: &String| url(server).ok_or_else(|| InvalidDevice::Server(server.clone()));
        let mut servers = self.servers.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        match self.order {
            Order::AsGiven => {}
            Order::Shuffled => servers.shuffle(&mut rand::rng()),
        }
        Ok(servers)
    }
}

impl SiteHandle {
    /// A device's state; `None` if there is no such device.
    #[must_use]
    pub fn state(&self, namespace: &str, device_id: &str) -> Option<watch::Receiver<AgentState>> {
        self.watched(namespace, device_id).map(|device| device.state.clone())
    }

    /// The counters of a device's connection; `None` if there is no such device.
    #[must_use]
    pub fn stats(&self, namespace: &str, device_id: &str) -> Option<ConnectionStats> {
        self.watched(namespace, device_id).map(|device| *device.stats.borrow())
    }

    /// Sends events of a device; `None` if there is no such device.
    #[must_use]
    pub fn emitter(&self, namespace: &str, device_id: &str) -> Option<Emitter> {
        self.watched(namespace, device_id).map(|device| device.emitter.clone())
    }

    fn watched(&self, namespace: &str, device_id: &str) -> Option<&Watched> {
        self.devices.iter().find(|device| device.namespace == namespace && device.id == device_id)
    }

    /// Takes no more calls, lets running handlers finish for up to 10 s, detaches, ends. Returns when all devices have stopped.
    ///
    /// # Cancel safety
    /// Once polled, the stop goes on even if the future is dropped; but dropping the handle cuts the grace short.
    pub async fn shutdown(self) {
        self.shutdown_within(limits::STOP_GRACE).await;
    }

    /// [`SiteHandle::shutdown`] with another grace.
    pub async fn shutdown_within(self, grace: Duration) {
        // It has stopped already if nobody takes the command.
        let _ = self.commands.send(Command::Stop(grace.min(limits::DURATION_MAX))).await;
        self.commands.closed().await;
    }

    /// Resolves when all devices have stopped, with the reason of the first.
    ///
    /// # Cancel safety
    /// Safe: it only looks.
    pub async fn stopped(&self) -> StopReason {
        let mut reason = None;
        for device in &self.devices {
            let mut state = device.state.clone();
            let last = state.wait_for(|state| state.stopped().is_some()).await;
            let said = last.ok().and_then(|state| state.stopped().cloned());
            reason = reason.or(said);
        }
        reason.unwrap_or(StopReason::Shutdown)
    }

    pub(crate) fn first_state(&self) -> Option<watch::Receiver<AgentState>> {
        self.devices.first().map(|device| device.state.clone())
    }

    pub(crate) fn first_emitter(&self) -> Option<Emitter> {
        self.devices.first().map(|device| device.emitter.clone())
    }

    pub(crate) fn first_stats(&self) -> ConnectionStats {
        self.devices.first().map(|device| *device.stats.borrow()).unwrap_or_default()
    }
}
