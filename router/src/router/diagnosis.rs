//! The read-only part of [`Router`] that explains the state of devices and the routes of calls.

use std::time::Duration;

use compact_str::CompactString;
use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, Epoch, NodeId},
};
use tokio::time::Instant;

use super::Router;
use crate::{
    EndReason,
    calls::dry_run::Candidate,
    history::device_log::{FailedCall, PastConnection},
    model::{call::Call, outcome::Failure},
    placement::devices::Intake,
    sessions::{audit::SessionAudit, device::Start, report::SessionReport, table::transition::Entry},
};

impl<R: Registrar> Router<R> {
    /// Returns the current state of a device's session, or `None` if this node is not its holder.
    pub fn session(&self, device: &DeviceKey) -> Option<SessionReport> {
        let registry = &self.inner.sessions.table.registry;
        let held = registry.view().device(device)?.session?;
        self.session_by_epoch(held.epoch).filter(|_| held.node == registry.node())
    }

    /// Returns the most recent failed calls to `device` that originated on this node, newest first.
    pub fn failed_calls(&self, device: &DeviceKey) -> Vec<FailedCall> {
        self.inner.sessions.table.context.device_log.failed_calls(device)
    }

    /// Returns how often a different agent process has recently taken over `device`, on any node.
    pub fn takeovers(&self, device: &DeviceKey) -> u32 {
        self.inner.sessions.attaches.takeovers(device)
    }

    /// Returns this node's share of the devices that different agent processes keep taking over.
    pub fn contested_devices(&self) -> Vec<DeviceKey> {
        self.inner.sessions.attaches.contested()
    }

    /// Returns whether the local session with `epoch` [seems to be asleep](crate::DeviceConnection::set_asleep).
    pub fn is_asleep(&self, epoch: Epoch) -> bool {
        self.inner.sessions.table.entries.live(epoch).is_some_and(|live| live.status.is_asleep())
    }

    /// Returns the current state of the local session with `epoch`.
    pub fn session_by_epoch(&self, epoch: Epoch) -> Option<SessionReport> {
        let live = self.inner.sessions.table.entries.session(epoch)?;
        live.connection.report(&live)
    }

    /// Returns the results of the background audit, which compares the session table with the
    /// connections and the registry.
    pub fn session_audit(&self) -> SessionAudit {
        self.inner.sessions.table.audit.read()
    }

    /// Returns the most recent connections of `device` to this node that have ended, newest first.
    pub fn past_connections(&self, device: &DeviceKey) -> Vec<PastConnection> {
        self.inner.sessions.table.context.device_log.connections(device)
    }

    /// Returns the devices that are connected to this node but receive no calls or keep failing them.
    pub fn unhealthy_devices(&self) -> Vec<(DeviceKey, SessionReport)> {
        let sessions = self.inner.sessions.table.entries.all_live();
        let now = Instant::now();
        let unhealthy = sessions
            .iter()
            .filter(|live| live.load().intake == Intake::Nothing || live.status.failing(now).is_some());
        unhealthy.filter_map(|live| Some((live.key.clone(), live.connection.report(live)?))).collect()
    }

    /// Returns the devices whose connection to this node ended within `period`, and that have not
    /// attached to any node since.
    pub fn departed_devices(&self, period: Duration) -> Vec<(DeviceKey, EndReason)> {
        let table = &self.inner.sessions.table;
        let is_away = |(device, past): &(DeviceKey, PastConnection)| {
            table.registry.view().device(device).is_some_and(|known| {
                known.enabled
                    && known.last_epoch == past.epoch
                    && (known.session.is_none()
                        || matches!(table.entries.get(past.epoch), Some(Entry::Resumable(_))))
            })
        };
        let latest = table.context.device_log.latest_connections(period);
        latest.into_iter().filter(is_away).map(|(device, past)| (device, past.reason)).collect()
    }

    /// Checks whether this node would admit `call`. This and the following two methods make the
    /// decisions of [`Self::invoke`] without sending or counting the call.
    ///
    /// # Errors
    /// Fails if the node is overloaded or shutting down.
    pub fn check_admission(&self, call: &Call) -> Result<(), Failure> {
        self.inner.engine.check_admission(call)
    }

    /// Returns the nodes to which `call` could be sent.
    ///
    /// # Errors
    /// Fails if the registry has no matching device.
    pub fn candidates(&self, call: &Call) -> Result<Vec<Candidate>, Failure> {
        self.inner.engine.candidates(call)
    }

    /// Checks whether this node would accept `call` from the node `origin`, either for the session
    /// with `epoch` or for any matching device. Returns the ID of the device that would get it.
    ///
    /// # Errors
    /// Returns the failure with which the node or the session would refuse the call.
    pub fn check_delivery(
        &self,
        origin: NodeId,
        epoch: Option<Epoch>,
        call: &Call,
    ) -> Result<(CompactString, Start), Failure> {
        let labels: Vec<(&str, &str)> = call.labels().collect();
        self.inner.sessions.local_calls.check_delivery(origin, epoch, call.query(&labels))
    }

    /// Returns the failure that the caller would receive if `failure` ended the last attempt of
    /// `call`.
    pub fn final_failure(&self, call: &Call, failure: Failure) -> Failure {
        self.inner.engine.final_failure(call, failure)
    }
}
