//! Determines which candidates an attempt's refusal rules out.

use std::ops::RangeInclusive;

use compact_str::CompactString;
pub(super) use rollcall_proto::peer::RefusalKind as Kind;
use rollcall_proto::peer::RefusalScope;

use crate::{
    model::outcome::{Failure, Reason},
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
    let kind = match failure.refusal_kind()? {
        // Only a known device can be followed.
        Kind::Moved if failure.device_id.is_none() => Kind::Unusable,
        kind => kind,
    };
    let scope = match (selection, failure.refusal_scope(), &failure.device_id) {
        (_, RefusalScope::Node, _)
        | (Selection::Holder, RefusalScope::Pickable, _)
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
