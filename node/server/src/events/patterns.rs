//! Validates the topic and group filters of subscriptions, watches and webhooks. Unsupported
//! patterns are rejected, because they would silently match nothing.

use rollcall_registry::RegistryView;
use rollcall_session::RESERVED_TOPICS;

use super::{
    Interest,
    presence::{CONNECTED, DISCONNECTED},
};
use crate::calls::{InvalidField, validate};

/// Validates a topic filter: a name, or a prefix followed by `*`.
///
/// # Errors
/// Fails if the filter is too long, has another kind of wildcard, or cannot match any event.
pub(crate) fn check_topic(field: &'static str, topic: &str) -> Result<(), InvalidField> {
    validate::name(field, topic)?;
    let prefix = topic.strip_suffix('*').unwrap_or(topic);
    // Reject MQTT and NATS wildcards, which are not supported.
    let is_wildcard = |part: &str| matches!(part, "+" | "#" | ">");
    if prefix.contains('*') || prefix.split(['/', '.']).any(is_wildcard) {
        let problem = "has an unsupported wildcard: only a trailing `*` is supported, as in `door.*`";
        return Err(InvalidField::new(field, problem));
    }
    let interest = Interest { topic: topic.into(), ..Interest::default() };
    if topic.starts_with(RESERVED_TOPICS) && !interest.is_about_presence() {
        let problem =
            format!("matches no event: the only built-in topics are `{CONNECTED}` and `{DISCONNECTED}`");
        return Err(InvalidField::new(field, problem));
    }
    Ok(())
}

/// Normalises a group filter. Both `*` and the empty string mean all groups, and yield an empty
/// string.
pub(crate) fn group_filter(group: &str) -> &str {
    if group == "*" { "" } else { group }
}

/// Validates a namespace and the result of [`group_filter`]. A name that contains `*` is accepted
/// only if devices actually use it.
///
/// # Errors
/// Fails if a name is too long or is a pattern.
pub(crate) fn check_scope(view: &RegistryView, namespace: &str, group: &str) -> Result<(), InvalidField> {
    validate::name("namespace", namespace)?;
    validate::name("group", group)?;
    if namespace.contains('*') && view.groups_after(namespace, None, 1).is_empty() {
        return Err(InvalidField::new("namespace", "is a pattern: name one namespace"));
    }
    if group.contains('*') && !view.has_group(namespace, group) {
        return Err(InvalidField::new("group", "is a pattern: name one group, or `*` alone for all groups"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_filter_that_cannot_match_is_refused() {
        for topic in
            ["", "*", "door", "door.*", "c++", "room#1", "a>b", "rollcall.*", "rollcall.dis*", CONNECTED]
        {
            assert!(check_topic("topic", topic).is_ok(), "{topic}");
        }
        for topic in ["*.open", "d*r", "door.**", "#", "door/#", "door/+/open", "door.>", "rollcall.offline"]
        {
            assert!(check_topic("topic", topic).is_err(), "{topic}");
        }
    }
}
