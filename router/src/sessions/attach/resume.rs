//! Resumes a local session on a new connection. The epoch stays the same, so no commit is needed.

use std::sync::Arc;

use rollcall_proto::device::{self, CloseCode};
use rollcall_registry::{Registrar, model::ids::Epoch};
use tokio::time::Instant;

use super::{
    Attaches,
    open::SessionStart,
    resume_rules::{Decision, HeldSession, ProfileChange, ResumeClaim, Streams, TokenCheck, decide},
};
use crate::sessions::{
    attach_request::{AttachRequest, FormerSession},
    connection::{
        Connection,
        state::{Location, refusal},
    },
    live_device::LiveSession,
    resume_report::ResumeReport,
    resume_token::is_genuine,
    table::detached::DetachedState,
};

impl<R: Registrar> Attaches<R> {
    /// Tries to resume the device's session. Returns `None` if a new session has to be opened
    /// instead.
    pub(crate) fn resume(
        &self,
        connection: &Arc<Connection>,
        slot: u32,
        opening: u64,
        attach: &AttachRequest,
    ) -> Option<Result<(), device::AttachRefused>> {
        let former = self.believed(attach)?;
        if self.table.context.is_draining() || !self.table.registry.lease_held() {
            return None;
        }
        // Serialise resumes so that, if two connections of a device compete for the session,
        // exactly one ends up with it.
        let _one = self.resuming.lock();
        let live = self.table.get(former.epoch).filter(|live| live.key == attach.key)?;
        let cluster = self.table.registry.view().cluster_id()?;
        let claim = ResumeClaim {
            instance: attach.instance,
            attach_number: attach.attach_number,
            epoch: former.epoch,
            cluster: Some(cluster),
            token: TokenCheck::Genuine,
            streams: if former.resume_report.lists_all() { Streams::One } else { Streams::Several },
        };
        let profile = if live.own == attach.profile { ProfileChange::Same } else { ProfileChange::Changed };
        let held = HeldSession {
            instance: live.instance,
            attach_number: live.attach_number,
            epoch: live.epoch,
            row: self.row_here(&live),
            profile,
        };
        match decide(&claim, &held, cluster) {
            Decision::OpenAnew => None,
            Decision::Outdated => Some(Err(refusal(
                CloseCode::Superseded,
                "superseded by a later attach from the same agent".to_owned(),
            ))),
            Decision::Resume => {
                let renewed = Arc::new(LiveSession {
                    connection: Arc::clone(connection),
                    since: Instant::now(),
                    slot,
                    attach_number: attach.attach_number,
                    attached_as: live.epoch,
                    resume_report: Some(Arc::clone(&former.resume_report)),
                    ..(*live).clone()
                });
                self.carry_on(&live, &renewed, opening, &former.resume_report).then_some(Ok(()))
            }
        }
    }

    /// Returns the previous session claimed by `attach` if its resume token is valid.
    pub(crate) fn believed<'a>(&self, attach: &'a AttachRequest) -> Option<&'a FormerSession> {
        let former = attach.former.as_deref()?;
        let view = self.table.registry.view();
        let (cluster, key) = (view.cluster_id()?, view.token_key()?);
        let genuine = former.cluster_id == cluster.to_string()
            && is_genuine(&former.resume_token, &key, cluster, &attach.key, former.epoch);
        genuine.then_some(former)
    }

    /// Returns the epoch in the device's registry record. Returns `None` unless the record's
    /// session is on this node and has the same incarnation as `live`.
    fn row_here(&self, live: &LiveSession) -> Option<Epoch> {
        let session = self.table.registry.view().device(&live.key)?.session?;
        let here = session.node == self.table.registry.node() && session.incarnation == live.incarnation;
        here.then_some(session.epoch)
    }

    /// Moves the session `former` to the connection of `live`. Returns `false` if the session has
    /// ended or the attach was abandoned.
    fn carry_on(
        &self,
        former: &Arc<LiveSession>,
        live: &Arc<LiveSession>,
        opening: u64,
        resume_report: &ResumeReport,
    ) -> bool {
        let attached = device::Attached { replay: true, ..self.attached(live, SessionStart::Continued) };
        // Update the table first, because frames on the new connection may need to look the session
        // up immediately.
        let was_away = self.table.detached.remove(live.epoch).is_some();
        self.table.live.insert(live);
        if !live.connection.adopt(opening, former, live, attached, resume_report) {
            self.put_back(former);
            if !was_away && self.table.live.get(former.epoch).is_none() {
                // Count the loss of the old connection now. It was skipped when it happened,
                // because the table pointed to the new connection.
                self.table.site_loses(former, CloseCode::Unspecified);
            }
            return false;
        }
        if was_away {
            self.table.site_gains(live);
        } else {
            self.table.connection_replaced(former);
        }
        // Forget why the previous connection ended.
        live.status.set_credential_end(None);
        live.status.lose(CloseCode::Unspecified);
        self.table.context.metrics.resumed.increment(1);
        tracing::debug!(device = %live.key, epoch = %live.epoch, "device resumed its session");
        // Compare the session with its record again, because the record may have changed since
        // `resume` checked it.
        self.table.compare(live);
        self.table.arrivals.add();
        true
    }

    fn put_back(&self, former: &Arc<LiveSession>) {
        self.table.live.insert(former);
        match former.connection.location(former) {
            Location::Slot => {}
            Location::Detached => {
                self.table.detached.insert(Arc::clone(former), DetachedState::Resumable);
                self.table.live.remove(former.epoch);
            }
            Location::Gone => {
                self.table.live.remove(former.epoch);
                self.table.registry.close(former.key.clone(), former.epoch);
            }
        }
    }
}
