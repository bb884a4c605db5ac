//! Finds out whether an agent has attached to another node, without access to the registry.

use std::sync::Arc;

use tokio::time::Instant;

use super::{Slot, State};
use crate::{
    placement::health::HealthAction,
    sessions::connection::{Connection, effects::Effects},
};

impl Connection {
    /// Returns whether the connection has a device that stays connected until another node has
    /// accepted it. The other transports disconnect a device that is asked to move.
    pub(crate) fn can_scout(&self) -> bool {
        let state = self.state.lock();
        state.transport.answers_pings() && !state.is_ending() && state.open_devices().next().is_some()
    }

    /// Returns whether a device has refused a health check because it has a newer session. If not,
    /// sends another health check.
    pub(crate) fn check_if_moved(self: &Arc<Self>) -> bool {
        self.step(|state, now, effects| state.check_if_moved(now, effects))
    }
}

impl State {
    fn check_if_moved(&mut self, now: Instant, effects: &mut Effects) -> bool {
        let first = self.slots.values_mut().find_map(|slot| match slot {
            Slot::Open(open) => Some(open),
            Slot::Opening(_) => None,
        });
        let Some(open) = first else { return false };
        let has_moved = open.live.status.has_left();
        if !has_moved {
            open.carry_out(Some(HealthAction::Probe(0)), now, &mut self.outbox, effects);
        }
        has_moved
    }
}
