//! `rollcall whoami`: shows the caller's identity and permissions.

use clap::Args;
use rollcall_proto::api::{
    Permission, WhoAmIRequest, WhoAmIResponse, cluster_service_client::ClusterServiceClient,
};
use rollcall_proto::control::escape;
use serde_json::{Value, json};

use super::{
    CliError, client,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall whoami", "rollcall whoami --output json"];

/// Arguments of `rollcall whoami`.
#[derive(Debug, Args)]
pub struct Whoami {
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Whoami {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let mut client = ClusterServiceClient::new(self.nodes.connect().await?);
        let caller = client.who_am_i(WhoAmIRequest {}).await?.into_inner();
        match self.output.output {
            Format::Json => output::print_json(&as_json(&caller))?,
            Format::Text => output::print(&in_words(&caller))?,
        }
        Ok(())
    }
}

fn as_json(caller: &WhoAmIResponse) -> Value {
    json!({
        "name": caller.name,
        "display_name": caller.display_name,
        "notes": caller.notes,
        "credential": caller.credential,
        "expire_time": caller.expire_time.map(|at| at.to_string()),
        "open": caller.open,
        "roles": caller.roles,
        "rules": caller.rules.iter().map(rule_json).collect::<Vec<_>>(),
        "methods": caller.methods,
        "node": caller.node,
        "cluster_id": caller.cluster_id,
    })
}

pub(super) fn rule_json(rule: &Permission) -> Value {
    json!({
        "may": rule.may,
        "namespaces": rule.namespaces,
        "groups": rule.groups,
        "actions": rule.actions,
        "devices": rule.devices,
        "invoke_devices": rule.invoke_devices,
    })
}

fn in_words(caller: &WhoAmIResponse) -> String {
    let display_name =
        Some(("display name", caller.display_name.clone())).filter(|(_, name)| !name.is_empty());
    let facts = output::facts([("name", caller.name.clone())].into_iter().chain(display_name).chain([
        ("credential", caller.credential.clone()),
        ("expires", caller.expire_time.map(|at| at.to_string()).unwrap_or_default()),
        ("roles", caller.roles.join(",")),
    ]));
    let facts = caller.notes.iter().fold(facts, |text, note| text + "\n\nNote: " + &escape(note));
    if caller.open {
        return format!("{facts}\n\nThe node has no access rules: all requests are allowed.");
    }
    if caller.rules.is_empty() {
        return format!("{facts}\n\nNo access rule grants this caller any permission.");
    }
    format!("{facts}\n\n{}", output::table(HEADER, caller.rules.iter().map(row)))
}

pub(super) const HEADER: [&str; 5] = ["may", "namespaces", "groups", "actions", "devices"];

pub(super) fn row(rule: &Permission) -> [String; 5] {
    // Action patterns apply only to `invoke` and `call`, and device patterns only to `attach`.
    let only = |verbs: &[&str], patterns: &[String]| {
        if rule.may.iter().any(|may| verbs.contains(&may.as_str())) {
            patterns.join(",")
        } else {
            String::new()
        }
    };
    let mut devices = only(&["attach"], &rule.devices);
    if !rule.invoke_devices.is_empty() {
        let attach = if devices.is_empty() { String::new() } else { format!("attach: {devices}; invoke: ") };
        devices = attach + &rule.invoke_devices.join(",");
    }
    [
        rule.may.join(","),
        rule.namespaces.join(","),
        rule.groups.join(","),
        only(&["invoke", "call"], &rule.actions),
        devices,
    ]
}
