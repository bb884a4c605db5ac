//! The table of this node's sessions, by epoch.
//!
//! Every change is an [`Event`] that [`SessionTable::apply`] passes through the pure function in
//! [`transition`]. A connection applies its events while it holds its lock, so the table always shows
//! which connection has a session. The lock order is connection, table shard, group shard.
//!
//! The registry is authoritative, and `record_sync` keeps the sessions consistent with its device
//! records. `sites` detects when many devices of one site disconnect together.

pub(crate) mod arrivals;
pub(crate) mod ends;
pub(crate) mod entries;
pub(crate) mod groups;
pub(crate) mod opening;
mod record_sync;
mod resumable_groups;
mod site_loss;
pub(crate) mod sites;
pub(crate) mod transition;

use std::sync::{Arc, Weak, atomic::Ordering};

use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    Registrar,
    model::{
        ids::{DeviceKey, Epoch},
        session_end::Ending,
    },
};
use tokio::{
    runtime::Handle,
    sync::Notify,
    time::{Instant, sleep},
};

use self::{
    arrivals::Arrivals,
    entries::{Entries, SessionEntry},
    opening::OpeningDevices,
    sites::SiteWatch,
    transition::{Effect, Entry, Event, transition},
};
use super::{audit::AuditCounts, connection::state::Supersession, live_device::LiveSession};
use crate::{context::RouterContext, limits};

pub(crate) type SessionEvent = Event<Arc<LiveSession>>;

/// The result of [`SessionTable::apply`].
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Applied {
    Ignored,
    Done,
    /// The caller must close this device's session in the registry, once it holds no lock.
    MustClose(DeviceKey, Ending),
    /// The registry has ended the session, without these details.
    Unregistered(Ending),
}

/// Close message for an agent that loses its session because it failed a liveness check.
const TAKEOVER_MESSAGE: &str =
    "another agent process is taking over the device because this one did not respond to a ping";

pub(crate) struct SessionTable<R> {
    me: Weak<Self>,
    pub(crate) registry: Arc<R>,
    pub(crate) context: Arc<RouterContext>,
    pub(crate) entries: Entries,
    /// Devices with an attach waiting for its commit.
    pub(crate) opening: OpeningDevices,
    /// Notified when a device may have become callable.
    pub(crate) arrivals: Arrivals,
    /// Wakes the task that re-registers sessions (`attach::announce`) when this node may have lost
    /// or regained its lease.
    pub(crate) lapsed: Arc<Notify>,
    pub(crate) audit: AuditCounts,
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
            entries: Entries::default(),
            opening: OpeningDevices::default(),
            arrivals: Arrivals::default(),
            lapsed: Arc::default(),
            audit: AuditCounts::default(),
            sites: SiteWatch::default(),
            runtime: Handle::current(),
        })
    }

    /// Applies `event` to the entry of `epoch`, and runs the effects that only record the change.
    pub(crate) fn apply(&self, epoch: Epoch, event: SessionEvent) -> Applied {
        let code = event.code();
        let mut applied = Applied::Ignored;
        self.entries.update(epoch, |before| {
            let (after, effects) = transition(before, event)?;
            match (before.and_then(Entry::live), after.as_ref().and_then(Entry::live)) {
                (None, Some(session)) => self.site_gains(session),
                (Some(session), None) => self.site_loses(session, code),
                (Some(_), Some(_)) | (None, None) => {}
            }
            if let Some(session) = before.and_then(Entry::session).or(after.as_ref().and_then(Entry::session))
            {
                effects.iter().for_each(|effect| self.record(*effect, session, code.unwrap_or_default()));
            }
            let mut ending = None;
            match (before, before.and_then(Entry::registered), after.as_ref().and_then(Entry::registered)) {
                (_, None, Some(session)) => ends::log_start(session),
                (Some(entry), Some(session), None) => {
                    ending = code.map(|code| ends::log_end(entry, session, code))
                }
                _ => {}
            }
            applied = match (&after, ending) {
                (Some(Entry::Closing(device)), _) if effects.contains(&Effect::CloseInRegistry) => {
                    Applied::MustClose(DeviceKey::clone(device), ending.unwrap_or_default())
                }
                (Some(Entry::Unregistered(_)), Some(ending)) => Applied::Unregistered(ending),
                _ => Applied::Done,
            };
            Some(after)
        });
        applied
    }

    /// Updates the metrics and the logs. `session` is the version from before the transition, if there
    /// was one.
    fn record(&self, effect: Effect, session: &LiveSession, code: CloseCode) {
        let (device, epoch, metrics) = (&session.key, session.epoch, &self.context.metrics);
        match effect {
            Effect::RecordOpen => metrics.opened.increment(1),
            Effect::RecordLoss => {
                tracing::debug!(%device, %epoch, code = code.as_str_name(), "device connection lost");
                session.status.lose(code);
                metrics.suspended.increment(1);
            }
            Effect::RecordResume => {
                tracing::debug!(%device, %epoch, "device resumed its session");
                // Forget why the previous connection ended.
                session.status.set_credential_end(None);
                session.status.lose(CloseCode::Unspecified);
                metrics.resumed.increment(1);
            }
            Effect::RecordConnectionEnd => self.connection_closed(session, code),
            Effect::RecordConnectionReplaced => self.connection_replaced(session),
            Effect::RecordSessionEnd => metrics.closed(code),
            Effect::RecordRepair => self.record_repair(device, epoch, "its connection"),
            Effect::CloseInRegistry => {}
        }
    }

    /// Logs and counts a difference that the audit has found between the table and `other`.
    pub(crate) fn record_repair(&self, device: &DeviceKey, epoch: Epoch, other: &str) {
        tracing::error!(%device, %epoch, "repaired a session whose table entry disagreed with {other}; this is a bug");
        self.audit.repairs.fetch_add(1, Ordering::Relaxed);
        self.context.metrics.session_repairs.increment(1);
    }

    /// Handles the replacement of the local session `epoch` by a newer session.
    pub(crate) fn superseded(&self, epoch: Epoch, by: Supersession) {
        if let Some(live) = self.entries.live(epoch).filter(|_| by.same_instance) {
            live.status.note_reconnect();
        }
        if let Some(live) = self.unregister(epoch, CloseCode::Superseded) {
            live.connection.superseded(&live, by);
        }
    }

    /// Closes a local session that has been removed from the registry.
    pub(crate) fn ended(&self, epoch: Epoch, code: CloseCode, message: &str) {
        if let Some(live) = self.unregister(epoch, code) {
            live.connection.close(&live, code, message);
        }
    }

    /// Removes the entry of a session that neither a connection nor the registry has.
    pub(crate) fn forget(&self, epoch: Epoch) {
        self.ended(epoch, CloseCode::GoingAway, "the session is no longer in the registry");
    }

    /// Marks a session as no longer registered, and returns it if a connection still has it. It cannot
    /// move to another connection afterwards.
    fn unregister(&self, epoch: Epoch, code: CloseCode) -> Option<Arc<LiveSession>> {
        if let Some(live) = self.entries.live(epoch) {
            live.status.note_silence(live.connection.silence());
        }
        let applied = self.apply(epoch, Event::Unregistered(code));
        if let (Applied::Unregistered(ending), Some(live)) = (applied, self.entries.session(epoch))
            && self
                .registry
                .view()
                .device(&live.key)
                .and_then(|it| it.last_end)
                .is_some_and(|end| end.epoch == epoch && end.lacks_details())
        {
            self.registry.close(live.key.clone(), epoch, ending);
        }
        match self.entries.get(epoch)? {
            SessionEntry::Unregistered(session) => Some(session),
            // The session was opened in between, and is compared with its record next.
            SessionEntry::Live(_) | SessionEntry::Resumable(_) | SessionEntry::Closing(_) => None,
        }
    }

    /// Closes a session in the registry, unless a connection has it.
    pub(crate) fn abandon(&self, device: DeviceKey, epoch: Epoch) {
        if let Applied::MustClose(device, ending) = self.apply(epoch, Event::Abandoned(Box::new(device))) {
            self.registry.close(device, epoch, ending);
        }
    }

    /// Pings the device of a local session. Returns `true` if it responds within
    /// `limits::LIVENESS_TIMEOUT`.
    pub(crate) async fn answers(&self, device: &DeviceKey, epoch: Epoch) -> bool {
        let Some(live) = self.entries.live(epoch) else {
            // The session may be committed but not yet in the table.
            return self.opening.contains(device);
        };
        // Wait first, so that frames received before this check are not mistaken for a response.
        sleep(limits::LIVENESS_POLL).await;
        let asked = Instant::now();
        live.connection.probe();
        while asked.elapsed() < limits::LIVENESS_TIMEOUT {
            sleep(limits::LIVENESS_POLL).await;
            match self.entries.live(epoch) {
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
        match self.entries.session(epoch) {
            // Close with `Superseded`, so that an agent that recovers is informed of the takeover.
            Some(live) => live.connection.close(&live, CloseCode::Superseded, TAKEOVER_MESSAGE),
            None => self.abandon(device, epoch),
        }
    }
}
