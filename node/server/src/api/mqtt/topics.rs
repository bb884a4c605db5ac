//! The topics of calls and their results, and the subscriptions that select calls.

use std::fmt;

use mqtt_proto::{TopicFilter, TopicName, v5::VarByteInt};
use rollcall_router::is_plain_text;
use rollcall_session::call_digest;
use thiserror::Error;

use super::packet::Version;
use crate::limits::{MQTT_FILTER_BYTES, MQTT_SUBSCRIPTIONS};

/// The number of characters in a call ID. IDs are short because some clients have 256-byte buffers.
pub(super) const ID_CHARS: usize = 12;
/// Each character of a call ID is a digit in base 32.
const BITS_PER_CHAR: usize = 5;

/// Identifies a call in topics.
///
/// Clients send unacknowledged replies again after they reconnect, so an ID must not denote
/// another call on a later connection. IDs therefore come from a space of 2^60.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct CallId(u64);

impl CallId {
    /// Uses the low bits of `number`.
    pub(super) fn new(number: u64) -> Self {
        Self(number % (1 << (ID_CHARS * BITS_PER_CHAR)))
    }

    /// Returns the ID of an idempotent call. It is the same for each attempt, so that firmware can
    /// recognize a repetition, and differs if a request ID is reused for another action or payload.
    pub(super) fn of_idempotent(request_id: &str, action: &str, payload: &[u8]) -> Self {
        let length = (request_id.len() as u64).to_be_bytes();
        let digest = call_digest(action, [&length[..], request_id.as_bytes(), payload]);
        Self::new(u128::from_be_bytes(digest) as u64)
    }

    fn parse(text: &str) -> Option<Self> {
        let number = u64::from_str_radix(text, 1 << BITS_PER_CHAR).ok()?;
        (text.len() == ID_CHARS).then_some(Self(number))
    }

    pub(super) fn reply_topic(self) -> String {
        format!("reply/{self}")
    }
}

impl fmt::Display for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 32] = b"0123456789abcdefghijklmnopqrstuv";
        let digit = |at| DIGITS[(self.0 >> ((ID_CHARS - 1 - at) * BITS_PER_CHAR)) as usize % DIGITS.len()];
        f.write_str(str::from_utf8(&std::array::from_fn::<_, ID_CHARS, _>(digit)).map_err(|_| fmt::Error)?)
    }
}

/// The ways in which a device ends a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResultKind {
    Reply,
    Error,
    Busy,
}

/// Parses the topic of a result. Returns `None` for the topic of an event, and no ID if it is
/// malformed. Levels after the ID are ignored, so firmware may replace just the prefix `call`.
pub(super) fn result_of(topic: &str) -> Option<(ResultKind, Option<CallId>)> {
    let mut levels = topic.split('/');
    let kind = match levels.next()? {
        "reply" => ResultKind::Reply,
        "error" => ResultKind::Error,
        "busy" => ResultKind::Busy,
        _ => return None,
    };
    Some((kind, CallId::parse(levels.next()?)))
}

/// Returns whether `action` can be part of a topic.
pub(super) fn fits_in_topic(action: &str) -> bool {
    is_plain_text(action) && !TopicName::is_invalid(action)
}

/// Why a subscription is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum SubscribeError {
    #[error("it matches no call; subscribe to `call/#` or `call/+/ACTION`")]
    MatchesNoCall,
    #[error("shared subscriptions are not supported; the devices of a group already share its calls")]
    Shared,
    #[error("it is longer than {MQTT_FILTER_BYTES} bytes")]
    TooLong,
    #[error("the device already has {MQTT_SUBSCRIPTIONS} subscriptions")]
    TooMany,
}

/// How a call reaches a subscription.
#[derive(Debug, PartialEq)]
pub(super) struct Route {
    pub(super) topic: TopicName,
    pub(super) subscription_id: Option<VarByteInt>,
}

/// The subscription that receives an action.
#[derive(Debug, Clone, Copy)]
pub(super) struct Match {
    /// Whether the topic is the bare action instead of `call/ID/ACTION`.
    is_bare: bool,
    pub(super) subscription_id: Option<VarByteInt>,
}

impl Match {
    pub(super) fn topic_bytes(self, action: &str) -> usize {
        action.len() + if self.is_bare { 0 } else { "call//".len() + ID_CHARS }
    }
}

/// The topic filters of one client, with their MQTT 5 subscription identifiers.
#[derive(Debug, Default, Clone)]
pub(super) struct Subscriptions(Vec<(TopicFilter, Option<VarByteInt>)>);

impl Subscriptions {
    /// Adds or replaces a subscription.
    pub(super) fn add(
        &mut self,
        version: Version,
        filter: &TopicFilter,
        id: Option<VarByteInt>,
    ) -> Result<(), SubscribeError> {
        if filter.is_shared() {
            return Err(SubscribeError::Shared);
        }
        if filter.len() > MQTT_FILTER_BYTES {
            return Err(SubscribeError::TooLong);
        }
        if version == Version::V3 && !may_match_calls(filter) {
            return Err(SubscribeError::MatchesNoCall);
        }
        self.remove(filter);
        if self.0.len() >= MQTT_SUBSCRIPTIONS {
            return Err(SubscribeError::TooMany);
        }
        self.0.reserve_exact(1);
        self.0.push((filter.clone(), id));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes a subscription. Returns whether it existed.
    pub(super) fn remove(&mut self, filter: &TopicFilter) -> bool {
        let at = self.0.iter().position(|(known, _)| known == filter);
        at.map(|at| self.0.remove(at)).is_some()
    }

    /// Returns whether one subscription matches every action.
    pub(super) fn match_all_calls(&self) -> bool {
        self.0.iter().any(|(filter, _)| matches!(&**filter, "#" | "+/#" | "call/#" | "+/+/#" | "call/+/#"))
    }

    /// Returns the route of a call, or `None` if no subscription matches it.
    pub(super) fn route(&self, version: Version, id: CallId, action: &str) -> Option<Route> {
        let Match { is_bare, subscription_id } = self.find(version, action)?;
        let topic = if is_bare { action } else { &format!("call/{id}/{action}") };
        Some(Route { topic: TopicName::try_from(topic).ok()?, subscription_id })
    }

    /// Finds the subscription that receives `action`, without allocating.
    ///
    /// The topic is `call/ID/ACTION`. An MQTT 5 client also finds the ID in the response topic, so it
    /// may subscribe to the bare action instead, like any other responder.
    pub(super) fn find(&self, version: Version, action: &str) -> Option<Match> {
        let find = |is_bare: bool| {
            let prefix: &[&str] = if is_bare { &[] } else { &["call", "ID"] };
            let levels = || prefix.iter().copied().chain(action.split('/'));
            // A filter for calls never gets a bare action. Otherwise, a caller could name the action
            // `call/ID/reboot` to choose the ID, and to evade the rules for `reboot`.
            let mut filters = self.0.iter().filter(|(filter, _)| is_bare != may_match_calls(filter));
            let (_, subscription_id) = filters.find(|(filter, _)| matches(filter, levels()))?;
            Some(Match { is_bare, subscription_id: *subscription_id })
        };
        find(false).or_else(|| (version == Version::V5).then(|| find(true))?)
    }
}

/// Returns whether `filter` matches `call/ID/ACTION` for some action, whatever the ID.
fn may_match_calls(filter: &str) -> bool {
    let mut levels = filter.split('/');
    matches!(
        (levels.next(), levels.next(), levels.next()),
        (Some("#"), ..) | (Some("call" | "+"), Some("#"), _) | (Some("call" | "+"), Some("+"), Some(_))
    )
}

/// Returns whether `filter` matches the topic that consists of `levels`.
fn matches<'a>(filter: &str, levels: impl Iterator<Item = &'a str>) -> bool {
    let mut levels = levels.peekable();
    if levels.peek().is_some_and(|first| first.starts_with('$')) && filter.starts_with(['+', '#']) {
        return false;
    }
    for pattern in filter.split('/') {
        match (pattern, levels.next()) {
            ("#", _) => return true,
            (pattern, Some(level)) if pattern == "+" || pattern == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_ids_round_trip_through_topics() {
        for id in [0, 31, u64::MAX].map(CallId::new) {
            assert_eq!(result_of(&id.reply_topic()), Some((ResultKind::Reply, Some(id))));
            assert_eq!(result_of(&format!("busy/{id}/upper")), Some((ResultKind::Busy, Some(id))));
        }
        assert_eq!(result_of("error/1"), Some((ResultKind::Error, None)));
        assert_eq!(result_of("error"), None);
        assert_eq!(result_of("replies/000000000000"), None);
    }

    #[test]
    fn filters_select_calls_by_action() {
        let topic = |version, filter: &str, action| {
            let mut subscriptions = Subscriptions::default();
            subscriptions.add(version, &filter.try_into().unwrap(), None)?;
            Ok(subscriptions.route(version, CallId::new(1), action).map(|route| route.topic.to_string()))
        };
        for filter in ["#", "+/#", "call/#", "call/+/#", "+/+/led/+", "call/+/led/on"] {
            assert_eq!(topic(Version::V3, filter, "led/on"), Ok(Some("call/000000000001/led/on".into())));
        }
        for filter in ["call/+/+", "call/+/led", "call/+/led/on/+"] {
            assert_eq!(topic(Version::V3, filter, "led/on"), Ok(None), "{filter}");
        }
        for filter in ["call", "call/+", "call/upper", "call/x/#", "led/on", "$SYS/#"] {
            assert_eq!(topic(Version::V3, filter, "led/on"), Err(SubscribeError::MatchesNoCall), "{filter}");
        }
        assert_eq!(topic(Version::V5, "led/+", "led/on"), Ok(Some("led/on".into())));
        for (filter, action) in
            [("call/+/reboot", "call/000000000002/reboot"), ("+/+/reboot", "a/b/reboot"), ("+/x", "$SYS/x")]
        {
            assert_eq!(topic(Version::V5, filter, action), Ok(None), "{filter}");
        }
        assert_eq!(topic(Version::V5, "$share/g/call/#", "led/on"), Err(SubscribeError::Shared));
    }
}
