//! `rollcall devices label`: sets and removes single labels, keeping the others.
//!
//! The API replaces all assigned labels together. The command therefore reads them, edits them, and
//! writes them back with the record's etag, starting again if the record changed in between.

use std::{collections::BTreeMap, sync::Arc};

use clap::Args;
use prost_types::FieldMask;
use rollcall_proto::{
    api::{Device, UpdateDeviceRequest},
    control::escape,
};
use rollcall_server::device_files::label::{Labels, assigned, check, differences};
use tonic::{Code, Status};

use super::{
    Client,
    batch::{Change, Request},
    selection::{self, Selection},
};
use crate::cli::{CliError, Exit, limits::LABEL_ATTEMPTS};

/// The new value of each label to edit, or `None` to remove it.
type Edits = BTreeMap<String, Option<String>>;

/// Arguments of `rollcall devices label`.
#[derive(Debug, Args)]
#[command(override_usage = "rollcall devices label [OPTIONS] <DEVICE | SELECTORS> <KEY=VALUE | KEY->...")]
pub struct Label {
    /// Id of the device, unless selectors are given, followed by KEY=VALUE to set a label or KEY- to
    /// remove one; commas may separate these too
    #[arg(value_name = "ARGUMENTS", required = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    selection: Selection,
}

/// An edit of one device's labels.
#[derive(Debug)]
pub(super) struct Relabel {
    /// The record that the edit was planned for.
    device: Box<Device>,
    edits: Arc<Edits>,
}

impl Label {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let (named, edits) = self.arguments.split_at(usize::from(!self.selection.has_selectors()));
        let edits = Arc::new(parse(edits).map_err(CliError::Usage)?);
        self.selection.apply(named, |device| plan(device, &edits)).await
    }
}

/// Splits a list such as `a=1,b-`, as `-l` does. An argument such as `note=red,green`, in which no
/// edit follows a comma, is one label.
fn split_list(argument: &str) -> Vec<&str> {
    let parts = argument.split(',').map(str::trim_start);
    let is_list =
        parts.clone().skip(1).any(|part| part.is_empty() || part.contains('=') || part.ends_with('-'));
    if is_list { parts.filter(|part| !part.is_empty()).collect() } else { vec![argument] }
}

fn parse(arguments: &[String]) -> Result<Edits, String> {
    let mut edits = Edits::new();
    for argument in arguments.iter().flat_map(|argument| split_list(argument)) {
        let (key, value) = match (argument.split_once('='), argument.strip_suffix('-')) {
            (Some((key, value)), _) if !key.is_empty() => (key, Some(value.to_owned())),
            (None, Some(key)) if !key.is_empty() => (key, None),
            _ => {
                return Err(format!(
                    "expected KEY=VALUE or KEY-, got `{}`: only the first argument may be a device, and only \
                     without selectors",
                    escape(argument)
                ));
            }
        };
        if edits.insert(key.to_owned(), value).is_some() {
            return Err(format!("the label `{}` is given twice", escape(key)));
        }
    }
    if edits.is_empty() {
        return Err("give a device or selectors, and at least one KEY=VALUE or KEY-".to_owned());
    }
    Ok(edits)
}

fn plan(device: Device, edits: &Arc<Edits>) -> Result<Option<Change>, CliError> {
    let refused = |problem: String| {
        CliError::Local(
            Exit::Refused,
            format!("{}; nothing was changed", escape(&format!("{}: {problem}", device.device_id))),
        )
    };
    let before = assigned(&device);
    let is_declared = |key: &String| device.labels.contains_key(key) && !before.contains_key(key);
    if let Some((key, _)) = edits.iter().find(|(key, value)| value.is_none() && is_declared(key)) {
        return Err(refused(format!("the device declares the label `{key}`, so it can only be overridden")));
    }
    let after = edited(before.clone(), edits);
    if after == before {
        return Ok(None);
    }
    check(&before, &after).map_err(|invalid| refused(invalid.to_string()))?;
    Ok(Some(Change {
        device_id: device.device_id.clone(),
        row: None,
        kind: "labelled",
        detail: differences(&before, &after).join(", "),
        request: Request::Relabel(Relabel { device: Box::new(device), edits: Arc::clone(edits) }),
    }))
}

fn edited(mut labels: Labels, edits: &Edits) -> Labels {
    for (key, value) in edits {
        match value {
            Some(value) => labels.insert(key.clone(), value.clone()),
            None => labels.remove(key),
        };
    }
    labels
}

impl Relabel {
    pub(super) async fn send(&self, mut client: Client) -> Result<(), Status> {
        let mut result = client.update_device(self.request(&self.device)).await;
        for _ in 1..LABEL_ATTEMPTS {
            if !result.as_ref().is_err_and(|status| status.code() == Code::Aborted) {
                break;
            }
            let device =
                selection::latest(&mut client, &self.device.namespace, &self.device.device_id).await?;
            result = client.update_device(self.request(&device)).await;
        }
        result.map(drop)
    }

    fn request(&self, device: &Device) -> UpdateDeviceRequest {
        UpdateDeviceRequest {
            namespace: device.namespace.clone(),
            device_id: device.device_id.clone(),
            etag: device.etag.clone(),
            labels: edited(assigned(device), &self.edits),
            update_mask: Some(FieldMask { paths: vec!["labels".to_owned()] }),
            ..UpdateDeviceRequest::default()
        }
    }
}
