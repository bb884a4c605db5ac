//! The receiving half of a device connection.

use std::{ops::ControlFlow, sync::Arc};

use super::{Connection, incoming::IncomingFrame, transport::TransportEnd};
use crate::model::call_filter::CallFilter;

/// The handle through which a transport passes received frames to the router.
///
/// Dropping it marks the connection as lost, unless [`Self::closed_by_agent`] was called first.
pub struct DeviceConnection {
    pub(crate) connection: Arc<Connection>,
}

impl DeviceConnection {
    /// Processes and removes all `frames`, in order. Never waits for a handler, a commit or a peer.
    ///
    /// On `Break`, the transport should stop reading, write what remains in
    /// [`crate::sessions::connection::outgoing::OutgoingFrames`], and then drop both halves.
    ///
    /// # Cancel safety
    /// The frames are processed on the first poll or not at all.
    pub async fn received(&mut self, frames: &mut Vec<IncomingFrame>) -> ControlFlow<()> {
        if self.connection.receive(frames) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// Like [`Self::received`], for frames that a transport generates without input from the device,
    /// such as after a timeout. They do not count as a sign of life.
    pub fn generated(&mut self, frames: &mut Vec<IncomingFrame>) -> ControlFlow<()> {
        self.connection.step(|state, now, effects| {
            state.receive_generated(frames, now, effects);
            if state.is_ending() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    }

    /// Sets whether the attached devices seem to be asleep, for a transport that cannot ping them. They
    /// are then reported as silent, and group calls prefer other devices. They remain callable, because they
    /// may merely have ignored one call.
    pub fn set_asleep(&mut self, asleep: bool) {
        self.connection.state.lock().open_devices().for_each(|open| open.live.status.set_asleep(asleep));
    }

    /// Reports that the agent closed its stream gracefully. This ends all its sessions, like a
    /// `Detach` frame for each.
    pub fn closed_by_agent(&mut self) {
        self.connection.closed_by_agent();
    }

    /// Sets whether the attached devices lack an MQTT subscription. This determines their health, and
    /// their capacity counts as used. Use [`Self::set_filter`] to keep group calls away from them.
    pub fn set_unsubscribed(&mut self, unsubscribed: bool) {
        self.connection.set_unsubscribed(unsubscribed);
    }

    /// Sets or removes the filter that describes the calls that the connection can carry. Other group
    /// calls go to other devices, and any other call is held back while a subscription may still match it.
    /// The transport must refuse the calls that it receives but cannot deliver.
    pub fn set_filter(&mut self, filter: Option<&Arc<dyn CallFilter>>) {
        self.connection.set_filter(filter);
    }

    /// Makes new calls wait for the next sessions of the attached devices, for a transport that has to
    /// disconnect a device in order to move it. The transport keeps the connection until it receives
    /// `Superseded` or stops waiting.
    ///
    /// Returns `false` if no node would accept the devices, so that waiting is pointless.
    pub fn hold_calls(&mut self) -> bool {
        self.connection.step(|state, now, _| state.hold_calls(now));
        self.connection.host.has_destination()
    }

    /// Ends all sessions of the connection immediately, and records `end` as the reason.
    pub fn closed_by_transport(&mut self, end: TransportEnd) {
        self.connection.closed_by_transport(end);
    }

    /// Resolves when the node has closed the connection. The transport should then proceed as after
    /// `Break`.
    pub fn over(&self) -> impl Future<Output = ()> + use<> {
        let connection = Arc::clone(&self.connection);
        async move {
            connection.over.notified().await;
            // Restore the permit so that later calls also resolve.
            connection.over.notify_one();
        }
    }
}

impl Drop for DeviceConnection {
    fn drop(&mut self) {
        self.connection.transport_lost();
    }
}
