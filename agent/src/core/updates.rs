//! Sends changed labels to the node. A session has one `Update` in flight at a time, because the node may
//! commit concurrent ones in any order.

use std::collections::HashMap;

use rollcall_proto::device::{Update, attach_request::Frame};

use super::{Core, Effect, Session, connection::Phase, slot_of};

/// The profile that a connection has sent for a device.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SentProfile {
    /// `None` if the node may have lost it.
    version: Option<u64>,
    /// The number of the `Update` that the node has not confirmed yet.
    pending: Option<u64>,
}

impl SentProfile {
    pub(super) fn of(session: &Session) -> Self {
        Self { version: Some(session.profile_version), pending: None }
    }

    pub(super) fn confirmed(&mut self, update_number: u64) {
        self.pending.take_if(|pending| *pending == update_number);
    }

    /// Handles a new epoch of the session. The node does not confirm an `Update` of the previous one.
    pub(super) fn renewed(&mut self) {
        if self.pending.is_some() {
            *self = Self::default();
        }
    }
}

impl Core {
    /// Sets the labels of each device.
    pub(super) fn relabel(&mut self, labels: Vec<HashMap<String, String>>) {
        for (session, labels) in self.sessions.iter_mut().zip(labels) {
            if session.profile.labels != labels {
                session.profile.labels = labels;
                session.profile_version += 1;
            }
        }
    }

    pub(super) fn update_all(&mut self, out: &mut Vec<Effect>) {
        for (id, connection) in self.connections.iter_mut().filter(|(_, it)| it.phase == Phase::Open) {
            for (device, session) in self.sessions.iter().enumerate() {
                let sent = connection.profiles[device];
                if sent.version != Some(session.profile_version)
                    && sent.pending.is_none()
                    && connection.holds(device)
                {
                    self.update_number += 1;
                    connection.profiles[device] =
                        SentProfile { pending: Some(self.update_number), ..SentProfile::of(session) };
                    let update =
                        Update { update_number: self.update_number, profile: Some(session.profile.clone()) };
                    out.push(Effect::send(*id, slot_of(device), Frame::Update(update)));
                }
            }
        }
    }
}
