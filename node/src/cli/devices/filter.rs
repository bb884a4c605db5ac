//! The flags that select devices, shared by the commands that list, export and change them.

use std::collections::{BTreeMap, HashMap};

use clap::{Args, ValueEnum};
use rollcall_proto::api::Consistency;
use rollcall_proto::{
    api::{Device, DeviceHealth, ListDevicesRequest},
    control::escape,
};

use super::Client;
use crate::cli::{
    CliError,
    advice::names::{self, Names},
    client::Nodes,
    format, output, pages,
};

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Selectors")]
pub(super) struct Filter {
    /// Only devices in this group
    #[arg(long)]
    pub(super) group: Option<String>,
    /// Only devices with this label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    labels: Vec<(String, String)>,
    /// Only devices in one of these states: ready, busy, failing, silent, ejected, detached,
    /// unsubscribed, offline or disabled
    #[arg(
        long,
        value_name = "STATE,...",
        value_enum,
        value_delimiter = ',',
        ignore_case = true,
        hide_possible_values = true
    )]
    health: Vec<Health>,
    /// Only devices connected to this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Only connected devices
    #[arg(long)]
    connected: bool,
    /// Only disconnected devices
    #[arg(long, conflicts_with_all = ["connected", "node"])]
    disconnected: bool,
    /// Only registered or enrolled devices that have gone offline and are not dismissed
    #[arg(long, conflicts_with_all = ["connected", "node"])]
    missing: bool,
    /// Only devices whose id contains this string (case-insensitive)
    #[arg(long, value_name = "TEXT")]
    id_contains: Option<String>,
}

/// The values of `--health`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Health {
    Ready,
    Busy,
    Failing,
    Silent,
    Ejected,
    Detached,
    Unsubscribed,
    Offline,
    Disabled,
}

impl From<Health> for DeviceHealth {
    fn from(health: Health) -> Self {
        match health {
            Health::Ready => Self::Ready,
            Health::Busy => Self::Busy,
            Health::Failing => Self::Failing,
            Health::Silent => Self::Silent,
            Health::Ejected => Self::Ejected,
            Health::Detached => Self::Detached,
            Health::Unsubscribed => Self::Unsubscribed,
            Health::Offline => Self::Offline,
            Health::Disabled => Self::Disabled,
        }
    }
}

impl Filter {
    /// Builds the request for the matching devices of `namespace`.
    ///
    /// # Errors
    /// Fails if a label is given with two values, because the request could carry only one.
    pub(super) fn request(&self, namespace: &str) -> Result<ListDevicesRequest, CliError> {
        let mut labels = HashMap::new();
        for (key, value) in &self.labels {
            if labels.insert(key.clone(), value.clone()).is_some_and(|other| other != *value) {
                return Err(CliError::Usage(format!(
                    "the label `{}` is given with two values, but a device must match every --label",
                    escape(key)
                )));
            }
        }
        Ok(ListDevicesRequest {
            namespace: namespace.to_owned(),
            group: self.group.clone().unwrap_or_default(),
            labels,
            health: self.health.iter().map(|health| DeviceHealth::from(*health).into()).collect(),
            node: self.node.clone().unwrap_or_default(),
            connected_only: self.connected,
            disconnected_only: self.disconnected,
            missing_only: self.missing,
            id_contains: self.id_contains.clone().unwrap_or_default(),
            ..ListDevicesRequest::default()
        })
    }

    /// Explains an empty result that is due to an unknown `--namespace` or `--group`.
    pub(super) async fn unknown_name(&self, nodes: &Nodes, namespace: &str) -> Option<String> {
        let lookup = async |names: Names| match &self.group {
            Some(group) => names.unknown_group(group).await,
            None => names.unknown_namespace().await,
        };
        names::hint(nodes, namespace, lookup).await
    }
}

/// Reads the devices that match `request`, up to `limit`, and converts each page as it arrives. Holders that
/// did not respond are reported on stderr.
///
/// # Errors
/// Fails if a request fails.
pub(super) async fn list<T>(
    client: &mut Client,
    request: ListDevicesRequest,
    limit: Option<usize>,
    convert: impl Fn(Device) -> T,
) -> Result<Vec<T>, CliError> {
    let mut request = ListDevicesRequest { page_size: pages::size(limit), ..request };
    let mut unanswered = BTreeMap::new();
    let devices = pages::read(limit, async |page_token| {
        let page =
            client.list_devices(ListDevicesRequest { page_token, ..request.clone() }).await?.into_inner();
        // Later pages are at least as current as this one without asking the leader again.
        if request.consistency() == Consistency::Linearizable {
            request.set_consistency(Consistency::Local);
            request.min_index = page.index;
        }
        unanswered.extend(page.unanswered.into_iter().map(|holder| (holder.node, holder.problem)));
        Ok((page.devices.into_iter().map(&convert).collect(), page.next_page_token))
    })
    .await?;
    let effect = if request.health.is_empty() { "have no health state" } else { "are left out" };
    for (node, problem) in unanswered {
        let (node, problem) = (escape(&node), escape(&problem));
        output::print_stderr(&format!("rollcall: the devices connected to {node} {effect}: {problem}"));
    }
    Ok(devices)
}
