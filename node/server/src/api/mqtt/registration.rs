//! Reads a device's identity and profile from CONNECT.
//!
//! The profile is in the user name, `[NAMESPACE/]GROUP[,GROUP...][?KEY=VALUE&...]`, because every
//! client can set that. It cannot be derived from subscriptions: a waiting device command fails if
//! its device attaches without the action.

use std::collections::HashSet;

use percent_encoding::percent_decode_str;
use rollcall_proto::device::Profile;
use rollcall_registry::model::profile::ANY_ACTION;
use rollcall_session::{
    RESERVED_TOPICS, check_event,
    limits::{CAPACITY, EVENT_TYPE_BYTES, NAME_BYTES},
};

use super::{
    end::{Refusal, RefusalCause},
    packet::Connect,
    topics::fits_in_topic,
};

/// The smallest `max_packet`, which is enough for a call with a short action and no payload.
const MIN_PACKET_BYTES: u32 = 32;

/// What a device declares in its user name. The router checks the lengths and counts of names.
#[derive(Debug, PartialEq)]
pub(super) struct Registration {
    /// Empty for the default namespace.
    pub(super) namespace: String,
    pub(super) profile: Profile,
    /// The size of the largest packet that the device accepts.
    pub(super) max_packet_bytes: Option<u32>,
}

impl Registration {
    /// Checks `connect` and parses its user name.
    pub(super) fn of(connect: &Connect) -> Result<Self, Refusal> {
        if connect.client_id.is_empty() {
            return Err(RefusalCause::ClientId.because("the client ID is empty; set it to the device ID"));
        }
        if let Some(will) = connect.will.as_ref().map(|will| &will.event)
            && check_event(&will.name, will.payload.len(), &will.content_type).is_err()
        {
            return Err(RefusalCause::Will.because(format!(
                "the will is not a valid event: its topic must have 1 to {NAME_BYTES} bytes and not start with \
                 `{RESERVED_TOPICS}`, and its content type at most {EVENT_TYPE_BYTES} bytes"
            )));
        }
        Self::parse(connect.user_name.as_deref().unwrap_or_default())
            .map_err(|problem| RefusalCause::UserName.because(format!("invalid user name: {problem}")))
    }

    /// Errors do not quote the user name, in case firmware has put a token there.
    fn parse(user_name: &str) -> Result<Self, String> {
        let (path, query) = user_name.split_once('?').unwrap_or((user_name, ""));
        let (namespace, groups) = path.split_once('/').unwrap_or(("", path));
        if groups.is_empty() {
            return Err("it must name the device's group, as in `boards` or `boards?actions=led`".to_owned());
        }
        if path.contains(['&', '=']) {
            return Err("options must follow a `?`, as in `boards?actions=led&capacity=2`".to_owned());
        }
        let mut profile = Profile {
            groups: list(groups)?,
            actions: vec![ANY_ACTION.to_owned()],
            capacity: 1,
            ..Profile::default()
        };
        let mut max_packet_bytes = None;
        let mut keys = HashSet::new();
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (key, value) = option.split_once('=').ok_or("each option must have the form KEY=VALUE")?;
            let key = decoded(key)?;
            if !keys.insert(key.clone()) {
                return Err(format!("the option `{key}` is given twice"));
            }
            match key.as_str() {
                "actions" => profile.actions = list(value)?,
                "capacity" => profile.capacity = number(&key, value, 1, CAPACITY)?,
                "max_packet" => max_packet_bytes = Some(number(&key, value, MIN_PACKET_BYTES, u32::MAX)?),
                _ => drop(profile.labels.insert(key, decoded(value)?)),
            }
        }
        if !profile.actions.iter().all(|action| fits_in_topic(action)) {
            return Err(
                "an action cannot contain `+`, `#` or a control character; `*` means any action".to_owned()
            );
        }
        Ok(Self { namespace: decoded(namespace)?, profile, max_packet_bytes })
    }
}

fn decoded(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| "a percent-encoded name is not valid UTF-8".to_owned())
}

/// Parses a comma-separated list, ignoring spaces around its items.
fn list(text: &str) -> Result<Vec<String>, String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(decoded).collect()
}

fn number(key: &str, text: &str, min: u32, max: u32) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("`{key}` must be a number from {min} to {max}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_name_declares_the_profile() {
        let parsed =
            Registration::parse("lab/a,b%2Fc?actions=on, off&capacity=4&max_packet=256&site=hz%201&");
        let profile = Profile {
            groups: vec!["a".into(), "b/c".into()],
            labels: [("site".into(), "hz 1".into())].into(),
            actions: vec!["on".into(), "off".into()],
            capacity: 4,
            ..Default::default()
        };
        assert_eq!(
            parsed,
            Ok(Registration { namespace: "lab".into(), profile, max_packet_bytes: Some(256) })
        );
        assert_eq!(Registration::parse("boards").unwrap().profile.actions, ["*"]);
        assert!(Registration::parse("sensors?actions=").unwrap().profile.actions.is_empty());
    }

    #[test]
    fn invalid_user_name_is_explained() {
        for (user_name, cause) in [
            ("", "group"),
            ("lab/?capacity=1", "group"),
            ("boards&capacity=2", "follow a `?`"),
            ("boards?led", "KEY=VALUE"),
            ("boards?capacity=0", "`capacity` must be a number from 1 to 65536"),
            ("boards?max_packet=1k", "`max_packet`"),
            ("boards?actions=a&actions=b", "twice"),
            ("boards?actions=#", "`*` means any"),
            ("boards?site=%ff", "UTF-8"),
        ] {
            let problem = Registration::parse(user_name).unwrap_err();
            assert!(problem.contains(cause), "{user_name}: {problem}");
        }
    }
}
