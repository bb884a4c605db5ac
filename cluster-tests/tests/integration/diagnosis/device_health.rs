//! Tests that every view of a device shows the same health, and the true end of its connections.

use std::fs;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    AgentProcess, Api, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Proxy, ProxyMode, SPREAD_TIMEOUT,
    Scratch, tokens::sha256, wait_until,
};
use rollcall_proto::api::{
    DeviceHealth, DeviceOrder, DisconnectReason, GetDeviceRequest, ListDevicesRequest,
};

use super::fleet::{Fleet, STATES, status_request, wait_for};

/// Lists devices two at a time.
async fn list(api: &Api, mut request: ListDevicesRequest) -> anyhow::Result<Vec<(String, DeviceHealth)>> {
    let mut devices = Vec::new();
    request.page_size = 2;
    loop {
        let page = api.registry.clone().list_devices(request.clone()).await?.into_inner();
        devices.extend(page.devices.iter().map(|device| (device.device_id.clone(), device.health())));
        if page.next_page_token.is_empty() {
            return Ok(devices);
        }
        request.page_token = page.next_page_token;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_and_method_reports_same_health() -> anyhow::Result<()> {
    let fleet = Fleet::start().await?;
    let expected: Vec<_> = STATES.iter().map(|(name, health)| ((*name).to_owned(), *health)).collect();
    for node in &fleet.cluster.nodes {
        let mut api = node.api()?;
        for (name, health) in STATES {
            let request =
                GetDeviceRequest { device_id: name.into(), with_health: true, ..Default::default() };
            let device = api.registry.get_device(request).await?.into_inner().device.context(name)?;
            ensure!(device.health() == health && device.last_seen_time.is_some(), "{device:?}");
            ensure!(device.remote_addr.is_empty() == device.session.is_none(), "{device:?}");
            let status = api.registry.get_device_status(status_request(name)).await?.into_inner();
            ensure!(status.device.is_some_and(|device| device.health() == health), "{name}");
        }
        let all = ListDevicesRequest { with_health: true, ..Default::default() };
        ensure!(list(&api, all.clone()).await? == expected);

        let mut by_health = expected.clone();
        by_health.sort_by_key(|(name, health)| (*health, name.clone()));
        by_health.reverse();
        let sorted =
            ListDevicesRequest { order: DeviceOrder::Health.into(), descending: true, ..all.clone() };
        let listed = list(&api, sorted).await?;
        ensure!(listed == by_health, "{listed:?}");

        let health = vec![DeviceHealth::Busy.into(), DeviceHealth::Offline.into()];
        let filtered = ListDevicesRequest { health, with_counts: true, ..all };
        let names: Vec<_> = list(&api, filtered.clone()).await?.into_iter().map(|(name, _)| name).collect();
        ensure!(names == ["busy", "full", "offline"], "{names:?}");
        let page =
            api.registry.list_devices(ListDevicesRequest { page_size: 1, ..filtered }).await?.into_inner();
        let counts: Vec<_> = page.health_counts.iter().map(|count| count.devices).collect();
        ensure!((page.total_size, &*counts) == (3, &[1, 2, 1, 1, 1, 1, 1][..]), "{page:?}");
    }

    let doctor = fleet.cluster.nodes[0].cli(&["doctor"]).await?;
    for finding in ["(ejected) is ejected", "(silent) is silent", "(detached) lost the connection"] {
        ensure!(doctor.stdout.contains(finding), "{finding:?} is missing: {doctor:?}");
    }
    for deliberate in ["(offline)", "(disabled)", "(busy)"] {
        ensure!(!doctor.stdout.contains(deliberate), "{doctor:?}");
    }
    fleet.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_of_unresponsive_holder_are_listed_without_health() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, holder, _) = cluster.leader_and_two_others().await?;
    let _device = DeviceBuilder::new("door-1", "doors").attach(&[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    holder.pause()?;
    let request = ListDevicesRequest { with_counts: true, ..Default::default() };
    let page = leader.api()?.registry.list_devices(request).await?.into_inner();
    holder.resume()?;
    let device = page.devices.first().context("the device should be listed")?;
    // On a slow machine, the holder's lease can end first, and the device is then offline.
    let is_unknown = device.health() == DeviceHealth::Unspecified && page.unanswered.len() == 1;
    ensure!(page.total_size == 1 && (is_unknown || device.health() == DeviceHealth::Offline), "{page:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_has_lost_connection_and_revoked_token() -> anyhow::Result<()> {
    let scratch = Scratch::new("revoked")?;
    let [access, token] = ["access.toml", "door.token"].map(|name| scratch.path().join(name));
    let rules = format!(
        r#"
        tokens = [{{ name = "door-1", sha256 = "{}" }}]
        roles = [
            {{ name = "readers", members = ["anyone"], allow = [{{ may = ["read", "administer"], namespaces = ["*"], groups = ["*"] }}] }},
            {{ name = "doors", members = ["token:door-1"], allow = [{{ may = ["attach"], groups = ["*"], devices = ["*"] }}] }},
        ]
        "#,
        sha256("the-token-of-the-door")
    );
    fs::write(&access, &rules)?;
    fs::write(&token, "the-token-of-the-door")?;
    let cluster = ClusterPlan::of(1).flag("access", &access.display().to_string()).start().await?;
    let node = &cluster.nodes[0];
    let api = node.api()?;
    let proxy = Proxy::to(node.device_socket())?;
    let flags = ["--token-file", &token.display().to_string()];
    let _agent =
        AgentProcess::start_with(&scratch, &[proxy.url()], "door-1", "doors", &["echo=echo"], &flags).await?;
    wait_for(&api, "door-1", DeviceHealth::Ready).await?;
    proxy.set(ProxyMode::Reset);
    let ends = async |expected: &[DisconnectReason]| {
        let status = api.registry.clone().get_device_status(status_request("door-1")).await?.into_inner();
        let ends: Vec<_> =
            status.connections.iter().filter_map(|it| Some(it.end.as_ref()?.reason())).collect();
        ensure!(ends == expected, "{status:?}");
        Ok(())
    };
    wait_until("the loss is recorded", HEAL_TIMEOUT, async || {
        ends(&[DisconnectReason::ConnectionLost]).await
    })
    .await?;
    proxy.set(ProxyMode::Forward);
    wait_for(&api, "door-1", DeviceHealth::Ready).await?;

    fs::write(&access, format!("revoked = [\"token:door-1\"]\n{rules}"))?;
    node.hang_up()?;
    let both = [DisconnectReason::Forbidden, DisconnectReason::ConnectionLost];
    wait_until("the revocation is recorded", 2 * HEAL_TIMEOUT, async || ends(&both).await).await?;
    let doctor = node.cli(&["doctor"]).await?;
    for finding in ["(door-1) is locked out", "(revoked), from token:door-1"] {
        ensure!(doctor.stdout.contains(finding), "{finding:?} is missing: {doctor:?}");
    }
    let status = node.cli(&["devices", "status", "door-1"]).await?;
    ensure!(status.stdout.contains("credentials were revoked"), "{status:?}");
    let log = node.output()?;
    let is_named = |line: &str| ["Attach", "revoked", "token:door-1"].iter().all(|part| line.contains(part));
    ensure!(log.lines().any(is_named), "the audit log does not name the refused device: {log}");
    cluster.finish().await
}
