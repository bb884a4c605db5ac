//! [`Agent`]: a convenience wrapper for a [`Site`] with a single device.

use std::{sync::Arc, time::Duration};

use rollcall_transport::Access;
use tokio::{runtime::Handle, sync::watch};

use crate::{
    device::Device,
    event::{EmitError, Emitter, Event},
    handler::{DynHandler, Handler},
    labels::Labels,
    service_client::ServiceClient,
    site::{Site, SiteBuilder, SiteHandle},
    state::{AgentState, StopReason},
    stats::ConnectionStats,
};

/// A single device with a dedicated connection. Start one with [`Agent::builder`].
#[derive(Debug, Clone, Copy)]
pub struct Agent;

/// Configures and starts an [`Agent`].
pub struct AgentBuilder {
    site: SiteBuilder,
    device: Device,
    id: Option<String>,
}

/// A handle to a running agent.
///
/// Dropping the handle stops the agent immediately. Use [`AgentHandle::shutdown`] to let running
/// calls finish.
#[derive(Debug)]
pub struct AgentHandle {
    site: SiteHandle,
    state: watch::Receiver<AgentState>,
    emitter: Emitter,
}

impl Agent {
    /// Creates a builder for an agent that connects to one of `servers`.
    ///
    /// Each server is the URL of a node's device listener: `http://HOST:PORT`, or
    /// `https://HOST:PORT` with TLS. All must use the same scheme.
    pub fn builder<S: Into<String>>(servers: impl IntoIterator<Item = S>) -> AgentBuilder {
        AgentBuilder { site: Site::builder(servers), device: Device::new(""), id: None }
    }
}

impl AgentBuilder {
    /// Sets the device id, which must be 1 to 128 bytes long and unique in its namespace.
    #[must_use]
    pub fn device(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Sets the device's namespace. Defaults to `default`.
    #[must_use]
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.device = self.device.namespace(namespace);
        self
    }

    /// Adds the device to a group. A device must be in 1 to 16 groups.
    #[must_use]
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.device = self.device.group(group);
        self
    }

    /// Adds a label. A device can have up to 32 labels.
    #[must_use]
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.device = self.device.label(key, value);
        self
    }

    /// See [`Device::describe`].
    #[must_use]
    pub fn describe(mut self, action: impl Into<String>, description: impl Into<String>) -> Self {
        self.device = self.device.describe(action, description);
        self
    }

    /// Sets the number of calls that the device handles concurrently, from 1 (the default) to
    /// 65,536. Further calls are refused as busy.
    #[must_use]
    pub fn capacity(mut self, calls: u32) -> Self {
        self.device = self.device.capacity(calls);
        self
    }

    /// Registers `handler` for the action `name`, replacing any previous one. A device can have up
    /// to 256 actions. See [`Device::action`] for names with a special meaning.
    #[must_use]
    pub fn action(mut self, name: impl Into<String>, handler: impl Handler) -> Self {
        self.device = self.device.action(name, handler);
        self
    }

    /// Sets the agent name and version in the device's record. Defaults to those of this library.
    #[must_use]
    pub fn agent_name(mut self, name: impl Into<String>) -> Self {
        self.site = self.site.agent_name(name);
        self
    }

    /// Requests a heartbeat every `interval`. A long interval saves battery and traffic, but the
    /// agent then needs up to twice as long to notice that its connection is dead.
    ///
    /// The node limits the interval to between its `heartbeat_interval` (5 s by default) and its
    /// `max_heartbeat` (5 min by default).
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.site = self.site.heartbeat(interval);
        self
    }

    /// Sets whether text replies of 1 KiB or more are compressed for callers that accept it.
    /// Defaults to true.
    #[must_use]
    pub fn compression(mut self, enabled: bool) -> Self {
        self.site = self.site.compression(enabled);
        self
    }

    /// Tries the servers in the given order until the first successful attach. By default the list
    /// is shuffled, so that devices with the same list spread over all servers.
    #[must_use]
    pub fn in_order(mut self) -> Self {
        self.site = self.site.in_order();
        self
    }

    /// Sets the trusted CAs and the device's credentials. Defaults to the system's CAs and no
    /// credentials.
    #[must_use]
    pub fn access(mut self, access: Access) -> Self {
        self.site = self.site.access(access);
        self
    }

    /// Runs handlers on `runtime` instead of the connection's runtime.
    ///
    /// Heartbeats then continue even if a handler blocks its thread. The node detects the stall by
    /// calling `rollcall.health`, which also runs on `runtime`, and routes calls to other devices
    /// until the stall ends. The runtime must have its time driver enabled.
    #[must_use]
    pub fn handlers_on(mut self, runtime: Handle) -> Self {
        self.site = self.site.handlers_on(runtime);
        self
    }

    pub(crate) fn tunnel_capacity(mut self, tunnels: u32) -> Self {
        self.device.tunnel_capacity = tunnels;
        self
    }

    pub(crate) fn any_action(mut self, name: String, handler: Arc<dyn DynHandler>) -> Self {
        self.device = self.device.any_action(name, handler);
        self
    }

    /// Starts the agent in a task on the current tokio runtime.
    ///
    /// An invalid configuration is reported through the handle, as [`AgentState::Stopped`] with
    /// [`StopReason::Invalid`].
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    #[must_use = "dropping the handle stops the agent"]
    pub fn start(mut self) -> AgentHandle {
        self.device.id = self.id.unwrap_or_default().into();
        let site = self.site.device(self.device).start();
        // The site has exactly one device, so the fallbacks are unreachable. They only avoid a
        // panic.
        let state =
            site.first_state().unwrap_or_else(|| watch::channel(AgentState::Stopped(StopReason::Shutdown)).1);
        let emitter = site.first_emitter().unwrap_or_else(Emitter::disconnected);
        AgentHandle { site, state, emitter }
    }
}

impl AgentHandle {
    /// Returns a receiver for reading the agent's state and waiting for changes.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<AgentState> {
        self.state.clone()
    }

    /// Returns the client with which the device calls services.
    #[must_use]
    pub fn client(&self) -> ServiceClient {
        self.site.first_client()
    }

    /// Returns a snapshot of the device's connection statistics.
    #[must_use]
    pub fn stats(&self) -> ConnectionStats {
        self.site.first_stats()
    }

    /// Publishes an event to the subscribers of `topic`. See [`Emitter::emit`].
    ///
    /// # Errors
    /// Returns an [`EmitError`] if the event was dropped.
    pub fn emit(&self, topic: impl Into<String>, event: impl Into<Event>) -> Result<(), EmitError> {
        self.emitter.emit(topic, event)
    }

    /// Returns an [`Emitter`], which lets other tasks publish events without this handle.
    #[must_use]
    pub fn emitter(&self) -> Emitter {
        self.emitter.clone()
    }

    /// Returns the device's labels, which can be changed while it runs.
    #[must_use]
    pub fn labels(&self) -> &Labels {
        self.emitter.labels()
    }

    /// Waits until the agent is attached or has stopped permanently.
    ///
    /// # Errors
    /// Returns the [`StopReason`] if the agent has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn attached(&self) -> Result<(), StopReason> {
        let mut state = self.state.clone();
        let settled = |state: &AgentState| state.is_attached() || state.stopped().is_some();
        match state.wait_for(settled).await {
            Ok(state) => state.stopped().cloned().map_or(Ok(()), Err),
            Err(_) => Err(StopReason::Shutdown),
        }
    }

    /// Waits until the agent has stopped and returns the reason.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stopped(&self) -> StopReason {
        self.site.stopped().await
    }

    /// Shuts the agent down gracefully and waits until it has stopped.
    ///
    /// The agent refuses new calls, and lets running handlers continue until their deadlines. Streams and
    /// unacknowledged replies then get ten more seconds before it detaches.
    ///
    /// # Cancel safety
    /// The future owns the handle. If it is dropped, the shutdown continues, but running handlers
    /// may not get the full grace period.
    pub async fn shutdown(self) {
        self.site.shutdown().await;
    }

    /// Like [`AgentHandle::shutdown`], but the whole stop is limited to `grace`.
    pub async fn shutdown_within(self, grace: Duration) {
        self.site.shutdown_within(grace).await;
    }

    /// See [`SiteHandle::stop`].
    pub(crate) async fn stop(&self, grace: Option<Duration>) {
        self.site.stop(grace).await;
    }
}
