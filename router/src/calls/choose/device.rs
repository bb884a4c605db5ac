//! Target selection for calls that name a device.
//!
//! The device's registry record identifies its session and the node that holds it. After
//! `STALE_ROUTE`, the call is redirected at most once, and never to a session with an older epoch.

use rollcall_registry::{
    Registrar,
    model::{ids::Epoch, profile::Profile},
    view::{Route, SessionView},
};
use tokio::time::Instant;

use crate::{
    calls::engine::Engine,
    limits,
    model::{
        call::Call,
        outcome::{Failure, Reason},
    },
};

impl<R: Registrar> Engine<R> {
    /// Looks up the current session of `device` for `call`.
    ///
    /// # Errors
    /// Fails if the device is not connected, is disabled, or does not match the call's group,
    /// labels or action.
    pub(in crate::calls) fn session_of(&self, call: &Call, device: &str) -> Result<SessionView, Failure> {
        check(call, self.registry.view().route(&call.namespace, device))
            .map_err(|(reason, message)| Failure::not_executed(reason, message).on_device(device))
    }

    /// Waits up to `limits::ROUTE_TIMEOUT` for a session newer than `stale` to appear in the local
    /// registry replica. Returns `None` on timeout.
    ///
    /// Also returns the session with the epoch `stale` itself once it is in this node's live table.
    /// A new session appears in the registry shortly before it can accept calls, so it may have
    /// refused the call only because it was not ready.
    pub(super) async fn newer_session_of(
        &self,
        call: &Call,
        device: &str,
        stale: Epoch,
    ) -> Result<Option<SessionView>, Failure> {
        let (until, table) =
            (call.deadline.min(Instant::now() + limits::ROUTE_TIMEOUT), &self.sessions.table);
        let mut arrivals = table.arrivals.watch();
        loop {
            let session = self.session_of(call, device)?;
            let ready_here =
                session.node == self.registry.node() && table.entries.live(session.epoch).is_some();
            if session.epoch > stale || (session.epoch == stale && ready_here) {
                return Ok(Some(session));
            }
            if tokio::time::timeout_at(until, arrivals.next()).await.is_err() {
                return Ok(None);
            }
        }
    }
}

/// Checks that `call` may use the device behind `route` and returns its session.
///
/// All devices outside the call's group produce the same error, whether connected or not, so that
/// callers cannot probe for their existence.
fn check(call: &Call, route: Route) -> Result<SessionView, (Reason, &'static str)> {
    // The group is empty for a broadcast that selects by labels only.
    let in_group = |profile: &Profile| call.group.is_empty() || profile.belongs_to(&call.group);
    let (session, profile) = match route {
        Route::Held { session, profile } if in_group(&profile) => (session, profile),
        Route::Disabled { profile } if in_group(&profile) => {
            return Err((Reason::DeviceDisabled, "an administrator disabled the device"));
        }
        Route::Held { .. } | Route::Disabled { .. } | Route::NotConnected => {
            return Err((
                Reason::NotConnected,
                "the device is not connected or does not belong to the group",
            ));
        }
    };
    if !profile.carries(call.labels()) {
        return Err((Reason::NoDevice, "the device does not have the requested labels"));
    }
    if !profile.offers(&call.action) {
        return Err((Reason::ActionUnknown, "the device does not offer the action"));
    }
    Ok(session)
}
