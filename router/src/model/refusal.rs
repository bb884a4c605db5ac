//! What a failure means for the search for a device, and how a holder tells the origin.

use std::time::Duration;

use rollcall_proto::{
    api,
    peer::{Refusal, RefusalKind, RefusalScope},
};

use super::outcome::{Failure, Outcome, Reason};
use crate::links::wire;

impl Failure {
    /// Returns why the call was refused, or `None` if no other device may be tried.
    pub(crate) fn refusal_kind(&self) -> Option<RefusalKind> {
        Some(match (self.refusal.kind(), self.reason) {
            _ if self.outcome != Outcome::NotExecuted => return None,
            (RefusalKind::Unspecified, Reason::ActionUnknown | Reason::PayloadTooLarge) => {
                RefusalKind::Unsuitable
            }
            (RefusalKind::Unspecified, Reason::DeviceBusy | Reason::QueueFull) => RefusalKind::Full,
            (RefusalKind::Unspecified, Reason::StaleRoute) if self.device_id.is_some() => RefusalKind::Moved,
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

    /// Encodes a holder's failure for the origin.
    pub fn into_peer(mut self) -> (api::Failure, Option<Refusal>) {
        let refusal =
            self.refusal_kind().map(|kind| Refusal { kind: kind.into(), scope: self.refusal_scope().into() });
        // Origins of 0.3.0 read the kind from the retry delay.
        self.retry_after = match self.refusal.kind() {
            RefusalKind::Unsuitable => Some(Duration::ZERO),
            RefusalKind::MaySubscribe => Some(Duration::from_secs(1)),
            _ => self.retry_after,
        };
        (wire::failure_to_proto(self), refusal)
    }

    /// Decodes the result of [`Self::into_peer`].
    pub fn from_peer(failure: api::Failure, refusal: Option<Refusal>) -> Self {
        let mut failure = Self { refusal: refusal.unwrap_or_default(), ..wire::failure_of_proto(failure) };
        // A holder of 0.3.0 states the kind only in the retry delay.
        let has_no_delay =
            matches!(failure.reason, Reason::NotConnected | Reason::ActionUnknown | Reason::PayloadTooLarge);
        if let Some(left) = failure.retry_after.take_if(|_| has_no_delay).filter(|_| refusal.is_none()) {
            failure.refusal.set_kind(if left.is_zero() {
                RefusalKind::Unsuitable
            } else {
                RefusalKind::MaySubscribe
            });
        }
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_and_scope_cross_a_link_also_without_the_refusal_field() {
        for (reason, stated, kind) in [
            (Reason::NotConnected, RefusalKind::Unspecified, RefusalKind::Unusable),
            (Reason::NotConnected, RefusalKind::Unsuitable, RefusalKind::Unsuitable),
            (Reason::ActionUnknown, RefusalKind::MaySubscribe, RefusalKind::MaySubscribe),
        ] {
            let mut failure = Failure::not_executed(reason, "").on_device("d");
            failure.refusal.set_kind(stated);
            let (encoded, refusal) = failure.into_peer();
            assert_eq!(refusal, Some(Refusal { kind: kind.into(), scope: RefusalScope::Device.into() }));
            for decoded in [refusal, None].map(|refusal| Failure::from_peer(encoded.clone(), refusal)) {
                let meaning = (decoded.refusal_kind(), decoded.refusal_scope(), decoded.retry_after);
                assert_eq!(meaning, (Some(kind), RefusalScope::Device, None));
            }
        }
    }
}
