//! Keeps local sessions consistent with their registry records. An administrator can assign groups
//! and labels, or end a session, at any time.

use std::sync::Arc;

use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    Registrar,
    model::{
        ids::{DeviceKey, Epoch},
        profile::Profile,
    },
};

use super::SessionTable;
use crate::sessions::{connection::state::Supersession, live_device::LiveSession};

impl<R: Registrar> SessionTable<R> {
    /// Returns the profile in the device's record if the record still has the session `epoch`.
    pub(crate) fn registered_profile(&self, key: &DeviceKey, epoch: Epoch) -> Option<Arc<Profile>> {
        let device = self.registry.view().device(key)?;
        device.session.is_some_and(|session| session.epoch == epoch).then_some(device.profile)
    }

    /// Applies the profile in the registry record to the session. Must be called whenever the
    /// record or the session changes, so that their profiles converge.
    pub(crate) fn sync_with_record(&self, epoch: Epoch) {
        while let Some(live) = self.live.get(epoch) {
            let registered = self.registered_profile(&live.key, epoch);
            let Some(profile) = registered.filter(|profile| *profile != live.profile) else { return };
            let renewed = Arc::new(live.with(profile));
            if !live.connection.reassigned(Arc::clone(&renewed)) {
                return;
            }
            // `replace` fails if the device has just disconnected or resumed on another connection.
            // The next comparison with the record then applies the profile.
            if self.live.replace(&renewed) {
                self.arrivals.add();
            }
        }
    }

    /// Spawns a task that runs [`Self::compare`] on every local session.
    pub(crate) fn compare_all(&self) {
        let Some(me) = self.me.upgrade() else { return };
        self.runtime.spawn(async move {
            me.live.all().iter().chain(&me.detached.all()).for_each(|live| me.compare(live));
            me.arrivals.add();
        });
    }

    /// Compares a session with its record, and updates, supersedes or closes the session if they
    /// differ.
    pub(crate) fn compare(&self, live: &LiveSession) {
        let session = self.registry.view().device(&live.key).and_then(|device| device.session);
        match session {
            Some(session) if session.epoch == live.epoch => self.sync_with_record(live.epoch),
            Some(session) => {
                let same_instance = session.instance == live.instance;
                self.superseded(live.epoch, Supersession { winner: session.epoch, same_instance });
            }
            // The record has no valid session only because this node's lease expired. Wake the task
            // in `attach::announce`, which registers the session again.
            None if live.incarnation != self.registry.incarnation() => self.lapsed.notify_one(),
            None => self.ended(live.epoch, CloseCode::GoingAway, "the session is no longer in the registry"),
        }
    }
}
