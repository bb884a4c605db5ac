//! `rollcall devices dismiss`: acknowledges that devices are offline.

use clap::Args;
use rollcall_proto::api::{Device, DismissDeviceRequest};

use super::{
    batch::{Change, Request},
    selection::Selection,
};
use crate::cli::CliError;

/// Arguments of `rollcall devices dismiss`.
#[derive(Debug, Args)]
pub struct Dismiss {
    /// Ids of the devices, unless selectors are given
    #[arg(value_name = "DEVICE", required_unless_present_any = ["Filter", "all"])]
    devices: Vec<String>,
    #[command(flatten)]
    selection: Selection,
}

impl Dismiss {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let plan = |Device { namespace, device_id, session, .. }| {
            // Selectors skip connected devices. The node refuses one that is named.
            Ok((session.is_none() || !self.devices.is_empty()).then(|| Change {
                device_id: device_id.clone(),
                row: None,
                kind: "dismissed",
                detail: String::new(),
                request: Request::Dismiss(DismissDeviceRequest { namespace, device_id }),
            }))
        };
        self.selection.apply(&self.devices, plan).await
    }
}
