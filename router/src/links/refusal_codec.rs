//! How a holder tells the origin the kind and scope of a refusal.

use std::time::Duration;

use rollcall_proto::{
    api,
    peer::{Refusal, RefusalKind},
};

use super::wire;
use crate::model::outcome::{Failure, Reason};

impl Failure {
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
    use rollcall_proto::peer::RefusalScope;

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
