//! Prints the script that turns a Debian-based machine into an enrolled device.

use clap::{Args, Parser};
use rollcall_agent::cli::Options;
use rollcall_proto::api::{InviteDeviceRequest, registry_service_client::RegistryServiceClient};
use toml::Value;

use super::directory::{CA, Directory};
use crate::cli::{CliError, output};

const SCRIPT: &str = include_str!("device.sh");
const TOKEN_TTL: prost_types::Duration = prost_types::Duration { seconds: 86_400, nanos: 0 };

/// Arguments of `rollcall setup device`.
#[derive(Debug, Args)]
pub struct Device {
    /// Id of the device
    #[arg(value_parser = exact)]
    device: String,
    /// Group that the device joins (repeatable)
    #[arg(long = "group", value_name = "GROUP", required = true, value_parser = exact)]
    groups: Vec<String>,
    /// Action and its handler, as for `rollcall-agent` (repeatable)
    #[arg(long = "action", value_name = "NAME=HANDLER", default_value = "system=exec:uname -a", value_parser = action)]
    actions: Vec<(String, String)>,
    #[command(flatten)]
    directory: Directory,
}

fn exact(text: &str) -> Result<String, String> {
    if text.contains(['*', '{']) {
        return Err("expected an exact name; for a fleet, use `rollcall enrol token`".to_owned());
    }
    rollcall_proto::names::check(text).map_err(|mistake| format!("the name {mistake}"))?;
    Ok(text.to_owned())
}

/// Validates an action with the agent's parser, because the device would only log the error.
fn action(text: &str) -> Result<(String, String), String> {
    let line =
        ["rollcall-agent", "--server=https://node", "--device-id=id", "--group=group", "--action", text];
    Options::try_parse_from(line).map_err(|error| rollcall_server::causes::innermost(&error))?;
    let (name, handler) = text.split_once('=').ok_or("expected NAME=HANDLER")?;
    Ok((name.to_owned(), handler.to_owned()))
}

impl Device {
    pub(super) async fn print_script(self) -> Result<(), CliError> {
        let mut actions = toml::Table::new();
        for (name, handler) in self.actions {
            if actions.insert(name.clone(), handler.into()).is_some() {
                return Err(CliError::Usage(format!("--action: `{name}` is given twice")));
            }
        }
        let ca = self.directory.read(CA)?;
        let (channel, nodes) = self.directory.connect().await?;
        let request = InviteDeviceRequest {
            device_id: self.device.clone(),
            groups: self.groups.clone(),
            ttl: Some(TOKEN_TTL),
            ..Default::default()
        };
        let token = RegistryServiceClient::new(channel).invite_device(request).await?.into_inner().token;

        let addresses = nodes.iter().map(|node| &node.device_addr).filter(|address| !address.is_empty());
        let servers: Vec<_> = match self.directory.shared_name()? {
            Some(name) => {
                let port = self.directory.settings()?.advertise.device.map_or(7401, |address| address.port);
                vec![format!("https://{name}:{port}")]
            }
            None => addresses.map(|address| format!("https://{address}")).collect(),
        };
        let settings = [
            ("server", Value::from(servers)),
            ("device_id", self.device.into()),
            ("group", self.groups.into()),
            ("key_dir", "/var/lib/rollcall-agent/key".into()),
            ("enrol_token_file", "enrol.token".into()),
            ("action", actions.into()),
        ];
        let settings = settings.into_iter().chain(ca.is_some().then(|| ("ca", CA.into())));
        let settings: toml::Table = settings.map(|(key, value)| (key.to_owned(), value)).collect();
        let variables = [
            ("repository", env!("CARGO_PKG_REPOSITORY").to_owned()),
            ("version", env!("CARGO_PKG_VERSION").to_owned()),
            ("settings", settings.to_string()),
            ("ca", ca.unwrap_or_default().replace('\r', "")),
            ("token", token),
        ];
        let variables = variables.map(|(name, value)| format!("{name}={}\n", shell_words::quote(&value)));
        Ok(output::print(&format!("#!/bin/sh\n{}\n{SCRIPT}", variables.concat()))?)
    }
}
