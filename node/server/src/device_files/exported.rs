//! The `exported` column, which records what each row held when it was exported.
//!
//! Without it, an import could not tell a cell that the user edited from one whose device has changed
//! since. The value is Base64 behind a prefix, so that no spreadsheet takes it for a number or a formula.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rollcall_proto::api::Device;
use sha2::{Digest, Sha256};

/// The title of the column, and the name of the JSON field.
pub(super) const EXPORTED: &str = "exported";
const PREFIX: &str = "v1.";

/// Identifies a namespace of a cluster. A file from another one is imported in full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin(String);

impl Origin {
    pub fn new(cluster_id: &str, namespace: &str) -> Self {
        Self(format!("{:.8x}", Sha256::digest(format!("{cluster_id}/{namespace}"))))
    }
}

/// The values that an import can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Exported {
    pub(super) origin: Origin,
    pub(super) device_id: String,
    pub(super) groups: Vec<String>,
    pub(super) enabled: bool,
    pub(super) registered: bool,
    pub(super) labels: BTreeMap<String, String>,
}

impl Exported {
    pub(super) fn of(device: &Device, origin: &Origin) -> Self {
        Self {
            origin: origin.clone(),
            device_id: device.device_id.clone(),
            groups: device.groups.clone(),
            enabled: device.enabled,
            registered: device.registered,
            labels: device.labels.clone().into_iter().collect(),
        }
    }

    pub(super) fn encode(&self) -> String {
        let Self { origin: Origin(origin), device_id, groups, enabled, registered, labels } = self;
        let values = serde_json::json!([origin, device_id, groups, enabled, registered, labels]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(values.to_string()))
    }

    pub(super) fn decode(text: &str) -> Result<Self, String> {
        let json = text.strip_prefix(PREFIX).and_then(|encoded| URL_SAFE_NO_PAD.decode(encoded).ok());
        let (origin, device_id, groups, enabled, registered, labels) = json
            .and_then(|json| serde_json::from_slice(&json).ok())
            .ok_or("`exported` is damaged: export again, or clear the cell to import the whole row")?;
        Ok(Self { origin: Origin(origin), device_id, groups, enabled, registered, labels })
    }
}
