//! Validates and describes changes to a device's assigned labels.

use std::collections::{BTreeSet, HashMap};

use rollcall_proto::api::Device;

use crate::calls::{InvalidField, validate};

/// Label values by key.
pub type Labels = HashMap<String, String>;

/// Returns the labels that an administrator assigned to `device`.
pub fn assigned(device: &Device) -> Labels {
    device.assigned.as_ref().map(|assigned| assigned.labels.clone()).unwrap_or_default()
}

/// Applies a node's checks to the assigned labels `after`.
pub fn check(before: &Labels, after: &Labels) -> Result<(), InvalidField> {
    validate::labels(after)?;
    after.iter().try_for_each(|(key, value)| {
        validate::required("labels", key)?;
        validate::plain("labels", &format!("{key}={value}"), || before.get(key) == Some(value))
    })
}

/// Describes each changed label as `KEY=VALUE` or `KEY-`.
pub fn differences(before: &Labels, after: &Labels) -> Vec<String> {
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = keys.into_iter().filter(|key| before.get(*key) != after.get(*key));
    changed
        .map(|key| after.get(key).map_or_else(|| format!("{key}-"), |value| format!("{key}={value}")))
        .collect()
}
