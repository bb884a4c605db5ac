//! `rollcall groups policy apply`: uploads the policies in a file and reports the changes.

use std::{collections::HashSet, ops::Range, path::PathBuf};

use clap::Args;
use prost_types::FieldMask;
use rollcall_proto::api::{
    ApplyGroupPoliciesRequest, GroupPolicy, GroupPolicyChange, registry_service_client::RegistryServiceClient,
};
use rollcall_server::policy_file;
use rollcall_transport::AuthorizedChannel;
use serde_json::{Value, json};
use tonic::Status;

use super::{as_json, changes};
use crate::cli::{
    CliError, Exit,
    devices::Common,
    output::{self, Format},
    policy_check,
};

/// The maximum encoded size of the policies in one request. Nodes accept messages of up to 4 MiB.
const BATCH_BYTES: usize = 4 * 1024 * 1024 - 64 * 1024;

/// Arguments of `rollcall groups policy apply`.
#[derive(Debug, Args)]
pub(in crate::cli) struct Apply {
    /// TOML or JSON file with a `policies` list
    file: PathBuf,
    /// Validate the file and show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

impl Apply {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let (policies, Self { dry_run, common, .. }) = (self.read_policies()?, self);
        // The response holds each policy before and after the change, so it can be much larger than
        // the request.
        let client = common.client().await?.max_decoding_message_size(usize::MAX);
        let mask = policy_file::fields().map_err(CliError::Usage)?;
        let mut upload = Upload { client, mask, policies: &policies };
        if !dry_run && batches(&policies).len() > 1 {
            // A node validates one request at a time. Dry-run all batches first, so that an error
            // in a later batch does not leave the file partly applied.
            upload.send_all(true).await?;
        }
        let changes = upload.send_all(dry_run).await?;
        match common.form() {
            Format::Json => {
                let change = |change: &GroupPolicyChange| {
                    let policy = |policy: &Option<GroupPolicy>| policy.as_ref().map(as_json);
                    json!({ "before": policy(&change.before), "after": policy(&change.after) })
                };
                let changes: Vec<Value> = changes.iter().map(change).collect();
                output::print_json(&json!({ "changes": changes, "dry_run": dry_run }))?;
            }
            Format::Text if changes.is_empty() => output::print("no changes: all policies match the file")?,
            Format::Text => {
                output::print(&changes::describe(changes, &common.namespace).map_err(CliError::Usage)?)?;
                if dry_run {
                    output::print("dry run: nothing was changed")?;
                }
            }
        }
        Ok(())
    }

    fn read_policies(&self) -> Result<Vec<GroupPolicy>, CliError> {
        let mut policies = policy_check::read_file(&self.file).map_err(CliError::Usage)?;
        for policy in policies.iter_mut().filter(|policy| policy.namespace.is_empty()) {
            policy.namespace.clone_from(&self.common.namespace);
        }
        Ok(policies)
    }
}

/// Sends the policies of a file in as few requests as possible.
struct Upload<'a> {
    client: RegistryServiceClient<AuthorizedChannel>,
    mask: FieldMask,
    policies: &'a [GroupPolicy],
}

impl Upload<'_> {
    async fn send_all(&mut self, dry_run: bool) -> Result<Vec<GroupPolicyChange>, CliError> {
        let (batches, mut changes) = (batches(self.policies), Vec::new());
        if batches.len() > 1 {
            check_unique(self.policies)?;
        }
        for batch in batches {
            let sent = self.send(batch.clone(), dry_run).await;
            if sent.is_err() && !dry_run && batch.start > 0 {
                output::print_stderr(&format!(
                    "rollcall: the first {} policies in the file were applied",
                    batch.start
                ));
            }
            changes.extend(sent?);
        }
        Ok(changes)
    }

    async fn send(&mut self, batch: Range<usize>, dry_run: bool) -> Result<Vec<GroupPolicyChange>, CliError> {
        let (policies, update_mask) = (self.policies[batch.clone()].to_vec(), Some(self.mask.clone()));
        let request = ApplyGroupPoliciesRequest { policies, dry_run, update_mask };
        let response = self.client.apply_group_policies(request).await;
        Ok(response.map_err(|status| with_index_in_file(status, batch.start))?.into_inner().changes)
    }
}

/// Rejects a group that appears twice. A node detects duplicates only within one request.
fn check_unique(policies: &[GroupPolicy]) -> Result<(), CliError> {
    let mut groups = HashSet::new();
    let Some(at) = policies.iter().position(|it| !groups.insert((&it.namespace, &it.group))) else {
        return Ok(());
    };
    let group = policy_file::write_group(&policies[at].group);
    Err(CliError::Local(Exit::Refused, format!("policies[{at}].group: `{group}` appears more than once")))
}

/// Splits policies into ranges of up to [`BATCH_BYTES`]. There is always at least one range.
fn batches(policies: &[GroupPolicy]) -> Vec<Range<usize>> {
    let (mut batches, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, policy) in policies.iter().enumerate() {
        let size = prost::encoding::message::encoded_len(1, policy);
        if bytes + size > BATCH_BYTES && at > start {
            batches.push(start..at);
            (start, bytes) = (at, 0);
        }
        bytes += size;
    }
    batches.push(start..policies.len());
    batches
}

/// Rewrites a leading `policies[N]` in an error so that `N` is the index in the file rather than in
/// the request.
fn with_index_in_file(status: Status, first: usize) -> Status {
    let place = status.message().strip_prefix("policies[").and_then(|rest| rest.split_once(']'));
    let Some((Ok(at), rest)) = place.map(|(at, rest)| (at.parse::<usize>(), rest)) else { return status };
    let message = format!("policies[{}]{rest}", first + at);
    Status::with_details(status.code(), message, status.details().to_vec().into())
}
