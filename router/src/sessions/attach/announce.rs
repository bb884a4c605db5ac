//! Re-registers this node's sessions after it has lost and regained its lease.
//!
//! When a lease expires, the registry invalidates all sessions of that incarnation, although their
//! connections may still be open. Once the node has a new incarnation, a single background task
//! pings those devices and *announces* each one that responds. The announcement opens a session
//! with a new epoch, on the condition that no other session has taken over the device in the
//! meantime.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::StreamExt;
use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    ChangeError, Opened, Registrar,
    commands::OpenSession,
    model::{ids::Incarnation, refusal::ChangeRefusal},
};
use tokio::{sync::Notify, time::Instant};

use super::{Attaches, open::SessionStart};
use crate::{
    limits,
    sessions::{connection::state::Supersession, live_device::LiveSession},
};

/// Runs the announcer until `attaches` is dropped. `lapsed` wakes it whenever the status of any
/// node changes.
pub(crate) async fn announce<R: Registrar>(attaches: Weak<Attaches<R>>, lapsed: Arc<Notify>) {
    // The incarnation for which the devices were last pinged, and the time of that ping.
    let mut since = (Incarnation(0), Instant::now());
    loop {
        lapsed.notified().await;
        loop {
            let Some(attaches) = attaches.upgrade() else { return };
            let incarnation = attaches.table.registry.incarnation();
            let left = attaches.left_behind(incarnation);
            if left.is_empty() {
                break;
            }
            if since.0 != incarnation {
                since = (incarnation, Instant::now());
                tracing::info!(
                    sessions = left.len(), %incarnation,
                    "acquired a new lease; pinging devices to re-register their sessions"
                );
                left.iter().for_each(|live| live.connection.probe());
            }
            attaches.announce_answered(&left, since.1.elapsed()).await;
            drop(attaches);
            tokio::time::sleep(limits::ANNOUNCE_AGAIN).await;
        }
    }
}

impl<R: Registrar> Attaches<R> {
    /// Returns the live sessions that were opened before `incarnation`. Returns an empty list if
    /// the node is draining.
    fn left_behind(&self, incarnation: Incarnation) -> Vec<Arc<LiveSession>> {
        if self.table.context.is_draining() {
            return Vec::new();
        }
        self.table.entries.all_live().into_iter().filter(|live| live.incarnation < incarnation).collect()
    }

    /// Announces the sessions whose devices have sent a frame within the duration `within`. A
    /// silent device is skipped, because it may have moved to another node. It either responds
    /// later or is dropped by the heartbeat timeout.
    async fn announce_answered(&self, left: &[Arc<LiveSession>], within: Duration) {
        let answered = left.iter().filter(|live| live.connection.silence() < within);
        let announcements = futures::stream::iter(answered);
        announcements
            .for_each_concurrent(limits::CONCURRENT_ANNOUNCEMENTS, |live| self.announce_one(live))
            .await;
    }

    pub(crate) async fn announce_one(&self, live: &Arc<LiveSession>) {
        let open = OpenSession {
            instance: live.instance,
            attach_number: live.attach_number,
            profile: Arc::clone(&live.own),
            remote_addr: live.connection.remote_addr.as_ref().into(),
            only_if: Some(live.epoch),
        };
        // Read the incarnation before the commit. If it changes in between, the session merely
        // appears outdated and is announced again.
        let incarnation = self.table.registry.incarnation();
        self.table.opening.add(&live.key);
        self.announcing.lock().insert(live.epoch);
        let announced =
            tokio::time::timeout(limits::OPEN_TIMEOUT, self.table.registry.open(live.key.clone(), open))
                .await;
        match announced {
            Ok(Ok(opened)) => self.announced(live, incarnation, opened),
            Ok(Err(error)) => self.not_announced(live, &error),
            // The announcer retries on its next iteration. If this announcement still commits, the
            // observer closes the session that it opened.
            Err(_elapsed) => {}
        }
        self.announcing.lock().remove(&live.epoch);
        self.table.finish_opening(&live.key);
        self.table.arrivals.add();
    }

    /// Switches the session to its new epoch and notifies the agent with an `Attached` frame.
    fn announced(&self, previous: &LiveSession, incarnation: Incarnation, opened: Opened) {
        let profile = self.table.registered_profile(&previous.key, opened.epoch);
        let live = Arc::new(LiveSession {
            epoch: opened.epoch,
            incarnation,
            profile: profile.unwrap_or_else(|| Arc::clone(&previous.profile)),
            ..previous.clone()
        });
        let attached = self.attached(&live, SessionStart::Continued);
        if live.connection.renewed(previous.epoch, Arc::clone(&live), attached) {
            tracing::debug!(device = %live.key, epoch = %live.epoch, "re-registered device session");
            self.table.compare(&live);
        }
    }

    fn not_announced(&self, live: &LiveSession, error: &ChangeError) {
        match error {
            ChangeError::Refused(ChangeRefusal::OlderAttach { newer }) => {
                self.table.superseded(live.epoch, Supersession { winner: *newer, same_instance: true });
            }
            ChangeError::Refused(ChangeRefusal::EpochMismatch { .. }) => self.table.compare(live),
            ChangeError::Refused(rejection) => {
                self.table.ended(live.epoch, CloseCode::Forbidden, &rejection.to_string());
            }
            ChangeError::TooLarge { .. } => {
                self.table.ended(live.epoch, CloseCode::Invalid, &error.to_string())
            }
            ChangeError::NoLeader { .. }
            | ChangeError::Unknown { .. }
            | ChangeError::QueueFull { .. }
            | ChangeError::Lapsed
            | ChangeError::Stopping => {
                tracing::debug!(device = %live.key, %error, "failed to re-register device session; retrying");
            }
        }
    }
}
