//! `rollcall devices export`: writes devices as CSV or JSON, in the form that `import` reads.

use std::io::{self, IsTerminal, Write};

use clap::{Args, ValueEnum};
use rollcall_proto::api::{ListDevicesRequest, registry_service_client::RegistryServiceClient};
use rollcall_server::{
    device_files::export::{as_csv, as_json},
    natural_order,
};
use serde_json::{Value, json};

use super::{
    filter::{self, Filter},
    origin,
};
use crate::cli::blocking::Blocking;
use crate::cli::{CliError, client::Nodes, output};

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
        let mut devices = filter::list(&mut client, request, None, |device| device).await?;
        if devices.is_empty()
            && let Some(hint) = self.filter.unknown_name(&self.nodes, &self.namespace).await
        {
            output::print_stderr(&format!("rollcall: {hint}"));
        }
        if self.assigned {
            for device in &mut devices {
                let assigned = device.assigned.take().unwrap_or_default();
                device.groups = assigned.groups;
                device.labels = assigned.labels;
            }
        }
        devices.sort_by_cached_key(|device| natural_order::key(&device.device_id));
        let origin = origin(&mut client, &self.namespace).await?;
        match self.output {
            FileFormat::Json => {
                let devices = devices.iter().map(|device| as_json(device, &origin));
                output::print_json(&json!({ "devices": Value::from_iter(devices) }))?
            }
            FileFormat::Csv => print_csv(&as_csv(&devices, &origin).map_err(CliError::Usage)?)?,
        }
        Ok(())
    }
}

fn print_csv(text: &str) -> io::Result<()> {
    let mut out = Blocking(io::stdout().lock());
    if out.0.is_terminal() {
        return output::print(text.trim_start_matches('\u{feff}').trim_end());
    }
    output::until_read(write!(out, "{text}").and_then(|()| out.flush()))
}
