//! Describes a device's subscriptions and maximum packet size to the router, which then sends it only
//! the group calls that it can receive.

use std::sync::Arc;

use rollcall_router::{CallFilter, CallSize, Mismatch, MismatchCause};
use tokio::time::Instant;

use super::{
    encode::Encoder,
    topics::{Subscriptions, fits_in_topic},
};

/// A snapshot of a session's restrictions.
#[derive(Debug)]
struct SessionFilter {
    subscriptions: Subscriptions,
    encoder: Encoder,
    subscribe_deadline: Instant,
}

/// Returns the filter for a session, or `None` if it accepts every call.
pub(super) fn for_session(
    subscriptions: &Subscriptions,
    encoder: Encoder,
    subscribe_deadline: Instant,
) -> Option<Arc<dyn CallFilter>> {
    if subscriptions.match_all_calls() && !encoder.has_packet_limit() {
        return None;
    }
    Some(Arc::new(SessionFilter { subscriptions: subscriptions.clone(), encoder, subscribe_deadline }))
}

impl CallFilter for SessionFilter {
    fn mismatch(&self, action: &str, size: CallSize) -> Option<Mismatch> {
        if !fits_in_topic(action) {
            return Some(Mismatch { cause: MismatchCause::Action, subscribe_deadline: None });
        }
        let Some(found) = self.subscriptions.find(self.encoder.version(), action) else {
            let cause = if self.subscriptions.is_empty() {
                MismatchCause::Unsubscribed
            } else {
                MismatchCause::Action
            };
            let may_fit = size.payload_bytes < self.encoder.max_packet_bytes();
            return Some(Mismatch { cause, subscribe_deadline: may_fit.then_some(self.subscribe_deadline) });
        };
        let bytes = self.encoder.call_bytes(found.topic_bytes(action), found.subscription_id, size);
        let [bytes, limit] =
            [bytes, self.encoder.max_packet_bytes()].map(|size| size.try_into().unwrap_or(u32::MAX));
        (bytes > limit)
            .then_some(Mismatch { cause: MismatchCause::Size { bytes, limit }, subscribe_deadline: None })
    }
}

#[cfg(test)]
mod tests {
    use mqtt_proto::TopicFilter;
    use proptest::{collection::hash_map, option, prelude::*, sample::select};
    use rollcall_proto::device::Call;

    use super::*;
    use crate::api::mqtt::{packet::Version, topics::CallId};

    proptest! {
        #[test]
        fn filter_accepts_exactly_the_calls_whose_packets_fit(
            (version, filter) in select(vec![(Version::V3, "call/#"), (Version::V5, "call/+/+"), (Version::V5, "+")]),
            action in "[a-zé]{1,20}",
            payload_bytes in prop_oneof![0..200_usize, 16_200..16_400_usize],
            content_type in "[a-e\n]{0,3}",
            caller in "[a-zé]{0,3}\n?",
            metadata in hash_map("[a-z]{1,9}", "[a-zé]{0,40}\n?", 0..4),
            subscription_id in option::of(prop_oneof![1..200_u32, 1..4_000_000_u32]),
        ) {
            let mut subscriptions = Subscriptions::default();
            let subscription_id = subscription_id.map(|id| id.try_into().unwrap());
            subscriptions.add(version, &TopicFilter::try_from(filter).unwrap(), subscription_id).unwrap();
            let entries = metadata.iter().map(|(key, value)| (key.as_str(), value.as_str()));
            let size = CallSize::new(payload_bytes, &content_type, entries).with_caller(&caller);

            let call = Call { content_type, metadata, caller, remaining: Some(prost_types::Duration::default()), ..Call::default() };
            let (id, mut packet) = (CallId::new(7), Vec::new());
            let route = subscriptions.route(version, id, &action).unwrap();
            Encoder::new(version, None).call(id, route, &call, vec![0; payload_bytes].into(), &mut packet).unwrap();

            let with_limit = |limit| {
                let encoder = Encoder::new(version, Some(limit));
                for_session(&subscriptions, encoder, Instant::now()).unwrap().mismatch(&action, size).map(|it| it.cause)
            };
            let bytes = u32::try_from(packet.len()).unwrap();
            prop_assert_eq!(with_limit(bytes), None);
            prop_assert_eq!(with_limit(bytes - 1), Some(MismatchCause::Size { bytes, limit: bytes - 1 }));
        }
    }
}
