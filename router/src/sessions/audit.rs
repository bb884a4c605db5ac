//! The background task that compares the session table with the connections and the registry.
//!
//! A difference is a bug, which could leave a device connected but uncallable. The audit repairs it,
//! logs it and counts it.
//!
//! The table changes under its connection's lock, so those two must agree at any time. The registry
//! changes shortly before the table, so a difference between them counts only if it is still there
//! in the next round.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering},
};

use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, Epoch},
};
use tokio::time::sleep;

use super::{
    device_sessions::DeviceSessions,
    live_device::LiveSession,
    table::{SessionTable, transition::Entry},
};
use crate::limits;

/// The results of the session audit since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionAudit {
    /// The number of completed rounds.
    pub rounds: u64,
    /// The number of differences that were repaired.
    pub repairs: u64,
}

#[derive(Debug, Default)]
pub(crate) struct AuditCounts {
    rounds: AtomicU64,
    pub(super) repairs: AtomicU64,
}

impl AuditCounts {
    pub(crate) fn read(&self) -> SessionAudit {
        let rounds = self.rounds.load(Ordering::Acquire);
        SessionAudit { rounds, repairs: self.repairs.load(Ordering::Relaxed) }
    }
}

/// A difference between the table and the registry.
enum Suspect {
    /// The device's record has a different session or profile.
    Outdated(Arc<LiveSession>),
    /// The registry has a session on this node that the table lacks.
    Orphaned(DeviceKey, Epoch),
    /// The registry has not closed a session yet.
    Unclosed(DeviceKey, Epoch),
}

/// Runs until `sessions` is dropped.
pub(crate) async fn audit<R: Registrar>(sessions: Weak<DeviceSessions<R>>) {
    let mut suspects = Vec::new();
    loop {
        sleep(limits::AUDIT_INTERVAL).await;
        let Some(sessions) = sessions.upgrade() else { return };
        suspects.drain(..).for_each(|suspect| repair(&sessions.table, suspect));
        suspects = round(&sessions).await;
        sessions.table.audit.rounds.fetch_add(1, Ordering::Release);
    }
}

/// Repairs the differences between the table and the connections, and returns those between the table
/// and the registry.
async fn round<R: Registrar>(sessions: &DeviceSessions<R>) -> Vec<Suspect> {
    let table = &sessions.table;
    let mut pace = Pace::default();
    for id in sessions.connections.ids() {
        let checked = sessions.connections.get(id).map_or(0, |connection| connection.audit());
        pace.spend(checked.max(1)).await;
    }
    let mut suspects = Vec::new();
    for epoch in table.entries.epochs() {
        if let Some(session) = table.entries.session(epoch) {
            session.connection.audit_session(&session);
        }
        match table.entries.get(epoch) {
            Some(Entry::Closing(device)) if table.registered_profile(&device, epoch).is_some() => {
                suspects.push(Suspect::Unclosed(*device, epoch));
            }
            // The end of an incarnation closes its sessions without an event for each.
            Some(Entry::Closing(_)) => table.forget(epoch),
            Some(Entry::Live(session) | Entry::Resumable(session)) if is_outdated(table, &session) => {
                suspects.push(Suspect::Outdated(session));
            }
            Some(_) | None => {}
        }
        pace.spend(1).await;
    }
    suspects.extend(table.orphans().into_iter().map(|(device, epoch)| Suspect::Orphaned(device, epoch)));
    suspects
}

/// Repairs a difference from the previous round if it is still there.
fn repair<R: Registrar>(table: &SessionTable<R>, suspect: Suspect) {
    match suspect {
        Suspect::Outdated(session) if is_outdated(table, &session) => {
            table.record_repair(&session.key, session.epoch, "its record in the registry");
            table.compare(&session);
        }
        Suspect::Orphaned(device, epoch) if table.orphan_of(&device) == Some(epoch) => {
            table.record_repair(&device, epoch, "the registry, which alone had the session");
            table.abandon(device, epoch);
        }
        // The close was dropped because the queue was full, or its commit is slow. Neither is a bug.
        Suspect::Unclosed(device, epoch) if table.registered_profile(&device, epoch).is_some() => {
            table.abandon(device, epoch);
        }
        Suspect::Outdated(_) | Suspect::Orphaned(..) | Suspect::Unclosed(..) => {}
    }
}

/// Returns whether `session` is the table's current version, and its record disagrees with it.
fn is_outdated<R: Registrar>(table: &SessionTable<R>, session: &Arc<LiveSession>) -> bool {
    let registered = table.registered_profile(&session.key, session.epoch);
    let differs = match table.entries.get(session.epoch) {
        Some(Entry::Live(current)) if Arc::ptr_eq(&current, session) => {
            registered.is_none_or(|profile| profile != session.profile)
        }
        Some(Entry::Resumable(current)) if Arc::ptr_eq(&current, session) => registered.is_none(),
        Some(_) | None => false,
    };
    // The sessions of an earlier incarnation are expected to be missing until they are announced.
    let node = || table.registry.view().node(table.registry.node());
    differs && node().is_some_and(|node| node.up && node.incarnation == session.incarnation)
}

/// Limits the audit to `limits::AUDIT_BATCH` sessions per `limits::AUDIT_STEP`.
#[derive(Default)]
struct Pace {
    spent: usize,
}

impl Pace {
    async fn spend(&mut self, sessions: usize) {
        self.spent += sessions;
        while self.spent >= limits::AUDIT_BATCH {
            self.spent -= limits::AUDIT_BATCH;
            sleep(limits::AUDIT_STEP).await;
        }
    }
}
