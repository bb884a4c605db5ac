//! `rollcall devices enable|disable|delete`, for one device or for many.

use clap::Args;
use prost_types::FieldMask;
use rollcall_proto::api::{DeleteDeviceRequest, Device, UpdateDeviceRequest};
use serde_json::json;

use super::{
    batch::{Change, Mode, Request},
    selection::Selection,
};
use crate::cli::{
    CliError, devices_edit,
    output::{self, Format},
};

/// Arguments of `rollcall devices enable` and `disable`.
#[derive(Debug, Args)]
pub struct Switch {
    /// Ids of the devices, unless selectors are given
    #[arg(value_name = "DEVICE", required_unless_present_any = ["Filter", "all"])]
    devices: Vec<String>,
    /// Fail unless the record still has this etag (for a single device)
    #[arg(long, default_value = "", hide_default_value = true, conflicts_with_all = ["Filter", "all", "dry_run"])]
    etag: String,
    #[command(flatten)]
    selection: Selection,
}

/// Arguments of `rollcall devices delete`.
#[derive(Debug, Args)]
pub struct Delete {
    #[command(flatten)]
    switch: Switch,
    /// Do not ask for confirmation, which selectors need on a terminal, and --all always
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

impl Delete {
    pub(super) async fn run(mut self) -> Result<(), CliError> {
        self.switch.selection.asks = !self.yes;
        self.switch.run(State::Deleted).await
    }
}

/// The state that [`Switch`] sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Enabled,
    Disabled,
    Deleted,
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Disabled => "disabled",
            Self::Deleted => "deleted",
        }
    }
}

impl Switch {
    pub(super) async fn run(self, state: State) -> Result<(), CliError> {
        // A single device is changed without reading it first, which needs no `read` permission.
        if let [device_id] = &self.devices[..]
            && !self.selection.has_selectors()
            && self.selection.mode() == Mode::Apply
        {
            return match state {
                State::Deleted => self.delete_one(device_id).await,
                State::Enabled | State::Disabled => self.update_one(device_id, state).await,
            };
        }
        if !self.etag.is_empty() {
            return Err(CliError::Usage("--etag applies only to a single device".to_owned()));
        }
        let plan = |device: Device| {
            let request = match state {
                State::Deleted => Request::Delete(self.deletion(&device.device_id)),
                _ if device.enabled == (state == State::Enabled) => return Ok(None),
                _ => Request::Update(self.update(&device.device_id, state)),
            };
            Ok(Some(Change {
                device_id: device.device_id,
                row: None,
                kind: state.as_str(),
                detail: String::new(),
                request,
            }))
        };
        self.selection.apply(&self.devices, plan).await
    }

    fn update(&self, device_id: &str, state: State) -> UpdateDeviceRequest {
        UpdateDeviceRequest {
            namespace: self.selection.common.namespace.clone(),
            device_id: device_id.to_owned(),
            etag: self.etag.clone(),
            enabled: state == State::Enabled,
            update_mask: Some(FieldMask { paths: vec!["enabled".to_owned()] }),
            ..UpdateDeviceRequest::default()
        }
    }

    fn deletion(&self, device_id: &str) -> DeleteDeviceRequest {
        DeleteDeviceRequest {
            namespace: self.selection.common.namespace.clone(),
            device_id: device_id.to_owned(),
            etag: self.etag.clone(),
        }
    }

    async fn update_one(&self, device_id: &str, state: State) -> Result<(), CliError> {
        let common = &self.selection.common;
        let updated = common.client().await?.update_device(self.update(device_id, state)).await?.into_inner();
        devices_edit::print_change(common.form(), &updated.device.unwrap_or_default(), state.as_str())
    }

    async fn delete_one(&self, device_id: &str) -> Result<(), CliError> {
        let common = &self.selection.common;
        let deleted = common.client().await?.delete_device(self.deletion(device_id)).await?.into_inner();
        match common.form() {
            Format::Json => output::print_json(&json!({
                "device_id": device_id,
                "index": deleted.index,
                "cluster_id": deleted.cluster_id,
                "has_key": deleted.has_key,
            }))?,
            Format::Text if deleted.has_key => output::print_line(&format!(
                "{device_id}: deleted. The device is still enrolled and can reconnect: run `rollcall enrol \
                 revoke` to revoke its key"
            ))?,
            Format::Text => output::print_line(&format!("{device_id}: deleted"))?,
        }
        Ok(())
    }
}
