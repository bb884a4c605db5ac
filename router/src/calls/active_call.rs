//! The engine's state for one call in flight.

use compact_str::CompactString;
use rollcall_registry::model::ids::{DEFAULT_NAMESPACE, Epoch, LogIndex};
use tokio::time::Instant;

use super::choose::{Search, Target};
use crate::{load::call_count::Generation, metrics::Path, model::call::Call, placement::affinity::KeyHash};

/// A call in flight, with its routing state.
/// The struct is large, so the engine's stages borrow it in place, either from the table of a
/// [`super::pipeline::Pipeline`] or from a `Box`.
pub(super) struct ActiveCall {
    pub(super) call: Call,
    pub(super) route: RouteState,
    pub(super) search: Search,
    /// The call's affinity key and the device that it has selected for the current attempt.
    pub(super) keyed: Option<Box<(KeyHash, CompactString)>>,
    /// The only session that may receive the call, if its caller manages its own retries.
    pub(super) pinned: Option<Epoch>,
}

/// Routing state of a call's current attempt.
#[derive(Debug, Clone, Copy)]
pub(super) struct RouteState {
    /// The `CallCount` generation that the call was counted in on admission.
    pub(super) generation: Generation,
    /// Number of attempts so far, including this one.
    pub(super) attempts: u32,
    /// Start time of this attempt.
    pub(super) began: Instant,
    /// The applied index of the local registry replica when the target was chosen.
    pub(super) index: LogIndex,
    /// Epoch of the target session, or 0 if the node that receives the call picks the device.
    pub(super) epoch: Epoch,
    /// Whether the attempt is delivered locally or forwarded to a peer.
    pub(super) path: Path,
}

impl ActiveCall {
    /// Wraps a call that has not been admitted yet. An empty namespace becomes the default one.
    pub(super) fn new(mut call: Call) -> Self {
        if call.namespace.is_empty() {
            call.namespace = CompactString::const_new(DEFAULT_NAMESPACE);
        }
        let route = RouteState {
            generation: Generation::default(),
            attempts: 0,
            began: call.arrived,
            index: LogIndex(0),
            epoch: Epoch(0),
            path: Path::Local,
        };
        Self { call, route, search: Search::default(), keyed: None, pinned: None }
    }

    /// Records the start of a new attempt at `target`.
    pub(super) fn attempt(&mut self, target: Target, path: Path, index: LogIndex, now: Instant) {
        let epoch = target.session.map_or(Epoch(0), |(epoch, _)| epoch);
        let RouteState { generation, attempts, .. } = self.route;
        self.route = RouteState { generation, attempts: attempts + 1, began: now, index, epoch, path };
    }

    /// Returns the ID of the target device, or `None` if the node that receives the call picks it.
    pub(super) fn device(&self) -> Option<&str> {
        self.call.device_id.as_deref().or_else(|| Some(&self.keyed.as_ref()?.1))
    }

    /// Returns the affinity key that selected the target device.
    pub(super) fn key(&self) -> Option<KeyHash> {
        self.keyed.as_ref().map(|keyed| keyed.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_and_its_routing_state_stay_small() {
        assert!(size_of::<Call>() <= 400, "{}", size_of::<Call>());
        assert!(size_of::<ActiveCall>() - size_of::<Call>() <= 112, "{}", size_of::<ActiveCall>());
    }
}
