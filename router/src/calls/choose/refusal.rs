//! Derives from an attempt's failure which candidates it rules out, and why. The failure is all that a
//! holder sends.

use std::ops::RangeInclusive;

use compact_str::CompactString;

use crate::{
    model::outcome::{Failure, Outcome, Reason},
    placement::affinity::KeyHash,
};

/// How the device of an attempt was selected.
#[derive(Debug, Clone, Copy)]
pub(in crate::calls) enum Selection<'a> {
    /// The caller named it.
    Name,
    /// The origin selected this device by the call's affinity key.
    Key(KeyHash, &'a str),
    /// The holder picked it.
    Holder,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The device has a newer session than the one that the call reached.
    Moved,
    /// There is no capacity.
    Full,
    /// The device or its node takes no calls at the moment.
    Unusable,
    /// The device cannot receive the call's action or size.
    Unsuitable,
    /// Like `Unsuitable`, but a new device may still add a matching subscription.
    MaySubscribe,
}

/// The devices of the refusing node to which a refusal applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scope {
    Node,
    Device(CompactString),
    /// The devices with these scores for the call's affinity key.
    Scores(RangeInclusive<u64>),
}

/// Classifies `failure`, and removes the details that are meant only for this function. Returns `None`
/// if no other device may be tried.
pub(super) fn classify(failure: &mut Failure, selection: Selection<'_>) -> Option<(Kind, Scope)> {
    let is_unsubscribed = failure.reason == Reason::NotConnected && failure.retry_after.is_some();
    let kind = match failure.reason {
        _ if failure.outcome != Outcome::NotExecuted => return None,
        reason if is_unsubscribed || matches!(reason, Reason::ActionUnknown | Reason::PayloadTooLarge) => {
            // See `Mismatch::refusal`.
            let may_subscribe = failure.retry_after.take().is_some_and(|left| !left.is_zero());
            if may_subscribe { Kind::MaySubscribe } else { Kind::Unsuitable }
        }
        Reason::DeviceBusy | Reason::QueueFull => Kind::Full,
        Reason::StaleRoute if failure.device_id.is_some() => Kind::Moved,
        _ if failure.retryable() => Kind::Unusable,
        _ => return None,
    };
    let scope = match (selection, failure.reason, &failure.device_id) {
        (_, Reason::HolderUnreachable | Reason::HolderFenced | Reason::HolderDraining | Reason::Overloaded, _)
        // A holder reports a full queue only if it has no device with a shorter one.
        | (Selection::Holder, Reason::QueueFull, _)
        | (Selection::Holder, _, None)
        | (Selection::Name, ..) => Scope::Node,
        (Selection::Holder, _, Some(device)) => Scope::Device(device.clone()),
        // The holder names the last of its devices, in the key's order, that would refuse too.
        (Selection::Key(key, selected), _, last) => {
            let first = key.score(selected);
            let last = last.as_ref().map_or(first, |last| key.score(last).min(first));
            // Devices can be unsuitable for different causes, and the failure has only one of them.
            let is_about_selected = last == first || matches!(kind, Kind::Full | Kind::Unusable);
            failure.device_id = is_about_selected.then(|| selected.into());
            Scope::Scores(last..=first)
        }
    };
    Some((kind, scope))
}

/// Ranks the causes of a failed search. A caller must not get a permanent error if a retry may succeed,
/// and learns most from a device that could have run the call.
pub(super) fn relevance(failure: &Failure) -> u8 {
    match failure.reason {
        Reason::NoDevice => 0,
        Reason::ActionUnknown => 1,
        Reason::PayloadTooLarge => 2,
        Reason::HolderUnreachable => 3,
        Reason::StaleRoute | Reason::NotConnected if failure.device_id.is_none() => 4,
        Reason::DeviceBusy | Reason::QueueFull => 6,
        _ => 5,
    }
}
