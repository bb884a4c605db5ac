//! Protobuf conversions for the less frequent link frames. Calls and replies have hand-written
//! codecs in `frames`.

use std::{sync::atomic::Ordering, time::Duration};

use rollcall_proto::{api, duration, peer};
use rollcall_registry::model::ids::{DeviceKey, Epoch, Incarnation, NodeId};
use rollcall_session::Payload;

use super::{lanes::Lane, late_results::FormerCallsQuery};
use crate::{
    context::RouterContext,
    limits,
    model::{
        call_token::CallToken,
        delivery::{DeviceReply, DeviceTimings, LateResult},
        headers::Headers,
        outcome::{Failure, Message, Outcome, Reason, Stage},
    },
};

/// Path of the gRPC method that opens a link.
pub const LINK_METHOD: &str = "/rollcall.peer.v1.LinkService/Link";
/// Request header with the cluster ID.
pub(crate) const CLUSTER_ID: &str = "rollcall-cluster-id";
/// Request header with the ID of the dialling node, which must match its certificate.
pub(crate) const SOURCE_ID: &str = "rollcall-source-id";
/// Request header with the ID of the node being dialled.
pub(crate) const TARGET_ID: &str = "rollcall-target-id";
/// Request header with the ID of the node that should pass the link on to its target.
pub(crate) const RELAY_ID: &str = "rollcall-relay-id";
/// Request header with the ID of the link's origin, if the dialling node is a relay.
pub(crate) const ORIGIN_ID: &str = "rollcall-origin-id";
/// Request and response header without which a node of version 0.3.0 does not pace a link.
pub(crate) const PROBES: &str = "rollcall-link-probes";
/// Request and response header of a link's main lane, with an ID that the origin chose for the link session.
pub(crate) const MAIN_LANE: &str = "rollcall-main-lane";
/// Like [`MAIN_LANE`], for the bulk lane.
pub(crate) const BULK_LANE: &str = "rollcall-bulk-lane";

/// Returns the header that identifies `lane`.
pub(super) fn lane_header(lane: Lane) -> &'static str {
    match lane {
        Lane::Main => MAIN_LANE,
        Lane::Bulk => BULK_LANE,
    }
}

pub(crate) fn token_to_proto(token: CallToken) -> peer::CallToken {
    peer::CallToken { origin: token.origin.0, incarnation: token.incarnation.0, call: token.call }
}

/// Decodes a call token. A missing token becomes the all-zero token, which matches no call.
pub(crate) fn token_of(token: Option<peer::CallToken>) -> CallToken {
    let token = token.unwrap_or_default();
    CallToken { origin: NodeId(token.origin), incarnation: Incarnation(token.incarnation), call: token.call }
}

/// Encodes a failure as a late result.
pub(crate) fn failed_replay(
    token: CallToken,
    device: &DeviceKey,
    epoch: Epoch,
    failure: Failure,
) -> peer::ReplayedAnswer {
    peer::ReplayedAnswer {
        token: Some(token_to_proto(token)),
        namespace: device.namespace.to_string(),
        device_id: device.device.to_string(),
        epoch: epoch.0,
        answer: Some(peer::replayed_answer::Answer::Failure(failure_to_proto(failure))),
    }
}

/// Decodes a late result, given its reassembled `payload`. Returns `None` if the message has
/// neither a reply nor a failure.
pub(crate) fn replay_of(replay: peer::ReplayedAnswer, payload: Payload) -> Option<LateResult> {
    let answer = match replay.answer? {
        peer::replayed_answer::Answer::Reply(head) => Ok(reply_of(head, payload)),
        peer::replayed_answer::Answer::Failure(failure) => Err(failure_of_proto(failure)),
    };
    Some(LateResult {
        token: token_of(replay.token),
        device: DeviceKey::new(&replay.namespace, &replay.device_id),
        epoch: Epoch(replay.epoch),
        answer,
    })
}

pub(crate) fn question_to_proto(question: &FormerCallsQuery) -> peer::AskCalls {
    peer::AskCalls {
        namespace: question.device.namespace.to_string(),
        device_id: question.device.device.to_string(),
        epoch: question.epoch.0,
        former_epoch: question.former_epoch.0,
        tokens: question.tokens.iter().map(|token| token_to_proto(*token)).collect(),
        doubted: false,
        confirm: question.confirm,
    }
}

/// Encodes a request to check that a device is still responsive.
pub(crate) fn doubt_to_proto(device: &DeviceKey, epoch: Epoch) -> peer::AskCalls {
    peer::AskCalls {
        namespace: device.namespace.to_string(),
        device_id: device.device.to_string(),
        epoch: epoch.0,
        doubted: true,
        ..peer::AskCalls::default()
    }
}

pub(crate) fn question_of(question: peer::AskCalls) -> FormerCallsQuery {
    FormerCallsQuery {
        device: DeviceKey::new(&question.namespace, &question.device_id),
        epoch: Epoch(question.epoch),
        former_epoch: Epoch(question.former_epoch),
        tokens: question.tokens.into_iter().map(|token| token_of(Some(token))).collect(),
        confirm: question.confirm,
    }
}

/// Returns a heartbeat with this node's current load. The caller fills in the sequence number.
pub(crate) fn beat(context: &RouterContext) -> peer::LinkBeat {
    let in_flight = context.device_calls.load(Ordering::Relaxed);
    peer::LinkBeat { number: 0, in_flight, pressure_percent: context.load_monitor.percent() }
}

/// Returns `None` if `duration` is out of range for protobuf.
fn to_proto(duration: Duration) -> Option<prost_types::Duration> {
    prost_types::Duration::try_from(duration).ok()
}

/// Decodes a duration. A missing or negative value becomes zero, and the result is capped so that
/// adding it to an `Instant` cannot overflow.
pub(crate) fn from_proto(duration: Option<prost_types::Duration>) -> Duration {
    duration.and_then(duration::from_proto).unwrap_or_default().min(limits::DURATION_MAX)
}

fn reply_of(head: peer::ForwardReply, payload: Payload) -> DeviceReply {
    DeviceReply {
        payload,
        headers: Headers::new(head.content_type, head.metadata),
        device_id: head.device_id.into(),
        epoch: Epoch(head.epoch),
        timings: DeviceTimings {
            queue: from_proto(head.queue),
            write: from_proto(head.write),
            device: from_proto(head.device),
        },
        through: None,
    }
}

/// Encodes a failure for a peer. The gRPC code is left unset because the API layer derives it.
pub(crate) fn failure_to_proto(failure: Failure) -> api::Failure {
    api::Failure {
        code: 0,
        error_code: failure.error_code().unwrap_or_default().to_owned(),
        reason: failure.reason.to_proto().into(),
        outcome: failure.outcome.to_proto().into(),
        message: failure.message.into_owned(),
        device_id: failure.device_id.map(Into::into).unwrap_or_default(),
        node: failure.node.map(Into::into).unwrap_or_default(),
        retry_after: failure.retry_after.and_then(to_proto),
        stage: failure.stage.map(Stage::as_str).unwrap_or_default().to_owned(),
        // `rule` is always empty, because policy rules are applied on the origin node, not on the
        // holder.
        rule: String::new(),
    }
}

pub(crate) fn failure_of_proto(failure: api::Failure) -> Failure {
    let named = |name: String| (!name.is_empty()).then(|| name.into());
    Failure {
        reason: Reason::from_proto(failure.reason()),
        outcome: Outcome::from_proto(failure.outcome()),
        stage: Stage::from_name(&failure.stage),
        retry_after: failure.retry_after.and_then(duration::from_proto),
        message: Message::Text(failure.message.into()),
        device_id: named(failure.device_id),
        node: named(failure.node),
        refusal: peer::Refusal::default(),
    }
    .with_error_code(failure.error_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_calls_query_round_trips() {
        let tokens = vec![CallToken { origin: NodeId(1), incarnation: Incarnation(2), call: 3 }];
        let (device, epoch, former_epoch) = (DeviceKey::new("n", "d"), Epoch(10), Epoch(9));
        let question = FormerCallsQuery { device, epoch, former_epoch, tokens, confirm: true };
        assert_eq!(question_of(question_to_proto(&question)), question);
    }

    #[test]
    fn replayed_failure_round_trips() {
        let token = CallToken { origin: NodeId(1), incarnation: Incarnation(2), call: 3 };
        let (device, failure) = (DeviceKey::new("n", "d"), Failure::deadline(Stage::Write, Outcome::Unknown));
        let replay = failed_replay(token, &device, Epoch(9), failure.clone());
        let there = replay_of(replay, Payload::default()).expect("replay should contain a result");
        assert_eq!((there.token, there.device, there.epoch), (token, device, Epoch(9)));
        assert_eq!(there.answer.err(), Some(failure));
    }

    #[test]
    fn failure_round_trips() {
        let mut failure = Failure::deadline(Stage::Write, Outcome::NotExecuted).on_device("d").on_node("n");
        failure.retry_after = Some(Duration::from_millis(1_500));
        assert_eq!(failure_of_proto(failure_to_proto(failure.clone())), failure);
    }
}
