//! Writes devices in the forms that an import reads.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_proto::api::{Device, DeviceHealth};
use serde_json::{Value, json};

use super::{
    cell,
    exported::{EXPORTED, Exported, Origin},
};
use crate::limits::LABEL_COLUMNS;

/// The prefix of the CSV columns that hold one label each.
pub(super) const LABEL_PREFIX: &str = "label:";
/// The fields that describe a device's current state. `import` does not change them.
pub(super) const STATE_FIELDS: [&str; 8] = [
    "registered",
    "health",
    "node",
    "last_seen_time",
    "remote_addr",
    "agent",
    "last_disconnect_time",
    "last_disconnect_reason",
];

/// Returns the entry of a JSON file for `device`.
pub fn as_json(device: &Device, origin: &Origin) -> Value {
    json!({
        "device_id": device.device_id,
        "groups": device.groups,
        "enabled": device.enabled,
        "labels": BTreeMap::from_iter(&device.labels),
        "registered": device.registered,
        "health": health(device),
        "node": device.session.as_ref().map(|session| &session.node),
        "last_seen_time": device.last_seen_time.map(|at| at.to_string()),
        "remote_addr": Some(&device.remote_addr).filter(|address| !address.is_empty()),
        "agent": Some(&device.agent).filter(|agent| !agent.is_empty()),
        "last_disconnect_time": device.last_disconnect.as_ref().and_then(|end| Some(end.time?.to_string())),
        "last_disconnect_reason": device.last_disconnect.as_ref().map(|end| end.reason().as_str_name().trim_start_matches("DISCONNECT_REASON_")),
        EXPORTED: Exported::of(device, origin).encode(),
    })
}

/// Returns the contents of a CSV file.
///
/// # Errors
/// Fails if the devices have too many different label keys.
pub fn as_csv(devices: &[Device], origin: &Origin) -> Result<String, String> {
    let keys: BTreeSet<&String> = devices.iter().flat_map(|device| device.labels.keys()).collect();
    if keys.len() > LABEL_COLUMNS {
        return Err(format!(
            "the devices have {} different label keys, but a CSV file may have at most {LABEL_COLUMNS} label \
             columns: select fewer devices, or use --output json",
            keys.len()
        ));
    }
    let mut writer = csv::Writer::from_writer(Vec::new());
    let mut write = |record: Vec<String>| {
        writer.write_record(record.iter().map(|text| cell::write(text))).map_err(|error| error.to_string())
    };
    let mut header = ["device_id", "groups", "enabled"].map(String::from).to_vec();
    header.extend(keys.iter().map(|key| format!("{LABEL_PREFIX}{key}")));
    header.extend(STATE_FIELDS.into_iter().chain([EXPORTED]).map(String::from));
    write(header)?;
    for device in devices {
        let mut record =
            vec![device.device_id.clone(), cell::write_list(&device.groups), device.enabled.to_string()];
        record.extend(keys.iter().map(|key| device.labels.get(*key).cloned().unwrap_or_default()));
        let fields = as_json(device, origin);
        record.extend(STATE_FIELDS.into_iter().chain([EXPORTED]).map(|name| match &fields[name] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        }));
        write(record)?;
    }
    let bytes = writer.into_inner().map_err(|error| error.to_string())?;
    // Excel reads UTF-8 only with a byte-order mark. ASCII needs none, which is better for scripts.
    let mark = if bytes.is_ascii() { "" } else { "\u{feff}" };
    Ok(format!("{mark}{}", String::from_utf8_lossy(&bytes)))
}

/// Returns a device's health, or `None` if its holder did not report it.
pub fn health(device: &Device) -> Option<&'static str> {
    Some(match device.health() {
        DeviceHealth::Ready => "ready",
        DeviceHealth::Busy => "busy",
        DeviceHealth::Failing => "failing",
        DeviceHealth::Silent => "silent",
        DeviceHealth::Ejected => "ejected",
        DeviceHealth::Detached => "detached",
        DeviceHealth::Unsubscribed => "unsubscribed",
        DeviceHealth::Offline => "offline",
        DeviceHealth::Disabled => "disabled",
        // Watch events carry no health, but these two states follow from the record.
        DeviceHealth::Unspecified if !device.enabled => "disabled",
        DeviceHealth::Unspecified if device.session.is_none() => "offline",
        DeviceHealth::Unspecified => return None,
    })
}
