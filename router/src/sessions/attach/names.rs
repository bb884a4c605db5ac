//! Rejects control characters in new names, because they could inject escape sequences into an
//! operator's terminal. Names that are already in the device's record remain valid.

use rollcall_proto::control::{escape, has_control};
use rollcall_registry::{
    model::{ids::DeviceKey, profile::Profile, record::RecordOwner},
    view::DeviceView,
};

/// Checks the names in `key` and `profile`. `known` is the device's existing record, if it has one.
///
/// # Errors
/// Returns a message that names the offending field.
pub(crate) fn check(key: &DeviceKey, profile: &Profile, known: Option<&DeviceView>) -> Result<(), String> {
    let refuse = |field: &str, name: &str| {
        Err(format!("{field}: `{}` has a control character, which is not allowed in names", escape(name)))
    };
    if known.is_none() {
        for (field, name) in [("namespace", &key.namespace), ("device_id", &key.device)] {
            if has_control(name) {
                return refuse(field, name);
            }
        }
    }
    let assigned = known.and_then(|known| match &known.owner {
        RecordOwner::Administrator { assigned, .. } => Some(assigned),
        RecordOwner::Device { .. } => None,
    });
    let known = known.map(|known| &known.profile);
    // Groups and labels assigned by an administrator replace the device's own names in the record.
    // It is then impossible to determine which of the device's names are new, so they are accepted.
    let is_old = |group: &str| {
        known.is_some_and(|known| known.belongs_to(group)) || assigned.is_some_and(|it| !it.groups.is_empty())
    };
    if let Some(group) = profile.groups.iter().find(|group| has_control(group) && !is_old(group)) {
        return refuse("profile.groups", group);
    }
    let is_old = |label: &(_, _)| {
        known.is_some_and(|known| known.labels.contains(label))
            || assigned.is_some_and(|it| it.labels.iter().any(|(key, _)| *key == label.0))
    };
    for label in profile.labels.iter().filter(|(key, value)| has_control(key) || has_control(value)) {
        if !is_old(label) {
            return refuse("profile.labels", &format!("{}={}", label.0, label.1));
        }
    }
    let is_old = |action: &str| known.is_some_and(|known| known.offers(action));
    match profile.actions.iter().find(|action| has_control(action) && !is_old(action)) {
        Some(action) => refuse("profile.actions", action),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rollcall_registry::model::{
        ids::{Etag, UnixMillis},
        record::Assignment,
    };

    use super::*;

    fn profile(group: &str, label: &str, action: &str) -> Profile {
        Profile::new([group], [("site", label)], [action], 1)
    }

    fn record(id: &str, profile: Profile, owner: RecordOwner) -> DeviceView {
        let key = DeviceKey::new("", id);
        DeviceView {
            key,
            profile: Arc::new(profile),
            enabled: true,
            session: None,
            owner,
            last_end: None,
            last_epoch: rollcall_registry::model::ids::Epoch(0),
            is_dismissed: false,
            away_since: None,
        }
    }

    #[test]
    fn new_names_with_control_characters_are_rejected() {
        let error_of = |id: &str, profile| check(&DeviceKey::new("", id), &profile, None).unwrap_err();
        let plain = profile("sign", "größe", "echo");
        assert_eq!(check(&DeviceKey::new("", "phone-1"), &plain, None), Ok(()));
        let escaped = "device_id: `phone\\n` has a control character, which is not allowed in names";
        assert_eq!(error_of("phone\n", plain), escaped);
        assert!(error_of("phone", profile("sign\u{1b}[2J", "hz", "echo")).starts_with("profile.groups:"));
        assert!(error_of("phone", profile("sign", "\u{202e}zh", "echo")).starts_with("profile.labels:"));
        assert!(error_of("phone", profile("sign", "hz", "echo\u{9b}")).starts_with("profile.actions:"));
    }

    #[test]
    fn names_in_existing_record_are_still_accepted() {
        let old = || profile("sign\n", "h\tz", "echo\u{7f}");
        let made = record("phone\n", old(), RecordOwner::Device { away_since: UnixMillis(0) });
        assert_eq!(check(&made.key, &old(), Some(&made)), Ok(()));
        assert!(check(&made.key, &profile("other\n", "h\tz", "echo"), Some(&made)).is_err());
        // An administrator has overridden the device's own names.
        let assigned = Assignment {
            groups: vec!["sign".into()],
            labels: vec![("site".into(), "hz".into())],
            ..Assignment::default()
        };
        let owner = RecordOwner::Administrator { etag: Etag(1), assigned: Arc::new(assigned) };
        let overridden = record("phone\n", profile("sign", "hz", "echo"), owner);
        assert_eq!(check(&overridden.key, &profile("sign\n", "h\tz", "echo"), Some(&overridden)), Ok(()));
    }
}
