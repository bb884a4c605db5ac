//! Tests of device commands: a stored command is delivered once, despite device and node failures.

mod delivery;
mod identity;
mod limits;
mod long_handlers;
mod losses;
mod order;
mod rollouts;
mod rules;
mod shares;

use rollcall_cluster_tests::Node;
use rollcall_proto::api::{GroupPolicy, SetGroupPolicyRequest};

/// Replaces a group policy.
async fn set_policy(through: &Node, policy: GroupPolicy) -> anyhow::Result<()> {
    let request = SetGroupPolicyRequest { policy: Some(policy), update_mask: None };
    through.api()?.registry.set_group_policy(request).await?;
    Ok(())
}

fn millis(millis: u64) -> Option<prost_types::Duration> {
    std::time::Duration::from_millis(millis).try_into().ok()
}
