//! Tests group policies through the API and the CLI.

mod files;
mod quotas;
mod rules;

use std::process::Output;

use prost_types::FieldMask;
use rollcall_proto::api::{
    ApplyGroupPoliciesRequest, DenyRule, GroupPolicy, PolicyRule, SetGroupPolicyRequest, policy_rule::Kind,
    registry_service_client::RegistryServiceClient,
};
use tonic::{Code, Status, transport::Channel};

use super::{
    commands::{ask, code, err, out},
    support::node::TestNode,
};

/// Runs `groups policy apply` on a file that contains `text`.
async fn apply(node: &TestNode, text: &str, flags: &[&str]) -> Output {
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    std::fs::write(&file, text).expect("failed to write the policy file");
    ask(
        node,
        &[&["groups", "policy", "apply", file.path().to_str().expect("path should be UTF-8")], flags]
            .concat(),
    )
    .await
}

/// Asserts that the command succeeded and returns its stdout.
#[track_caller]
fn succeeded(output: &Output) -> String {
    assert_eq!(code(output), 0, "{}", err(output));
    out(output)
}

#[track_caller]
fn assert_refused(output: &Output, expected: &str) {
    assert!(code(output) != 0 && err(output).contains(expected), "{expected}: {output:?}");
}

fn policy(max_timeout_seconds: Option<i64>, rules: &[&str]) -> GroupPolicy {
    let deny = |name: &&str| PolicyRule {
        name: (*name).to_owned(),
        when: None,
        kind: Some(Kind::Deny(DenyRule::default())),
    };
    GroupPolicy {
        group: "sign".to_owned(),
        max_timeout: max_timeout_seconds.map(|seconds| prost_types::Duration { seconds, nanos: 0 }),
        rules: rules.iter().map(deny).collect(),
        ..GroupPolicy::default()
    }
}

fn mask(paths: &[&str]) -> Option<FieldMask> {
    let paths: Vec<String> = paths.iter().map(ToString::to_string).collect();
    (!paths.is_empty()).then_some(FieldMask { paths })
}

/// Sets `policy` with the update mask `paths`. Returns the stored policy's `max_timeout` in seconds
/// and its rule names.
async fn set(
    client: &RegistryServiceClient<Channel>,
    policy: GroupPolicy,
    paths: &[&str],
) -> Result<(Option<i64>, Vec<String>), Status> {
    let request = SetGroupPolicyRequest { policy: Some(policy), update_mask: mask(paths) };
    let stored = client.clone().set_group_policy(request).await?.into_inner().policy.unwrap_or_default();
    let rules: Vec<String> = stored.rules.into_iter().map(|rule| rule.name).collect();
    assert_eq!(stored.etag.is_empty(), stored.max_timeout.is_none() && rules.is_empty());
    Ok((stored.max_timeout.map(|timeout| timeout.seconds), rules))
}

#[tokio::test(flavor = "multi_thread")]
async fn update_preserves_rules_unless_sent_or_masked() {
    let node = TestNode::ready(&[]).await;
    let client = RegistryServiceClient::new(node.api().await);
    let closed = || vec!["closed".to_owned()];
    let stored = set(&client, policy(Some(5), &["closed"]), &[]).await;
    assert_eq!(stored.expect("SetGroupPolicy should succeed"), (Some(5), closed()));
    // Send requests as the oldest clients do: with only timeouts and no update mask.
    let stored = set(&client, policy(Some(60), &[]), &[]).await;
    assert_eq!(stored.expect("SetGroupPolicy should succeed"), (Some(60), closed()));
    let stored = set(&client, policy(None, &[]), &[]).await;
    assert_eq!(stored.expect("SetGroupPolicy should succeed"), (None, closed()));

    let stored = set(&client, policy(Some(9), &["other"]), &["max_timeout"]).await;
    assert_eq!(stored.expect("SetGroupPolicy should succeed"), (Some(9), closed()));
    let stored = set(&client, policy(None, &[]), &["rules"]).await;
    assert_eq!(stored.expect("SetGroupPolicy should succeed"), (Some(9), vec![]));
    let stored = set(&client, policy(None, &[]), &["*"]).await;
    assert_eq!(stored.expect("SetGroupPolicy should succeed"), (None, vec![]));
    let refused = set(&client, policy(None, &[]), &["rules", "colour"])
        .await
        .expect_err("unknown field in the update mask should be rejected");
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_clears_rules_only_if_in_update_mask() {
    let node = TestNode::ready(&[]).await;
    let client = RegistryServiceClient::new(node.api().await);
    set(&client, policy(Some(5), &["closed"]), &[]).await.expect("SetGroupPolicy should succeed");
    for (paths, changes) in
        [(&[][..], 0), (&["max_timeout", "rules"][..], 1), (&["max_timeout", "rules"][..], 0)]
    {
        let policies = vec![policy(Some(5), &[])];
        let request = ApplyGroupPoliciesRequest { policies, dry_run: false, update_mask: mask(paths) };
        let made = client
            .clone()
            .apply_group_policies(request)
            .await
            .expect("ApplyGroupPolicies should succeed")
            .into_inner();
        assert_eq!(made.changes.len(), changes, "{paths:?}: {made:?}");
    }
}
