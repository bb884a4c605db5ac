//! The table of this node's sessions, whether opening, live or detached.
//!
//! The registry is authoritative, and `record_sync` keeps the sessions consistent with its device
//! records. `sites` detects when many devices of one site disconnect together.

pub(crate) mod arrivals;
pub(crate) mod detached;
mod ends;
pub(crate) mod live_table;
pub(crate) mod opening;
mod record_sync;
mod site_loss;
pub(crate) mod sites;

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, Epoch},
};
use tokio::{
    runtime::Handle,
    sync::Notify,
    time::{Instant, sleep},
};

use self::{
    arrivals::Arrivals,
    detached::{DetachedSessions, DetachedState},
    live_table::LiveTable,
    opening::OpeningDevices,
    sites::SiteWatch,
};
use super::{connection::state::Supersession, live_device::LiveSession};
use crate::{context::RouterContext, limits};

/// Close message for an agent that loses its session because it failed a liveness check.
const TAKEOVER_MESSAGE: &str =
    "another agent process is taking over the device because this one did not respond to a ping";

pub(crate) struct SessionTable<R> {
    me: Weak<Self>,
    pub(crate) registry: Arc<R>,
    pub(crate) context: Arc<RouterContext>,
    /// Sessions that calls can be routed to.
    pub(crate) live: LiveTable,
    /// Sessions that accept no new calls but have not ended yet.
    pub(crate) detached: DetachedSessions,
    /// Serialises a connection's loss with the end of its session. Otherwise a session that has just
    /// ended could be added to `detached` as resumable, and never be removed.
    detaching: Mutex<()>,
    /// Devices with an attach waiting for its commit.
    pub(crate) opening: OpeningDevices,
    /// Notified when a device may have become callable.
    pub(crate) arrivals: Arrivals,
    /// Wakes the task that re-registers sessions (`attach::announce`) when this node may have lost
    /// or regained its lease.
    pub(crate) lapsed: Arc<Notify>,
    sites: SiteWatch,
    runtime: Handle,
}

impl<R: Registrar> SessionTable<R> {
    /// Creates an empty table. Must be called within a Tokio runtime.
    pub(crate) fn new(registry: Arc<R>, context: Arc<RouterContext>) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            registry,
            context,
            live: LiveTable::default(),
            detached: DetachedSessions::default(),
            detaching: Mutex::default(),
            opening: OpeningDevices::default(),
            arrivals: Arrivals::default(),
            lapsed: Arc::default(),
            sites: SiteWatch::default(),
            runtime: Handle::current(),
        })
    }

    /// Returns the live or detached session with `epoch`.
    pub(crate) fn get(&self, epoch: Epoch) -> Option<Arc<LiveSession>> {
        self.live.get(epoch).or_else(|| self.detached.get(epoch))
    }

    /// Handles the replacement of the local session `epoch` by a newer session.
    pub(crate) fn superseded(&self, epoch: Epoch, by: Supersession) {
        if let Some(live) = self.unregistered(epoch, CloseCode::Superseded) {
            live.connection.superseded(&live, by);
        }
    }

    /// Closes a local session that has been removed from the registry.
    pub(crate) fn ended(&self, epoch: Epoch, code: CloseCode, message: &str) {
        if let Some(live) = self.unregistered(epoch, code) {
            live.connection.close(&live, code, message);
        }
    }

    /// Marks a session as no longer registered. It receives no new calls, and nothing is committed
    /// when it ends.
    fn unregistered(&self, epoch: Epoch, code: CloseCode) -> Option<Arc<LiveSession>> {
        let Some(live) = self.take(epoch, code) else { return self.detached.unregister(epoch) };
        self.detached.insert(Arc::clone(&live), DetachedState::Unregistered);
        Some(live)
    }

    /// Moves a session that has lost its connection from the live table to the detached one.
    pub(crate) fn connection_lost(&self, live: Arc<LiveSession>, code: CloseCode) {
        let detaching = self.detaching.lock();
        if self.is_carried(&live) {
            tracing::debug!(
                device = %live.key, epoch = %live.epoch, code = code.as_str_name(),
                "device connection lost"
            );
            live.status.lose(code);
            self.connection_closed(&live, code);
            self.detached.insert(Arc::clone(&live), DetachedState::Resumable);
            self.live.remove(live.epoch);
            drop(detaching);
            self.site_loses(&live, code);
            self.context.metrics.suspended.increment(1);
        }
    }

    /// Removes a session that its connection has ended, and closes it in the registry if it is
    /// still registered.
    pub(crate) fn closed(&self, live: &LiveSession, code: CloseCode) {
        // A session that is in neither table was already closed by the registry.
        let registered = match self.detached.remove(live.epoch) {
            Some((_, DetachedState::Resumable)) => {
                self.has_ended(live, code);
                true
            }
            Some((_, DetachedState::Unregistered)) => false,
            None => self.is_carried(live) && self.take(live.epoch, code).is_some(),
        };
        if registered {
            self.registry.close(live.key.clone(), live.epoch);
        }
    }

    /// Returns `true` if the session is live and has not moved to another connection.
    fn is_carried(&self, live: &LiveSession) -> bool {
        self.live.get(live.epoch).is_some_and(|at| Arc::ptr_eq(&at.connection, &live.connection))
    }

    /// Removes a session from the live table and records its end.
    pub(crate) fn take(&self, epoch: Epoch, code: CloseCode) -> Option<Arc<LiveSession>> {
        let detaching = self.detaching.lock();
        let live = self.live.remove(epoch)?;
        drop(detaching);
        self.site_loses(&live, code);
        self.connection_closed(&live, code);
        self.has_ended(&live, code);
        Some(live)
    }

    /// Pings the device of a local session. Returns `true` if it responds within
    /// `limits::LIVENESS_TIMEOUT`.
    pub(crate) async fn answers(&self, device: &DeviceKey, epoch: Epoch) -> bool {
        let Some(live) = self.live.get(epoch) else {
            // The session may be committed but not yet in the table.
            return self.opening.contains(device);
        };
        // Wait first, so that frames received before this check are not mistaken for a response.
        sleep(limits::LIVENESS_POLL).await;
        let asked = Instant::now();
        live.connection.probe();
        while asked.elapsed() < limits::LIVENESS_TIMEOUT {
            sleep(limits::LIVENESS_POLL).await;
            match self.live.get(epoch) {
                None => return false,
                Some(live) if live.connection.silence() <= asked.elapsed() => return true,
                Some(_) => {}
            }
        }
        false
    }

    /// Ends a local session if its device fails a liveness check. A peer requests this when another
    /// agent process is waiting to take the device over.
    pub(crate) async fn end_if_silent(self: Arc<Self>, device: DeviceKey, epoch: Epoch) {
        if self.answers(&device, epoch).await {
            return;
        }
        tracing::debug!(%device, %epoch, "closing an unresponsive session so another agent can take over");
        match self.get(epoch) {
            // Close with `Superseded`, so that an agent that recovers is informed of the takeover.
            Some(live) => live.connection.close(&live, CloseCode::Superseded, TAKEOVER_MESSAGE),
            None => self.registry.close(device, epoch),
        }
    }
}
