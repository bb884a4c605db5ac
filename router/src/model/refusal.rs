//! What a failure means for the search for a device.

use rollcall_proto::peer::{RefusalKind, RefusalScope};

use super::outcome::{Failure, Outcome, Reason};

impl Failure {
    /// Returns why the call was refused, or `None` if no other device may be tried.
    pub(crate) fn refusal_kind(&self) -> Option<RefusalKind> {
        Some(match (self.refusal.kind(), self.reason) {
            _ if self.outcome != Outcome::NotExecuted => return None,
            (RefusalKind::Unspecified, Reason::ActionUnknown | Reason::PayloadTooLarge) => {
                RefusalKind::Unsuitable
            }
            (RefusalKind::Unspecified, Reason::DeviceBusy | Reason::QueueFull) => RefusalKind::Full,
            (RefusalKind::Unspecified, Reason::StaleRoute) => RefusalKind::Moved,
            (RefusalKind::Unspecified, _) => return self.retryable().then_some(RefusalKind::Unusable),
            (stated, _) => stated,
        })
    }

    pub(crate) fn refusal_scope(&self) -> RefusalScope {
        use Reason::{HolderDraining, HolderFenced, HolderUnreachable, Overloaded, QueueFull};
        match (self.refusal.scope(), self.reason) {
            (RefusalScope::Unspecified, HolderUnreachable | HolderFenced | HolderDraining | Overloaded) => {
                RefusalScope::Node
            }
            // A holder reports a full queue only if it has no device with a shorter one.
            (RefusalScope::Unspecified, reason) if reason == QueueFull || self.device_id.is_none() => {
                RefusalScope::Pickable
            }
            (RefusalScope::Unspecified, _) => RefusalScope::Device,
            (stated, _) => stated,
        }
    }
}
