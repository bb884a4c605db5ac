//! `rollcall devices create|update|policy`: changes a device's record or the registry policy.

use std::time::Duration;

use clap::{Args, ValueEnum};
use prost_types::FieldMask;
use rollcall_proto::api::{
    CreateDeviceRequest, Device, GetRegistryPolicyRequest, RegistrationMode, RegistryPolicy,
    UpdateDeviceRequest, UpdateRegistryPolicyRequest,
};
use rollcall_proto::control::escape;
use rollcall_server::device_files::label::Labels;
use serde_json::{Value, json};

use super::{
    CliError,
    devices::Common,
    format,
    output::{self, Format},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall devices create kiosk-1 --group kiosks --label site=hz1 --disabled",
    "rollcall devices update demo-3 --group demo --group canary",
    "rollcall devices update demo-3 --own-groups --own-labels",
    "rollcall devices disable demo-3 --output json",
    "rollcall devices disable --group demo -l kind=demo --dry-run",
    "rollcall devices enable demo-3",
    "rollcall devices enable --group demo",
    "rollcall devices delete --id-contains demo --dry-run",
    "rollcall devices delete demo-3",
    "rollcall devices policy",
    "rollcall devices policy --registration open --record-ttl 7days",
];

/// Arguments of `rollcall devices create`.
#[derive(Debug, Args)]
pub struct Create {
    /// Id of the device
    device: String,
    /// Assign the device to this group (repeatable) [default: the groups that the device declares]
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Assign a label, overriding the device's own label with the same key (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    labels: Vec<(String, String)>,
    /// Create the device disabled, so that it cannot attach until it is enabled
    #[arg(long)]
    disabled: bool,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall devices update`.
#[derive(Debug, Args)]
#[group(id = "changes", required = true, multiple = true, args = ["groups", "own_groups", "labels", "own_labels"])]
pub struct Update {
    /// Id of the device
    device: String,
    /// Assign this group instead of the groups that the device declares (repeatable)
    #[arg(long = "group", value_name = "GROUP", conflicts_with = "own_groups")]
    groups: Vec<String>,
    /// Remove the assigned groups and use those that the device declares
    #[arg(long)]
    own_groups: bool,
    /// Assign a label, overriding the device's own label with the same key (repeatable); replaces
    /// all previously assigned labels, unlike `rollcall devices label`
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value, conflicts_with = "own_labels")]
    labels: Vec<(String, String)>,
    /// Remove the assigned labels and use only those that the device declares
    #[arg(long)]
    own_labels: bool,
    /// Fail unless the record still has this etag
    #[arg(long, default_value = "", hide_default_value = true)]
    etag: String,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall devices policy`.
#[derive(Debug, Args)]
pub struct Policy {
    /// Which devices may attach
    #[arg(long, value_name = "MODE", value_enum)]
    registration: Option<Registration>,
    /// How long to keep the record of an unregistered device after it disconnects (1s to 365days)
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    record_ttl: Option<Duration>,
    #[command(flatten)]
    common: Common,
}

/// The values of `--registration`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Registration {
    /// Any device; its record is created when it first attaches
    Open,
    /// Only devices that already have a record
    Known,
}

impl Create {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        warn_of_lists(&self.groups, &self.labels);
        let request = CreateDeviceRequest {
            namespace: self.common.namespace.clone(),
            device_id: self.device,
            groups: self.groups,
            labels: unique(self.labels)?,
            disabled: self.disabled,
        };
        let created = self.common.client().await?.create_device(request).await?.into_inner();
        print_change(form, &created.device.unwrap_or_default(), "registered")
    }
}

impl Update {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut paths = Vec::new();
        if self.own_groups || !self.groups.is_empty() {
            paths.push("groups".to_owned());
        }
        if self.own_labels || !self.labels.is_empty() {
            paths.push("labels".to_owned());
        }
        warn_of_lists(&self.groups, &self.labels);
        let request = UpdateDeviceRequest {
            namespace: self.common.namespace.clone(),
            device_id: self.device,
            etag: self.etag,
            groups: self.groups,
            labels: unique(self.labels)?,
            update_mask: Some(FieldMask { paths }),
            ..UpdateDeviceRequest::default()
        };
        let updated = self.common.client().await?.update_device(request).await?.into_inner();
        print_change(form, &updated.device.unwrap_or_default(), "updated")
    }
}

/// Collects labels, and rejects a key with two values, of which only one could be stored.
fn unique(pairs: Vec<(String, String)>) -> Result<Labels, CliError> {
    let mut labels = Labels::new();
    for (key, value) in pairs {
        if labels.insert(key.clone(), value.clone()).is_some_and(|other| other != value) {
            return Err(CliError::Usage(format!("the label `{}` is given with two values", escape(&key))));
        }
    }
    Ok(labels)
}

/// Warns of flag values that look like lists. They are not split, because names may contain commas.
fn warn_of_lists(groups: &[String], labels: &[(String, String)]) {
    for group in groups.iter().filter(|group| group.contains(',')) {
        output::print_stderr(&format!(
            "rollcall: `{}` is one group: repeat --group to assign several",
            escape(group)
        ));
    }
    let is_list = |value: &str| value.split(',').skip(1).any(|part| part.contains('='));
    for (key, value) in labels.iter().filter(|(_, value)| is_list(value)) {
        let label = format!("{key}={value}");
        output::print_stderr(&format!(
            "rollcall: `{}` is one label: use -l to assign a list",
            escape(&label)
        ));
    }
}

/// Prints the result of a change to one device.
pub(super) fn print_change(form: Format, device: &Device, done: &str) -> Result<(), CliError> {
    match form {
        Format::Json => output::print_json(&format::device(device))?,
        Format::Text => output::print_line(&format!("{}: {done}, etag {}", device.device_id, device.etag))?,
    }
    Ok(())
}

impl Policy {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let mut client = self.common.client().await?;
        let policy = if self.registration.is_none() && self.record_ttl.is_none() {
            client.get_registry_policy(GetRegistryPolicyRequest {}).await?.into_inner().policy
        } else {
            // Not an error, because scripts pass the same flags to every `devices` command.
            if !matches!(self.common.namespace.as_str(), "" | "default") {
                let namespace = escape(&self.common.namespace);
                output::print_stderr(&format!(
                    "rollcall: this policy applies to all namespaces, not only to `{namespace}`"
                ));
            }
            let wanted = UpdateRegistryPolicyRequest { policy: Some(self.wanted()?) };
            client.update_registry_policy(wanted).await?.into_inner().policy
        };
        let policy = policy.unwrap_or_default();
        match self.common.form() {
            Format::Json => output::print_json(&as_json(&policy))?,
            Format::Text => output::print(&output::facts([
                ("registration", mode(&policy).to_owned()),
                ("record ttl", humantime::format_duration(record_ttl(&policy)).to_string()),
            ]))?,
        }
        Ok(())
    }

    fn wanted(&self) -> Result<RegistryPolicy, CliError> {
        let registration = match self.registration {
            None => RegistrationMode::Unspecified,
            Some(Registration::Open) => RegistrationMode::Open,
            Some(Registration::Known) => RegistrationMode::Known,
        };
        let record_ttl = self.record_ttl.map(prost_types::Duration::try_from).transpose();
        let record_ttl = record_ttl.map_err(|error| CliError::Usage(format!("--record-ttl: {error}")))?;
        Ok(RegistryPolicy { registration: registration.into(), record_ttl })
    }
}

fn as_json(policy: &RegistryPolicy) -> Value {
    json!({ "registration": mode(policy), "record_ttl_seconds": record_ttl(policy).as_secs_f64() })
}

fn mode(policy: &RegistryPolicy) -> &'static str {
    match policy.registration() {
        RegistrationMode::Unspecified => "unknown",
        RegistrationMode::Open => "open",
        RegistrationMode::Known => "known",
    }
}

fn record_ttl(policy: &RegistryPolicy) -> Duration {
    policy.record_ttl.and_then(|ttl| ttl.try_into().ok()).unwrap_or_default()
}
