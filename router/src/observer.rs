//! Reacts to applied registry changes.
//!
//! The observer ends local sessions that were superseded or closed elsewhere, wakes calls that are
//! waiting for a device, and signals changes to the set of nodes. It also closes orphaned sessions,
//! whose attach committed after this node had stopped waiting for it.

use std::sync::{Arc, Weak};

use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    ApplyObserver, Registrar,
    model::{
        event::{CloseCause, Event, SessionRef},
        ids::{DeviceKey, Epoch, LogIndex},
    },
};
use rollcall_transport::critical_task;
use tokio::sync::{Notify, mpsc};

use crate::{
    limits,
    links::late_results::LateResults,
    sessions::{connection::state::Supersession, device_sessions::DeviceSessions},
};

/// The router's [`ApplyObserver`].
pub(crate) struct Observer<R> {
    sessions: Weak<DeviceSessions<R>>,
    late_results: Weak<LateResults<R>>,
    orphans: mpsc::Sender<(DeviceKey, Epoch)>,
    /// Notified whenever a node is added, removed, up or down.
    nodes: Arc<Notify>,
}

impl<R: Registrar> Observer<R> {
    /// Creates the observer and spawns the task that closes orphaned sessions.
    pub(crate) fn new(
        sessions: &Arc<DeviceSessions<R>>,
        late_results: &Arc<LateResults<R>>,
        nodes: Arc<Notify>,
    ) -> Self {
        let (orphans, queue) = mpsc::channel(limits::ORPHANS);
        let sessions = Arc::downgrade(sessions);
        tokio::spawn(critical_task(close_orphans(Weak::clone(&sessions), queue)));
        Self { sessions, late_results: Arc::downgrade(late_results), orphans, nodes }
    }

    fn opened(
        &self,
        sessions: &DeviceSessions<R>,
        device: &DeviceKey,
        session: &SessionRef,
        replaced: Option<&SessionRef>,
    ) {
        let (table, me) = (&sessions.table, sessions.table.registry.node());
        // Do not supersede a session that is being re-announced after a lease loss. The announcer
        // task (`sessions::attach::announce`) handles that case: the new session either results
        // from its announcement or causes the announcement to fail.
        let announced = |replaced: &&SessionRef| sessions.attaches.is_announcing(replaced.epoch);
        if let Some(replaced) = replaced.filter(|it| it.node == me && !announced(it)) {
            let same_instance = replaced.instance == session.instance;
            table.superseded(replaced.epoch, Supersession { winner: session.epoch, same_instance });
        }
        if let Some(late_results) = self.late_results.upgrade() {
            late_results.device_returned(device, session);
        }
        if session.node == me && table.orphan_of(device) == Some(session.epoch) {
            // The attach was abandoned, so queue its session for closing. If the queue is full, the
            // audit closes the session.
            drop(self.orphans.try_send((device.clone(), session.epoch)));
        }
    }
}

impl<R: Registrar> ApplyObserver for Observer<R> {
    fn applied(&self, _index: LogIndex, events: &[Event]) {
        let Some(sessions) = self.sessions.upgrade() else { return };
        let mut arrived = false;
        for event in events {
            match event {
                Event::Opened { device, session, replaced, duplicate_from, .. } => {
                    // This comes first, because `opened` ends the replaced session.
                    if let (Some(from), Some(replaced)) = (duplicate_from, replaced) {
                        sessions.attaches.taken_over(device, session, replaced, from);
                    }
                    self.opened(&sessions, device, session, replaced.as_ref());
                    arrived = true;
                }
                Event::Closed { session, cause, .. } => {
                    if session.node == sessions.table.registry.node() {
                        // Only a device that was taken back has another instance than its record.
                        let live = sessions.table.entries.live(session.epoch);
                        let was_taken_back = *cause == CloseCause::Asked
                            && live.is_some_and(|live| live.instance != session.instance);
                        let (code, message) =
                            close_reason(if was_taken_back { CloseCause::NodeLost } else { *cause });
                        sessions.table.ended(session.epoch, code, message);
                    }
                }
                Event::Updated { session, .. } => {
                    if session.node == sessions.table.registry.node() {
                        sessions.table.sync_with_record(session.epoch);
                    }
                    arrived = true;
                }
                Event::Created { .. } | Event::Changed { .. } | Event::Removed { .. } => {}
                Event::NodeUp { .. }
                | Event::NodeDown { .. }
                | Event::NodeAdmitted { .. }
                | Event::NodeRemoved { .. } => {
                    self.nodes.notify_one();
                    // Device connections survive the expiry of this node's lease, so wake the
                    // announcer to re-register their sessions.
                    sessions.table.lapsed.notify_one();
                }
                Event::LevelRaised { .. }
                | Event::BatchApplied(_)
                | Event::DeviceCommands(_)
                | Event::Rollout(_) => {}
            }
        }
        if arrived {
            sessions.table.arrivals.add();
        }
    }

    fn snapshot_installed(&self, _index: LogIndex) {
        self.nodes.notify_one();
        if let Some(sessions) = self.sessions.upgrade() {
            sessions.table.compare_all();
        }
    }
}

/// Returns the close code and message for an agent whose session was closed in the registry.
fn close_reason(cause: CloseCause) -> (CloseCode, &'static str) {
    match cause {
        CloseCause::Asked => (CloseCode::Disconnected, "an operator ended the session"),
        CloseCause::Disabled => (CloseCode::Forbidden, "an administrator disabled the device"),
        CloseCause::Deleted => (CloseCode::Disconnected, "an administrator deleted the device's record"),
        CloseCause::NodeLost => (CloseCode::GoingAway, "the node lost its lease in the cluster"),
    }
}

async fn close_orphans<R: Registrar>(
    sessions: Weak<DeviceSessions<R>>,
    mut orphans: mpsc::Receiver<(DeviceKey, Epoch)>,
) {
    while let Some((device, epoch)) = orphans.recv().await {
        let Some(sessions) = sessions.upgrade() else { return };
        tracing::debug!(%device, %epoch, "closing the session of an abandoned attach");
        sessions.table.abandon(device, epoch);
    }
}
