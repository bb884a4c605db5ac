//! `rollcall devices export`: writes devices as CSV or JSON, in the form that `import` reads.

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, Write},
};

use clap::{Args, ValueEnum};
use rollcall_proto::api::{Device, ListDevicesRequest, registry_service_client::RegistryServiceClient};
use serde_json::{Value, json};

use super::{
    cell,
    filter::{self, Filter},
};
use crate::cli::{CliError, client::Nodes, format, limits::LABEL_COLUMNS, output};

/// The prefix of the CSV columns that hold one label each.
pub(super) const LABEL_PREFIX: &str = "label:";
/// The fields that describe a device's current state. `import` does not change them.
pub(super) const STATE_FIELDS: [&str; 5] = ["registered", "health", "node", "last_seen_time", "remote_addr"];

/// Arguments of `rollcall devices export`.
#[derive(Debug, Args)]
pub struct Export {
    /// Export only the groups and labels that administrators assigned, not those that devices declare
    #[arg(long)]
    assigned: bool,
    /// Output format; --json is short for --output json
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = FileFormat::Csv)]
    output: FileFormat,
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    nodes: Nodes,
    #[command(flatten)]
    filter: Filter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FileFormat {
    Csv,
    Json,
}

impl Export {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let request = ListDevicesRequest { with_health: true, ..self.filter.request(&self.namespace)? };
        let mut client = RegistryServiceClient::new(self.nodes.connect().await?);
        let mut devices = filter::list(&mut client, request, None).await?;
        if devices.is_empty()
            && let Some(hint) = self.filter.unknown_name(&self.nodes, &self.namespace).await
        {
            output::tell(&format!("rollcall: {hint}"));
        }
        if self.assigned {
            for device in &mut devices {
                let assigned = device.assigned.take().unwrap_or_default();
                device.groups = assigned.groups;
                device.labels = assigned.labels;
            }
        }
        match self.output {
            FileFormat::Json => {
                output::print_json(&json!({ "devices": Value::from_iter(devices.iter().map(as_json)) }))?
            }
            FileFormat::Csv => print_csv(&as_csv(&devices)?)?,
        }
        Ok(())
    }
}

fn as_json(device: &Device) -> Value {
    json!({
        "device_id": device.device_id,
        "groups": device.groups,
        "enabled": device.enabled,
        "labels": format::sorted(&device.labels),
        "registered": device.registered,
        "health": format::health(device),
        "node": device.session.as_ref().map(|session| &session.node),
        "last_seen_time": device.last_seen_time.map(|at| at.to_string()),
        "remote_addr": Some(&device.remote_addr).filter(|address| !address.is_empty()),
    })
}

fn as_csv(devices: &[Device]) -> Result<String, CliError> {
    let keys: BTreeSet<&String> = devices.iter().flat_map(|device| device.labels.keys()).collect();
    if keys.len() > LABEL_COLUMNS {
        return Err(CliError::Usage(format!(
            "the devices have {} different label keys, but a CSV file may have at most {LABEL_COLUMNS} label \
             columns: select fewer devices, or use --output json",
            keys.len()
        )));
    }
    let mut writer = csv::Writer::from_writer(Vec::new());
    let mut write = |record: Vec<String>| {
        writer.write_record(record.iter().map(|text| cell::write(text))).map_err(io::Error::from)
    };
    let mut header = ["device_id", "groups", "enabled"].map(String::from).to_vec();
    header.extend(keys.iter().map(|key| format!("{LABEL_PREFIX}{key}")));
    header.extend(STATE_FIELDS.map(String::from));
    write(header)?;
    for device in devices {
        let mut record =
            vec![device.device_id.clone(), cell::write_list(&device.groups), device.enabled.to_string()];
        record.extend(keys.iter().map(|key| device.labels.get(*key).cloned().unwrap_or_default()));
        let fields = as_json(device);
        record.extend(STATE_FIELDS.map(|name| match &fields[name] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        }));
        write(record)?;
    }
    let bytes = writer.into_inner().map_err(|error| error.into_error())?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn print_csv(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        return output::print(text.trim_end());
    }
    // Excel reads UTF-8 only with a byte-order mark. ASCII needs none, which is better for scripts.
    let mark = if text.is_ascii() { "" } else { "\u{feff}" };
    output::until_read(write!(out, "{mark}{text}").and_then(|()| out.flush()))
}
