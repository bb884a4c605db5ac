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
    attach_request::{AttachRequest, PreviousSession},
    connection::{Connection, state::refusal},
    live_device::LiveSession,
    resume_token::is_genuine,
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
        let previous = self.verified_previous(attach)?;
        if self.table.context.is_draining() || !self.table.registry.lease_held() {
            return None;
        }
        let cluster = self.table.registry.view().cluster_id()?;
        let claim = ResumeClaim {
            instance: attach.instance,
            attach_number: attach.attach_number,
            epoch: previous.epoch,
            cluster: Some(cluster),
            token: TokenCheck::Genuine,
            streams: if previous.resume_report.lists_all() { Streams::One } else { Streams::Several },
        };
        let current = || self.table.entries.session(previous.epoch).filter(|live| live.key == attach.key);
        let mut live = current()?;
        loop {
            match decide(&claim, &self.held(&live, attach), cluster) {
                Decision::OpenNew => return None,
                Decision::Outdated => {
                    let message = "superseded by a later attach from the same agent".to_owned();
                    return Some(Err(refusal(CloseCode::Superseded, message)));
                }
                Decision::Resume => {}
            }
            let resumed = Arc::new(LiveSession {
                connection: Arc::clone(connection),
                since: Instant::now(),
                slot,
                attach_number: attach.attach_number,
                attached_as: live.epoch,
                resume_report: Some(Arc::clone(&previous.resume_report)),
                ..(*live).clone()
            });
            let attached =
                device::Attached { replay: true, ..self.attached(&resumed, SessionStart::Continued) };
            if connection.adopt(opening, &live, &resumed, attached, &previous.resume_report) {
                // The record's profile, or this node's incarnation, may have changed while the session
                // was detached.
                self.table.compare(&resumed);
                self.table.arrivals.add();
                return Some(Ok(()));
            }
            // If another attach or a profile update has changed the session, decide again.
            live = current().filter(|newer| !Arc::ptr_eq(newer, &live))?;
        }
    }

    fn held(&self, live: &LiveSession, attach: &AttachRequest) -> HeldSession {
        HeldSession {
            instance: live.instance,
            attach_number: live.attach_number,
            epoch: live.epoch,
            row: self.local_record_epoch(live),
            profile: if live.own == attach.profile { ProfileChange::Same } else { ProfileChange::Changed },
        }
    }

    /// Returns the previous session claimed by `attach` if its resume token is valid.
    pub(crate) fn verified_previous<'a>(&self, attach: &'a AttachRequest) -> Option<&'a PreviousSession> {
        let previous = attach.previous.as_deref()?;
        let view = self.table.registry.view();
        let (cluster, key) = (view.cluster_id()?, view.token_key()?);
        let genuine = previous.cluster_id == cluster.to_string()
            && is_genuine(&previous.resume_token, &key, cluster, &attach.key, previous.epoch);
        genuine.then_some(previous)
    }

    /// Returns the epoch in the device's registry record. Returns `None` unless the record's
    /// session is on this node and has the same incarnation as `live`.
    fn local_record_epoch(&self, live: &LiveSession) -> Option<Epoch> {
        let session = self.table.registry.view().device(&live.key)?.session?;
        let here = session.node == self.table.registry.node() && session.incarnation == live.incarnation;
        here.then_some(session.epoch)
    }
}
