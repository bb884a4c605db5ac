//! `rollcall groups`: lists groups, and shows or sets their policies.

mod apply;
mod changes;

use std::{iter, time::Duration};

use clap::{Args, Subcommand};
use prost_types::FieldMask;
use rollcall_proto::api::{
    GetGroupPolicyRequest, Group, GroupPolicy, ListGroupPoliciesRequest, ListGroupsRequest, Quotas,
    SetGroupPolicyRequest, registry_service_client::RegistryServiceClient,
};
use rollcall_server::policy_file;
use rollcall_transport::AuthorizedChannel;
use serde_json::{Value, json};

use self::apply::Apply;
use super::{
    CliError,
    advice::names::{self, Names},
    devices::Common,
    format,
    output::{self, Format},
    pages,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall groups list --output json",
    "rollcall groups policies",
    "rollcall groups policy demo",
    "rollcall groups policy demo --default-timeout 10s --max-timeout 1m",
    "rollcall groups policy demo --none --output json",
    "rollcall groups policy '*' -n shop --quota sample_bytes=2MiB --quota webhooks=none",
    "rollcall groups policies --as-file",
    r#"echo 'policies = [{ group = "demo", max_timeout = "1m" }]' > policies.toml && rollcall groups policy apply policies.toml --dry-run"#,
];

#[derive(Debug, Subcommand)]
pub enum Groups {
    /// List groups and their device counts.
    List(List),
    /// List groups that have a policy.
    Policies(Policies),
    /// Show or change a group's policy.
    Policy(Box<Policy>),
}

/// Arguments of `rollcall groups list`.
#[derive(Debug, Args)]
pub struct List {
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall groups policies`.
#[derive(Debug, Args)]
pub struct Policies {
    /// Print the policies as a file for `rollcall groups policy apply`
    #[arg(long, conflicts_with = "output")]
    as_file: bool,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall groups policy`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Policy {
    #[command(subcommand)]
    apply: Option<PolicyCommand>,
    /// Name of the group, which need not have devices yet, or `*` for all groups in the namespace
    #[arg(required = true)]
    group: Option<String>,
    #[command(flatten)]
    fields: Fields,
    /// Set a namespace quota, such as sample_bytes=2MiB, or remove one with NAME=none (repeatable);
    /// requires the group `*`
    #[arg(long = "quota", value_name = "NAME=VALUE", value_parser = format::key_value, conflicts_with_all = ["Fields", "none"])]
    quotas: Vec<(String, String)>,
    /// Remove the policy, so that the nodes' settings apply again
    #[arg(long, conflicts_with = "Fields")]
    none: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Replace the policies of the groups listed in a file.
    Apply(Apply),
}

/// The flags that set a policy's timeouts.
#[derive(Debug, Default, PartialEq, Eq, Args)]
struct Fields {
    /// Timeout for calls that do not set one (1ms to 24h)
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    default_timeout: Option<Duration>,
    /// Maximum timeout for any call; the nodes' own maximum still applies
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    max_timeout: Option<Duration>,
}

/// A policy field in both its text and its JSON form.
struct Shown {
    name: &'static str,
    text: String,
    key: &'static str,
    json: Value,
}

/// Returns the fields of a policy in display order.
fn fields(policy: &GroupPolicy) -> Vec<Shown> {
    let time = |name, key, timeout: Option<prost_types::Duration>| {
        let timeout: Option<Duration> = timeout.and_then(|timeout| timeout.try_into().ok());
        let text = timeout.map(|timeout| humantime::format_duration(timeout).to_string());
        let json = timeout.map(|timeout| timeout.as_secs_f64()).into();
        Shown { name, text: text.unwrap_or_default(), key, json }
    };
    let webhook = policy.webhook.as_ref().map(|webhook| webhook.url.clone());
    let quotas = policy_file::quota_values(&policy.quotas.unwrap_or_default());
    vec![
        time("default timeout", "default_timeout_seconds", policy.default_timeout),
        time("max timeout", "max_timeout_seconds", policy.max_timeout),
        Shown {
            name: "rules",
            text: policy.rules.iter().map(|rule| rule.name.as_str()).collect::<Vec<_>>().join(" "),
            key: "rules",
            json: policy_file::to_json(policy)
                .ok()
                .and_then(|json| json.get("rules").cloned())
                .unwrap_or(json!([])),
        },
        Shown {
            name: "webhook",
            text: webhook.clone().unwrap_or_default(),
            key: "webhook",
            json: webhook.into(),
        },
        Shown {
            name: "quotas",
            text: quotas.iter().map(|(name, value)| shown_quota(name, *value)).collect::<Vec<_>>().join(" "),
            key: "quotas",
            json: quotas.into_iter().collect(),
        },
    ]
}

/// Formats a quota in the syntax of `--quota`.
fn shown_quota(name: &str, value: u64) -> String {
    match policy_file::write_amount(name, value) {
        Value::String(size) => format!("{name}={size}"),
        _ => format!("{name}={value}"),
    }
}

impl Groups {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::List(list) => list.run().await,
            Self::Policies(policies) => policies.run().await,
            Self::Policy(policy) => policy.run().await,
        }
    }
}

impl List {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = ListGroupsRequest {
            namespace: self.common.namespace.clone(),
            page_size: pages::size(None),
            ..ListGroupsRequest::default()
        };
        let groups = pages::read(None, async |page_token| {
            let request = ListGroupsRequest { page_token, ..request.clone() };
            let page = client.list_groups(request).await?.into_inner();
            Ok((page.groups, page.next_page_token))
        })
        .await?;
        let lookup = async |names: Names| names.unknown_namespace().await;
        if groups.is_empty()
            && let Some(hint) = names::hint(&self.common.nodes, &self.common.namespace, lookup).await
        {
            output::print_stderr(&format!("rollcall: {hint}"));
        }
        match form {
            Format::Json => {
                let groups: Vec<Value> = groups.iter().map(group_as_json).collect();
                output::print_json(&json!({ "groups": groups }))?;
            }
            Format::Text => {
                let row = |it: &Group| {
                    let [connected, capacity, devices] =
                        [it.connected, it.capacity, it.devices].map(|count| count.to_string());
                    [it.name.clone(), connected, capacity, devices, it.actions.join(",")]
                };
                let header = ["group", "connected", "capacity", "devices", "actions"];
                output::print(&output::table(header, groups.iter().map(row)))?;
            }
        }
        Ok(())
    }
}

impl Policies {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = ListGroupPoliciesRequest {
            namespace: self.common.namespace,
            page_size: pages::size(None),
            ..ListGroupPoliciesRequest::default()
        };
        let policies = pages::read(None, async |page_token| {
            let request = ListGroupPoliciesRequest { page_token, ..request.clone() };
            let page = client.list_group_policies(request).await?.into_inner();
            Ok((page.policies, page.next_page_token))
        })
        .await?;
        if self.as_file {
            return Ok(output::print(&policy_file::write(&policies).map_err(CliError::Usage)?)?);
        }
        match form {
            Format::Json => {
                let policies: Vec<Value> = policies.iter().map(as_json).collect();
                output::print_json(&json!({ "policies": policies }))?;
            }
            Format::Text => {
                let row = |it: &GroupPolicy| {
                    iter::once(shown_group(it)).chain(fields(it).into_iter().map(|field| field.text))
                };
                let names = fields(&GroupPolicy::default()).into_iter().map(|field| field.name);
                let header = iter::once("group").chain(names);
                output::print(&output::table(header, policies.iter().map(row)))?;
            }
        }
        Ok(())
    }
}

impl Policy {
    async fn run(self) -> Result<(), CliError> {
        if let Some(PolicyCommand::Apply(apply)) = self.apply {
            return apply.run().await;
        }
        if self.group.as_deref() == Some("") {
            return Err(CliError::Usage(
                "the group is empty: name a group, or use `*` for all groups".to_owned(),
            ));
        }
        let group = policy_file::read_group(self.group.as_deref().unwrap_or_default()).to_owned();
        if !self.quotas.is_empty() && !group.is_empty() {
            return Err(CliError::Usage(
                "--quota applies to a whole namespace: use the group `*`".to_owned(),
            ));
        }
        // Validate `--quota` before connecting.
        policy_file::change_quotas(&Quotas::default(), &self.quotas).map_err(CliError::Usage)?;
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let namespace = self.common.namespace;
        if self.none && group.is_empty() {
            remove_literal_star(&mut client, &namespace).await?;
        }
        let mut inherited = None;
        let policy = if !self.quotas.is_empty() {
            set_quotas(&mut client, namespace, &self.quotas).await?
        } else if self.none || self.fields != Fields::default() {
            let policy = GroupPolicy {
                namespace,
                group,
                default_timeout: timeout("--default-timeout", self.fields.default_timeout)?,
                max_timeout: timeout("--max-timeout", self.fields.max_timeout)?,
                ..GroupPolicy::default()
            };
            // Without a mask, only the timeouts are replaced.
            let update_mask = self.none.then(|| mask("*"));
            let request = SetGroupPolicyRequest { policy: Some(policy), update_mask };
            client.set_group_policy(request).await?.into_inner().policy
        } else {
            let response =
                client.get_group_policy(GetGroupPolicyRequest { namespace, group }).await?.into_inner();
            inherited = response.inherited;
            response.policy
        };
        let policy = policy.unwrap_or_default();
        if self.none && policy.quotas.is_some() {
            output::print_stderr(
                "rollcall: the quotas were kept: only an administrator of the whole cluster may remove them",
            );
        }
        match form {
            Format::Json => {
                let mut shown = as_json(&policy);
                if let Some(inherited) = &inherited {
                    shown["inherited"] = as_json(inherited);
                }
                output::print_json(&shown)?;
            }
            Format::Text => {
                let shown = fields(&policy).into_iter().map(|field| (field.name, field.text));
                output::print(&output::facts(iter::once(("group", shown_group(&policy))).chain(shown)))?;
                if !policy.rules.is_empty() || policy.webhook.is_some() {
                    let file = policy_file::write(&[policy]).map_err(CliError::Usage)?;
                    output::print(&format!("\n{}", file.trim_end()))?;
                }
                let applies = |it: &GroupPolicy| {
                    !it.rules.is_empty() || it.default_timeout.or(it.max_timeout).is_some()
                };
                if let Some(inherited) = inherited.filter(applies) {
                    let file = policy_file::write(&[inherited]).map_err(CliError::Usage)?;
                    output::print(&format!(
                        "\n# Inherited from the namespace's policy:\n{}",
                        file.trim_end()
                    ))?;
                }
            }
        }
        Ok(())
    }
}

type Client = RegistryServiceClient<AuthorizedChannel>;

/// Applies `changes` to a namespace's quotas, keeping the other quotas.
async fn set_quotas(
    client: &mut Client,
    namespace: String,
    changes: &[(String, String)],
) -> Result<Option<GroupPolicy>, CliError> {
    let request = GetGroupPolicyRequest { namespace: namespace.clone(), group: String::new() };
    let stored = client.get_group_policy(request).await?.into_inner().policy.unwrap_or_default();
    let quotas =
        policy_file::change_quotas(&stored.quotas.unwrap_or_default(), changes).map_err(CliError::Usage)?;
    let policy = GroupPolicy { namespace, etag: stored.etag, quotas: Some(quotas), ..GroupPolicy::default() };
    let request = SetGroupPolicyRequest { policy: Some(policy), update_mask: Some(mask("quotas")) };
    Ok(client.set_group_policy(request).await?.into_inner().policy)
}

/// Removes a policy that is stored under the literal group name `*`. Earlier versions created one
/// for `group = "*"` in a policy file, and users expect `rollcall groups policy '*' --none` to
/// remove it.
async fn remove_literal_star(client: &mut Client, namespace: &str) -> Result<(), CliError> {
    let (namespace, group) = (namespace.to_owned(), "*".to_owned());
    let request = GetGroupPolicyRequest { namespace: namespace.clone(), group: group.clone() };
    // Ignore errors: if there is no such policy, the node rejects `*` as an invalid group name.
    let stored =
        client.get_group_policy(request).await.ok().and_then(|response| response.into_inner().policy);
    if stored.is_some_and(|policy| !policy.etag.is_empty()) {
        let policy = Some(GroupPolicy { namespace, group, ..GroupPolicy::default() });
        client.set_group_policy(SetGroupPolicyRequest { policy, update_mask: Some(mask("*")) }).await?;
        output::print_stderr("rollcall: also removed the policy of the group that is literally named `*`");
    }
    Ok(())
}

fn mask(path: &str) -> FieldMask {
    FieldMask { paths: vec![path.to_owned()] }
}

fn shown_group(policy: &GroupPolicy) -> String {
    policy_file::write_group(&policy.group)
}

fn timeout(flag: &str, given: Option<Duration>) -> Result<Option<prost_types::Duration>, CliError> {
    let given = given.map(prost_types::Duration::try_from).transpose();
    given.map_err(|error| CliError::Usage(format!("{flag}: {error}")))
}

fn group_as_json(group: &Group) -> Value {
    json!({
        "name": group.name,
        "connected": group.connected,
        "capacity": group.capacity,
        "devices": group.devices,
        "actions": group.actions,
    })
}

fn as_json(policy: &GroupPolicy) -> Value {
    let mut json = json!({ "namespace": policy.namespace, "group": policy.group, "etag": policy.etag });
    fields(policy).into_iter().for_each(|field| json[field.key] = field.json);
    json["webhook_topic"] = policy.webhook.as_ref().map(|it| it.topic.clone()).into();
    json["webhook_authorization_secret"] =
        policy.webhook.as_ref().map(|it| it.authorization_secret.clone()).into();
    json
}
