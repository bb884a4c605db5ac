//! [`Site`]: several devices on one connection, such as a controller and the phones connected to
//! it.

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
    labels::Labels,
    limits,
    service_client::ServiceClient,
    state::{AgentState, StopReason},
    stats::ConnectionStats,
    worker::{Command, ConnectionOptions, Owner, Watchers, Worker, drive},
};

/// Configures and starts a [`Site`].
pub struct SiteBuilder {
    servers: Vec<String>,
    devices: Vec<Device>,
    options: ConnectionOptions,
    order: Order,
    executor: Option<Handle>,
    access: Access,
}

/// The order in which servers are tried before the first successful attach.
#[derive(Debug, Clone, Copy)]
enum Order {
    AsGiven,
    Shuffled,
}

/// A set of devices that share one connection. Start one with [`Site::builder`].
#[derive(Debug, Clone, Copy)]
pub struct Site;

/// The handle's view of one device.
#[derive(Debug)]
struct Watched {
    namespace: String,
    id: String,
    state: watch::Receiver<AgentState>,
    client: ServiceClient,
    stats: watch::Receiver<ConnectionStats>,
    emitter: Emitter,
}

/// A handle to a running site.
///
/// Dropping the handle stops all devices immediately. Use [`SiteHandle::shutdown`] to let running
/// calls finish.
#[derive(Debug)]
pub struct SiteHandle {
    devices: Vec<Watched>,
    commands: mpsc::Sender<Command>,
}

impl Site {
    /// Creates a builder for a site that connects to one of `servers`.
    ///
    /// Each server is the URL of a node's device listener: `http://HOST:PORT`, or
    /// `https://HOST:PORT` with TLS. All must use the same scheme.
    pub fn builder<S: Into<String>>(servers: impl IntoIterator<Item = S>) -> SiteBuilder {
        SiteBuilder {
            servers: servers.into_iter().map(Into::into).collect(),
            devices: Vec::new(),
            options: ConnectionOptions::default(),
            order: Order::Shuffled,
            executor: None,
            access: Access::default(),
        }
    }
}

impl SiteBuilder {
    /// Adds a device. By default a node accepts 1,024 devices per connection; any others stay
    /// unattached.
    #[must_use]
    pub fn device(mut self, device: Device) -> Self {
        self.devices.push(device);
        self
    }

    /// Sets the agent name and version in the device's record. Defaults to those of this library.
    #[must_use]
    pub fn agent_name(mut self, name: impl Into<String>) -> Self {
        self.options.agent = name.into();
        self
    }

    /// Requests a heartbeat every `interval`. A long interval saves battery and traffic, but the
    /// agent then needs up to twice as long to notice that its connection is dead.
    ///
    /// The node limits the interval to between its `heartbeat_interval` (5 s by default) and its
    /// `max_heartbeat` (5 min by default).
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.options.heartbeat = Some(interval.min(limits::MAX_HEARTBEAT));
        self
    }

    /// Sets whether text replies of 1 KiB or more are compressed for callers that accept it.
    /// Defaults to true.
    #[must_use]
    pub fn compression(mut self, enabled: bool) -> Self {
        self.options.compression = enabled;
        self
    }

    /// Tries the servers in the given order until the first successful attach. By default the list
    /// is shuffled, so that sites with the same list spread over all servers.
    #[must_use]
    pub fn in_order(mut self) -> Self {
        self.order = Order::AsGiven;
        self
    }

    /// Sets the trusted CAs and the devices' credentials. Defaults to the system's CAs and no
    /// credentials.
    #[must_use]
    pub fn access(mut self, access: Access) -> Self {
        self.access = access;
        self
    }

    /// Runs handlers on `runtime` instead of the connection's runtime.
    ///
    /// Heartbeats then continue even if a handler blocks its thread. The node detects the stall by
    /// calling `rollcall.health`, which also runs on `runtime`, and routes calls to other devices
    /// until the stall ends. The runtime must have its time driver enabled.
    #[must_use]
    pub fn handlers_on(mut self, runtime: Handle) -> Self {
        self.executor = Some(runtime);
        self
    }

    /// Starts the site in a task on the current tokio runtime.
    ///
    /// If any part of the configuration is invalid, no device starts, and each reports
    /// [`AgentState::Stopped`] with [`StopReason::Invalid`].
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    #[must_use = "dropping the handle stops the devices"]
    pub fn start(self) -> SiteHandle {
        let checked = self.check();
        let first = match &checked {
            Ok(servers) => AgentState::Connecting { server: servers.first().cloned().unwrap_or_default() },
            Err(invalid) => AgentState::Stopped(StopReason::Invalid(invalid.clone())),
        };
        let (commands, inbox) = mpsc::channel(1);
        let mut handle = SiteHandle { devices: Vec::new(), commands };
        let (relabel, relabelled) = mpsc::channel(1);
        let labels = self.devices.iter().map(|device| Labels::new(device.labels.clone(), relabel.clone()));
        let (emitters, emitted) = Emitter::for_devices(labels);
        let mut watchers = Watchers { emitters, ..Watchers::default() };
        for (device, emitter) in self.devices.iter().zip(&watchers.emitters) {
            let (sender, receiver) = watch::channel(first.clone());
            watchers.states.push(sender);
            let (attachment, attached) = watch::channel(None);
            watchers.attachments.push(attachment);
            let client = ServiceClient(attached);
            let (counter, stats) = watch::channel(ConnectionStats::default());
            watchers.stats.push(counter);
            let (namespace, id) = (device.namespace.to_string(), device.id.to_string());
            let emitter = emitter.clone();
            handle.devices.push(Watched { namespace, id, state: receiver, client, stats, emitter });
        }
        match checked {
            Ok(servers) => {
                let session = |device: &Device| Session {
                    tunnels: device.tunnels(),
                    tunnel_capacity: device.tunnel_capacity,
                    ..Session::new(device.namespace.to_string(), device.id.to_string(), device.profile())
                };
                let sessions = self.devices.iter().map(session).collect();
                let core = Core::new(rand::random_range(1..=u64::MAX), servers, sessions);
                let owner = Owner { commands: inbox, emitted, relabelled };
                let (options, runtime) = (self.options, self.executor);
                drive(Worker::new(core, self.devices, watchers, owner, options, runtime, self.access));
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
        let parse = |server: &String| {
            url(server).ok_or_else(|| InvalidDevice::Server(rollcall_transport::redact_url(server)))
        };
        let mut servers = self.servers.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        match self.order {
            Order::AsGiven => {}
            Order::Shuffled => servers.shuffle(&mut rand::rng()),
        }
        Ok(servers)
    }
}

impl SiteHandle {
    /// Returns a receiver for a device's state, or `None` if the site has no such device.
    #[must_use]
    pub fn state(&self, namespace: &str, device_id: &str) -> Option<watch::Receiver<AgentState>> {
        self.watched(namespace, device_id).map(|device| device.state.clone())
    }

    /// Returns a device's connection statistics, or `None` if the site has no such device.
    #[must_use]
    pub fn stats(&self, namespace: &str, device_id: &str) -> Option<ConnectionStats> {
        self.watched(namespace, device_id).map(|device| *device.stats.borrow())
    }

    /// Returns an [`Emitter`] for a device's events, or `None` if the site has no such device.
    #[must_use]
    pub fn emitter(&self, namespace: &str, device_id: &str) -> Option<Emitter> {
        self.watched(namespace, device_id).map(|device| device.emitter.clone())
    }

    /// Returns a device's labels, or `None` if the site has no such device.
    #[must_use]
    pub fn labels(&self, namespace: &str, device_id: &str) -> Option<&Labels> {
        self.watched(namespace, device_id).map(|device| device.emitter.labels())
    }

    /// Returns the client with which a device calls services, or `None` if the site has no such device.
    #[must_use]
    pub fn client(&self, namespace: &str, device_id: &str) -> Option<ServiceClient> {
        self.watched(namespace, device_id).map(|device| device.client.clone())
    }

    fn watched(&self, namespace: &str, device_id: &str) -> Option<&Watched> {
        self.devices.iter().find(|device| device.namespace == namespace && device.id == device_id)
    }

    /// Shuts all devices down gracefully and waits until they have stopped.
    ///
    /// The devices refuse new calls, and let running handlers continue until their deadlines. Streams and
    /// unacknowledged replies then get ten more seconds before the devices detach.
    ///
    /// # Cancel safety
    /// The future owns the handle. If it is dropped, the shutdown continues, but running handlers
    /// may not get the full grace period.
    pub async fn shutdown(self) {
        self.stop(None).await;
    }

    /// Like [`SiteHandle::shutdown`], but the whole stop is limited to `grace`.
    pub async fn shutdown_within(self, grace: Duration) {
        self.stop(Some(grace)).await;
    }

    /// Stops all devices. A further call can shorten the wait.
    pub(crate) async fn stop(&self, grace: Option<Duration>) {
        // Sending only fails if the worker has already stopped.
        let _ = self.commands.send(Command::Stop(grace.map(|grace| grace.min(limits::DURATION_MAX)))).await;
        self.commands.closed().await;
    }

    /// Waits until all devices have stopped and returns the first device's reason.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stopped(&self) -> StopReason {
        let mut reason = None;
        for device in &self.devices {
            let mut state = device.state.clone();
            let last = state.wait_for(|state| state.stopped().is_some()).await;
            let stop_reason = last.ok().and_then(|state| state.stopped().cloned());
            reason = reason.or(stop_reason);
        }
        reason.unwrap_or(StopReason::Shutdown)
    }

    pub(crate) fn first_state(&self) -> Option<watch::Receiver<AgentState>> {
        self.devices.first().map(|device| device.state.clone())
    }

    pub(crate) fn first_emitter(&self) -> Option<Emitter> {
        self.devices.first().map(|device| device.emitter.clone())
    }

    pub(crate) fn first_client(&self) -> ServiceClient {
        self.devices
            .first()
            .map_or_else(|| ServiceClient(watch::channel(None).1), |device| device.client.clone())
    }

    pub(crate) fn first_stats(&self) -> ConnectionStats {
        self.devices.first().map(|device| *device.stats.borrow()).unwrap_or_default()
    }
}
