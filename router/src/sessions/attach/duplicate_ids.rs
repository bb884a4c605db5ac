//! Dampens repeated takeovers between agent processes that use the same device ID.
//!
//! `rules` decides when a process has to wait. This module applies those decisions and checks
//! whether the process that currently has the session is still alive.

mod rules;

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rollcall_proto::device::{self, CloseCode};
use rollcall_registry::{
    Registrar,
    model::{event::SessionRef, ids::DeviceKey},
};
use tokio::time::{Instant, sleep};

use self::rules::{DuplicateIds, Flap, TakeoverDecision, TakeoverLog};
use super::{Attaches, later};
use crate::{limits, model::instance::is_connection_instance, sessions::attach_request::AttachRequest};

/// Recent takeovers on all nodes.
#[derive(Debug)]
pub(crate) struct DuplicateIdWatch {
    duplicate_ids: Mutex<DuplicateIds>,
    /// Whether any takeover is on record. Lets attaches skip the lock in the common case.
    any: AtomicBool,
}

impl DuplicateIdWatch {
    pub(crate) fn new() -> Self {
        Self { duplicate_ids: Mutex::new(DuplicateIds::new(Instant::now())), any: AtomicBool::new(false) }
    }

    fn with<T>(&self, step: impl FnOnce(&mut DuplicateIds, Instant) -> T) -> T {
        let mut duplicate_ids = self.duplicate_ids.lock();
        let value = step(&mut duplicate_ids, Instant::now());
        self.any.store(duplicate_ids.any(), Ordering::Relaxed);
        value
    }
}

impl<R: Registrar> Attaches<R> {
    /// Records that `session`, connected from the address `from`, replaced the session of a
    /// different agent process. Every node records the takeover, but only the holder logs it.
    pub(crate) fn taken_over(
        &self,
        device: &DeviceKey,
        session: &SessionRef,
        replaced: &SessionRef,
        from: &str,
    ) {
        if is_connection_instance(replaced.instance) {
            if replaced.node != self.table.registry.node() {
                self.duplicate_ids.with(|duplicate_ids, _| duplicate_ids.lost_elsewhere(device));
            }
            return;
        }
        // A device that a draining node has sent away may return as a new instance.
        if self.table.registry.view().is_draining(replaced.node) {
            return;
        }
        let was_open_locally = replaced.node == self.table.registry.node()
            && self.table.entries.session(replaced.epoch).is_some();
        let flap = self.duplicate_ids.with(|duplicate_ids, now| {
            let flap = duplicate_ids.taken_over(device, from, now);
            if was_open_locally {
                duplicate_ids.confirm(device);
            }
            flap
        });
        self.report_flap(device, from, flap.filter(|_| session.node == self.table.registry.node()));
    }

    /// See [`crate::Router::confirm_takeover`]. Only this node records the takeover.
    pub(crate) fn confirm_takeover(&self, device: &DeviceKey, from: &str) {
        let flap = self.duplicate_ids.with(|duplicate_ids, now| {
            let flap = duplicate_ids.taken_over(device, from, now);
            duplicate_ids.confirm(device);
            flap
        });
        self.report_flap(device, from, flap);
    }

    fn report_flap(&self, device: &DeviceKey, from: &str, flap: Option<Flap>) {
        let Some(flap) = flap else { return };
        self.table.context.metrics.flaps.increment(1);
        if flap.log == TakeoverLog::Now {
            tracing::warn!(
                %device, from, former_from = %flap.former_from, takeovers = flap.takeovers,
                "device is repeatedly taken over by different agent processes; check for a duplicate \
                 device ID or a restart loop"
            );
        }
    }

    /// Returns the number of recent takeovers of `device`, on any node.
    pub(crate) fn takeovers(&self, device: &DeviceKey) -> u32 {
        self.duplicate_ids.with(|duplicate_ids, now| duplicate_ids.takeovers(device, now))
    }

    /// Returns the devices that different agent processes keep taking over. Each is returned by one
    /// node: the one that lost the session in the latest takeover.
    pub(crate) fn contested(&self) -> Vec<DeviceKey> {
        self.duplicate_ids.with(|duplicate_ids, now| duplicate_ids.contested(now))
    }

    /// Refuses an attach that would take over a frequently contested device from a process that is
    /// still alive.
    ///
    /// # Errors
    /// Returns a `SUPERSEDED` refusal with a retry delay.
    pub(crate) async fn hold_back(&self, attach: &AttachRequest) -> Result<(), device::AttachRefused> {
        if !self.duplicate_ids.any.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Some(rival) = self.session_of(&attach.key).filter(|it| it.instance != attach.instance) else {
            return Ok(());
        };
        let wait = match self
            .duplicate_ids
            .with(|duplicate_ids, now| duplicate_ids.attach(&attach.key, rival.epoch, now))
        {
            TakeoverDecision::Admit => return Ok(()),
            TakeoverDecision::Ask(_) if !self.is_there(&attach.key, &rival).await => {
                self.duplicate_ids.with(|duplicate_ids, _| duplicate_ids.is_dead(&attach.key));
                return Ok(());
            }
            TakeoverDecision::Wait(_) if self.has_lost(&rival) => return Ok(()),
            TakeoverDecision::Ask(wait) | TakeoverDecision::Wait(wait) => wait,
        };
        let message = "another agent process is connected with this device ID after repeated takeovers; \
                       check for a duplicate ID";
        // Keep the delay short, because the other process may exit at any time.
        let wait = wait.clamp(limits::MIN_RETRY_AFTER, limits::TAKEOVER_RETRY_MAX);
        Err(later(CloseCode::Superseded, message, wait))
    }

    /// Returns `true` if `session` is a local session that is detached.
    fn has_lost(&self, session: &SessionRef) -> bool {
        session.node == self.table.registry.node()
            && self.table.entries.live(session.epoch).is_none()
            && self.table.entries.session(session.epoch).is_some()
    }

    fn session_of(&self, device: &DeviceKey) -> Option<SessionRef> {
        Some(self.table.registry.view().device(device)?.session?.reference())
    }

    /// Checks whether the agent process of the session `rival` is responsive. If the session is on
    /// another node, that node pings the device and closes the session if there is no response.
    async fn is_there(&self, device: &DeviceKey, rival: &SessionRef) -> bool {
        if rival.node == self.table.registry.node() {
            return self.table.answers(device, rival.epoch).await;
        }
        self.other_nodes.check_session(rival.node, device, rival.epoch);
        let asked = Instant::now();
        while asked.elapsed() < limits::PEER_LIVENESS_TIMEOUT {
            sleep(limits::LIVENESS_POLL).await;
            if self.session_of(device).is_none_or(|session| session.epoch != rival.epoch) {
                return false;
            }
        }
        true
    }
}
