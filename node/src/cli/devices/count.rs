//! `rollcall devices count`: shows the fleet by the values of a label.

use clap::Args;
use rollcall_proto::{
    api::{CountDevicesRequest, CountDevicesResponse, DeviceCounts},
    control::escape,
};
use serde_json::{Value, json};

use super::{Common, filter::Filter};
use crate::cli::{
    CliError,
    output::{self, Format},
    overload,
};

/// Arguments of `rollcall devices count`.
#[derive(Debug, Args)]
pub struct Count {
    /// Label whose values are counted separately; `rollcall.agent` is the agent's version
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    by: Option<String>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    filter: Filter,
}

impl Count {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let Common { namespace, nodes, .. } = &self.common;
        let query = Some(self.filter.request(namespace)?);
        let request = CountDevicesRequest { query, label: self.by.unwrap_or_default() };
        let mut client = self.common.client().await?;
        let counts =
            overload::retry(async || client.count_devices(request.clone()).await).await?.into_inner();
        if counts.total.unwrap_or_default().devices == 0 {
            if let Some(hint) = self.filter.unknown_name(nodes, namespace).await {
                output::print_stderr(&format!("rollcall: {hint}"));
            }
        } else if counts.values.is_empty() && !request.label.is_empty() {
            let (label, keys) = (escape(&request.label), counts.label_keys.join(", "));
            let known =
                if keys.is_empty() { String::new() } else { format!("; they have {}", escape(&keys)) };
            output::print_stderr(&format!("rollcall: none of these devices has the label `{label}`{known}"));
        }
        match self.common.form() {
            Format::Json => output::print_json(&as_json(&request.label, &counts))?,
            Format::Text => output::print(&as_table(&counts))?,
        }
        Ok(())
    }
}

fn as_table(counts: &CountDevicesResponse) -> String {
    let values = counts.values.iter().map(|row| (row.value.as_str(), row.counts));
    let rest = [("(other values)", counts.other_values), ("(no value)", counts.unlabelled)];
    let rest = rest.into_iter().filter(|(_, counts)| counts.is_some_and(|counts| counts.devices > 0));
    let rows = values.chain(rest).chain([("(total)", counts.total)]).map(|(value, counts)| {
        let DeviceCounts { devices, connected, missing } = counts.unwrap_or_default();
        [value.to_owned(), devices.to_string(), connected.to_string(), missing.to_string()]
    });
    output::table(["value", "devices", "connected", "missing"], rows)
}

fn as_json(label: &str, counts: &CountDevicesResponse) -> Value {
    let numbers =
        |it: DeviceCounts| json!({ "devices": it.devices, "connected": it.connected, "missing": it.missing });
    let values = counts.values.iter().map(|row| {
        let mut entry = numbers(row.counts.unwrap_or_default());
        entry["value"] = row.value.as_str().into();
        entry
    });
    json!({
        "label": Some(label).filter(|label| !label.is_empty()),
        "values": values.collect::<Vec<_>>(),
        "other_values": counts.other_values.map(numbers),
        "unlabelled": counts.unlabelled.map(numbers),
        "total": counts.total.map(numbers),
    })
}
