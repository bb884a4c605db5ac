//! `bench commands --rollout N`: measures the time to deliver a rollout (one command for each
//! device of a group) to N connected devices, and the time to cancel a second rollout while the
//! devices are offline.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use rollcall_agent::{AgentState, Device, Site, SiteHandle, handlers::Echo};
use rollcall_cluster_tests::{Cluster, ClusterPlan, HEAL_TIMEOUT, command_to};
use rollcall_proto::api::{
    CancelCommandsRequest, CountCommandsRequest, SendCommandRequest,
    command_service_client::CommandServiceClient,
};
use tokio::time::{sleep, timeout};

use crate::{
    limits::{PAYLOAD_BYTES, SLOTS},
    report::{Figure, ReportOptions},
    router::unary::connect,
};

const STORED: &str = "a rollout is stored";
const DELIVERED: &str = "all its commands have succeeded";
const RATE: &str = "device commands delivered";
const CANCELLED: &str = "a rollout to absent devices is cancelled";
const GROUP: &str = "fleet";
/// Interval for polling progress: short enough to time a rollout of a few seconds without slowing
/// it.
const POLL: Duration = Duration::from_millis(250);

/// Measures one rollout to `devices` devices.
pub(crate) async fn run(report: &ReportOptions, devices: u64) -> anyhow::Result<ExitCode> {
    let figures = vec![
        Figure::new(STORED, "s"),
        Figure::new(DELIVERED, "s"),
        Figure::new(RATE, "commands/s"),
        Figure::new(CANCELLED, "s"),
    ];
    let mut report = report.begin("A rollout of device commands", figures)?;
    report.note(format!(
        "{devices} simulated devices in one group on 3 nodes; each node delivers at most 1,000 commands per second to a group"
    ));
    let cluster = ClusterPlan::of(3).beside_another().flag("connect-rate", "1000000").start().await?;
    let sites = attach(&cluster, devices).await?;
    let mut client = CommandServiceClient::new(connect(&cluster.nodes[0].api_url()).await?);
    let request = |key: &str| SendCommandRequest {
        key: key.to_owned(),
        payload: vec![b'x'; PAYLOAD_BYTES].into(),
        ..command_to("", GROUP, "echo")
    };

    let began = Instant::now();
    let sent = client.send_command(request("delivered")).await?.into_inner();
    ensure!(sent.commands == devices, "{sent:?}");
    report.add(STORED, began.elapsed().as_secs_f64());
    let mut progress = (0, Instant::now());
    while progress.0 < devices {
        sleep(POLL).await;
        let count = CountCommandsRequest { key: sent.key.clone(), ..CountCommandsRequest::default() };
        let counts = client.count_commands(count).await?.into_inner();
        if counts.succeeded > progress.0 {
            progress = (counts.succeeded, Instant::now());
        }
        ensure!(
            counts.failed == 0 && progress.1.elapsed() < HEAL_TIMEOUT,
            "the rollout failed or stalled: {counts:?}"
        );
    }
    report.add(DELIVERED, began.elapsed().as_secs_f64());
    report.add(RATE, devices as f64 / began.elapsed().as_secs_f64());

    for site in sites {
        site.shutdown().await;
    }
    let key = client.send_command(request("cancelled")).await?.into_inner().key;
    let began = Instant::now();
    let done =
        client.cancel_commands(CancelCommandsRequest { key, ..CancelCommandsRequest::default() }).await?;
    ensure!(done.get_ref().cancelled == devices, "{done:?}");
    report.add(CANCELLED, began.elapsed().as_secs_f64());

    let code = report.finish();
    cluster.finish().await?;
    Ok(code)
}

/// Attaches the devices, divided evenly among shared connections (`Site`s) that are spread evenly
/// over the nodes.
async fn attach(cluster: &Cluster, devices: u64) -> anyhow::Result<Vec<SiteHandle>> {
    let urls = cluster.device_urls();
    let count = devices.div_ceil(SLOTS.into()).next_multiple_of(urls.len() as u64).min(devices);
    let mut sites = Vec::new();
    for (first, url) in (0..count).zip(urls.iter().cycle()) {
        let ids: Vec<_> =
            (first..devices).step_by(count as usize).map(|number| format!("device-{number}")).collect();
        let members = ids.iter().map(|id| Device::new(id).group(GROUP).action("echo", Echo));
        let site = members.fold(Site::builder([url]), |site, device| site.device(device)).start();
        for id in &ids {
            let mut state = site.state("default", id).context("the device is missing from its site")?;
            timeout(HEAL_TIMEOUT, state.wait_for(AgentState::is_attached))
                .await
                .context("timed out waiting for a device to attach")??;
        }
        sites.push(site);
    }
    cluster.caught_up(HEAL_TIMEOUT).await?;
    Ok(sites)
}
