//! Tests that a write through a lagging follower takes into account the writes that another node
//! has just acknowledged.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, CommandClient, DeviceBuilder, ForgedCertificate, Node,
    cluster::secured_cluster::rules_with_warden, command_to, retry_if_stalled,
};
use rollcall_proto::api::{
    CommandState, CreateDeviceRequest, DeleteDeviceRequest, DisconnectDeviceRequest, GroupPolicy,
    InviteDeviceRequest, RevokeEnrolmentRequest, SetAccessRulesRequest, SetGroupPolicyRequest,
    UpdateDeviceRequest,
};
use rollcall_registry::faults::Failpoint;
use tonic::Code;

/// Starts a cluster, and returns it with its leader and a follower that applies entries late.
async fn start(plan: ClusterPlan) -> anyhow::Result<(Cluster, Arc<Node>, Arc<Node>)> {
    let cluster = plan.with_faults().start().await?;
    let (leader, late, _) = cluster.leader_and_two_others().await?;
    late.switch(&[Failpoint::AppliesSlow]).await?;
    Ok((cluster, leader, late))
}

async fn create(node: &Node, device_id: &str, group: &str) -> anyhow::Result<()> {
    let request =
        CreateDeviceRequest { device_id: device_id.into(), groups: vec![group.into()], ..Default::default() };
    node.api()?.registry.create_device(request).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_acts_on_new_sessions_devices_and_commands() -> anyhow::Result<()> {
    let (cluster, leader, late) = start(ClusterPlan::of(3)).await?;
    let (mut registry, commands) = (late.api()?.registry, CommandClient::of(&late)?);

    let device = DeviceBuilder::new("phone", "phones").attach(&[leader.device_url()]).await?;
    let request = DisconnectDeviceRequest { device_id: "phone".into(), ..Default::default() };
    registry.disconnect_device(request).await.context("failed to disconnect a new session")?;
    device.shutdown().await;

    create(&leader, "pad-1", "pads").await?;
    commands
        .store(command_to("pad-1", "pads", "echo"))
        .await
        .context("failed to send a command to a new device")?;
    create(&leader, "pad-2", "pads").await?;
    let sent = commands.send(command_to("", "pads", "echo")).await?;
    ensure!(sent.commands == 2, "group command should include the new device: {sent:?}");

    let command = CommandClient::of(&leader)?.store(command_to("pad-1", "pads", "echo")).await?;
    let cancelled = commands
        .cancel(&command)
        .await
        .context("failed to cancel a new command")?
        .context("response should contain the command")?;
    ensure!(cancelled.state() == CommandState::Cancelled, "{cancelled:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_acts_on_new_tokens_groups_and_rules() -> anyhow::Result<()> {
    let (cluster, leader, late) =
        start(ClusterPlan::of(3).secured().access(&rules_with_warden(), &[])).await?;
    let (mut first, mut second) = (leader.api()?, late.api()?);

    let invite =
        InviteDeviceRequest { device_id: "phone".into(), groups: vec!["bank".into()], ..Default::default() };
    let invited = first.registry.invite_device(invite).await?.into_inner();
    let token_id = invited.enrolment.context("response should contain the enrolment")?.token_id;
    let revoke = RevokeEnrolmentRequest { token_id, ..Default::default() };
    second.registry.revoke_enrolment(revoke).await.context("failed to revoke a new token")?;

    let certificates = cluster.certificates()?;
    certificates.forge("warden", &ForgedCertificate::client("warden"))?;
    let warden = Api::at(&late.name, &late.api_url(), &certificates.access(Some("warden"))?)?.registry;
    let delete = async |device_id: &str| {
        let request = DeleteDeviceRequest { device_id: device_id.into(), ..Default::default() };
        warden.clone().delete_device(request).await.map(drop)
    };
    create(&leader, "moves", "bank").await?;
    create(&leader, "stays", "bank").await?;
    delete("stays")
        .await
        .context("group administrator should be able to delete a new device in the group")?;
    let update = UpdateDeviceRequest {
        device_id: "moves".into(),
        groups: vec!["shop".into()],
        update_mask: Some(prost_types::FieldMask { paths: vec!["groups".into()] }),
        ..Default::default()
    };
    first.registry.update_device(update).await?;
    let deleted = delete("moves").await;
    let is_denied = deleted.as_ref().is_err_and(|status| status.code() == Code::PermissionDenied);
    ensure!(
        is_denied,
        "deleting a device that just left the administrator's group should be denied: {deleted:?}"
    );

    let rules = || SetAccessRulesRequest { text: rules_with_warden(), ..Default::default() };
    first.cluster.set_access_rules(rules()).await?;
    second.cluster.set_access_rules(rules()).await.context("failed to replace newly stored rules")?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_validates_update_against_latest_policy() -> anyhow::Result<()> {
    let (cluster, leader, late) = start(ClusterPlan::of(3)).await?;
    let seconds = |seconds| Duration::from_secs(seconds).try_into().ok();
    let set = async |node: &Node, field: &str, policy: GroupPolicy| {
        let request = SetGroupPolicyRequest {
            policy: Some(GroupPolicy { group: "pads".into(), ..policy }),
            update_mask: Some(prost_types::FieldMask { paths: vec![field.into()] }),
        };
        anyhow::Ok(node.api()?.registry.set_group_policy(request).await?.into_inner().policy)
    };
    set(&late, "max_timeout", GroupPolicy { max_timeout: seconds(5), ..Default::default() }).await?;
    set(&leader, "max_timeout", GroupPolicy { max_timeout: seconds(20), ..Default::default() }).await?;
    let longer = GroupPolicy { default_timeout: seconds(10), ..Default::default() };
    let stored =
        set(&late, "default_timeout", longer).await?.context("response should contain the policy")?;
    ensure!((stored.default_timeout, stored.max_timeout) == (seconds(10), seconds(20)), "{stored:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn write_through_lagging_follower_waits_for_election() -> anyhow::Result<()> {
    retry_if_stalled(async || {
        let (cluster, leader, late) = start(ClusterPlan::of(3)).await?;
        create(&leader, "pad", "pads").await?;
        leader.kill9()?;
        let sent = CommandClient::of(&late)?.send(command_to("", "pads", "echo")).await?;
        ensure!(sent.commands == 1, "{sent:?}");
        cluster.finish().await
    })
    .await
}
