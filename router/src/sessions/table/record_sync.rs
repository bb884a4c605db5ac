//! Keeps local sessions consistent with their registry records. An administrator can assign groups
//! and labels, or end a session, at any time.

use std::sync::Arc;

use rollcall_registry::{
    Registrar,
    model::{
        ids::{DeviceKey, Epoch},
        profile::Profile,
    },
    view::DeviceFilter,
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
        while let Some(live) = self.entries.live(epoch) {
            let registered = self.registered_profile(&live.key, epoch);
            let Some(profile) = registered.filter(|profile| *profile != live.profile) else { return };
            // If the session has just lost its connection, it is compared again when it resumes.
            if !live.connection.reassigned(&live, profile) {
                return;
            }
            self.arrivals.add();
        }
    }

    /// Spawns a task that compares all local sessions with the registry, whose changes this node may
    /// have missed.
    pub(crate) fn compare_all(&self) {
        let Some(me) = self.me.upgrade() else { return };
        self.runtime.spawn(async move {
            me.entries
                .epochs()
                .filter_map(|epoch| me.entries.session(epoch))
                .for_each(|live| me.compare(&live));
            me.orphans().into_iter().for_each(|(device, epoch)| me.abandon(device, epoch));
            me.arrivals.add();
        });
    }

    /// Records the end of an attach or announcement, successful or not, and closes the device's session
    /// if it was committed but no connection has installed it.
    pub(crate) fn finish_opening(&self, device: &DeviceKey) {
        self.opening.remove(device);
        if let Some(epoch) = self.orphan_of(device) {
            self.abandon(device.clone(), epoch);
        }
    }

    /// Returns the epoch of the device's session if the registry has it on this node, but it is neither
    /// in the table nor about to be added.
    pub(crate) fn orphan_of(&self, device: &DeviceKey) -> Option<Epoch> {
        let session = self.registry.view().device(device)?.session?;
        let is_own =
            session.node == self.registry.node() && session.incarnation == self.registry.incarnation();
        // An attach adds its entry before it leaves `opening`, so check them in the opposite order.
        let is_orphan = is_own && !self.opening.contains(device) && self.entries.get(session.epoch).is_none();
        is_orphan.then_some(session.epoch)
    }

    /// Returns all orphaned sessions. Scans the registry only if its count of this node's sessions is
    /// too high.
    pub(crate) fn orphans(&self) -> Vec<(DeviceKey, Epoch)> {
        let (view, me) = (self.registry.view(), self.registry.node());
        let is_registered = view.node(me).is_some_and(|node| node.incarnation == self.registry.incarnation());
        let registered = view.sessions_of(me);
        let mut orphans = Vec::new();
        if is_registered && registered > (self.opening.len() + self.entries.registered_count()) as u64 {
            let filter = DeviceFilter { node: Some(me), ..DeviceFilter::default() };
            for namespace in view.namespaces() {
                view.visit_devices(&namespace, &filter, |device| {
                    orphans.extend(self.orphan_of(&device.key).map(|epoch| (device.key, epoch)));
                });
            }
        }
        orphans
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
            None => self.forget(live.epoch),
        }
    }
}
