//! `bench commands --rollout N`: measures the time to deliver a command to N connected devices, as a
//! rollout in waves and as a plain group send. It then measures the time to cancel each of the two
//! while the devices are offline.

use std::{
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use rollcall_agent::{AgentState, Call, Device, HandlerError, Reply, Site, SiteHandle};
use rollcall_cluster_tests::{Cluster, ClusterPlan, HEAL_TIMEOUT, command_to};
use rollcall_proto::api::{
    CancelCommandsRequest, CancelRolloutRequest, CountCommandsRequest, GetRolloutRequest, Rollout,
    RolloutState, SendCommandRequest, StartRolloutRequest, command_service_client::CommandServiceClient,
};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::{
    limits::{PAYLOAD_BYTES, SLOTS},
    report::{Figure, Report, ReportOptions},
    router::unary::connect,
};

const ROLLOUT_STORED: &str = "rollout: stored";
const ROLLOUT_COMPLETED: &str = "rollout: completed";
const ROLLOUT_RATE: &str = "rollout: delivery rate";
const ROLLOUT_CANCELLED: &str = "rollout to offline devices: cancelled";
const SEND_STORED: &str = "group send: stored";
const SEND_COMPLETED: &str = "group send: completed";
const SEND_RATE: &str = "group send: delivery rate";
const SEND_CANCELLED: &str = "group send to offline devices: cancelled";
const GROUP: &str = "fleet";
const WAVES: [f64; 3] = [1.0, 10.0, 100.0];
/// Interval for polling progress: short enough to time a rollout of a few seconds without slowing
/// it.
const POLL: Duration = Duration::from_millis(250);

/// A way to send a command to a whole group.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Method {
    /// `StartRollout`, with `WAVES` and no waiting time.
    Rollout,
    /// `SendCommand`, which version 0.3.0 supports too.
    GroupSend,
}

impl Method {
    fn figures(self) -> [Figure; 4] {
        let names = match self {
            Self::Rollout => [ROLLOUT_STORED, ROLLOUT_COMPLETED, ROLLOUT_RATE, ROLLOUT_CANCELLED],
            Self::GroupSend => [SEND_STORED, SEND_COMPLETED, SEND_RATE, SEND_CANCELLED],
        };
        let [stored, completed, rate, cancelled] = names;
        [(stored, "s"), (completed, "s"), (rate, "commands/s"), (cancelled, "s")]
            .map(|(name, unit)| Figure::new(name, unit))
    }
}

/// Measures each of `methods` once, on the same cluster of `devices` devices.
pub(crate) async fn run(
    report: &ReportOptions,
    devices: u64,
    methods: &[Method],
) -> anyhow::Result<ExitCode> {
    let figures = methods.iter().flat_map(|method| method.figures()).collect();
    let mut report = report.begin("A device command for a whole group", figures)?;
    report.note(format!(
        "{devices} simulated devices in one group on 3 nodes; each node delivers at most 1,000 commands per second to a group"
    ));
    let cluster = ClusterPlan::of(3).beside_another().flag("connect-rate", "1000000").start().await?;
    let starts: Arc<[AtomicUsize]> = (0..devices).map(|_| AtomicUsize::new(0)).collect();
    let sites = attach(&cluster, &starts).await?;
    let client = CommandServiceClient::new(connect(&cluster.nodes[0].api_url()).await?);
    let mut operator = Operator { client, devices };

    for (earlier, method) in methods.iter().enumerate() {
        match method {
            Method::Rollout => operator.complete_rollout(&mut report).await?,
            Method::GroupSend => operator.complete_group_send(&mut report).await?,
        }
        ensure_starts(&starts, earlier + 1)?;
    }
    for site in sites {
        site.shutdown().await;
    }
    ensure_starts(&starts, methods.len())?;
    for method in methods {
        match method {
            Method::Rollout => operator.cancel_rollout(&mut report).await?,
            Method::GroupSend => operator.cancel_group_send(&mut report).await?,
        }
    }

    let code = report.finish();
    cluster.finish().await?;
    Ok(code)
}

/// Sends commands to the whole group and times them.
struct Operator {
    client: CommandServiceClient<Channel>,
    devices: u64,
}

impl Operator {
    async fn complete_rollout(&mut self, report: &mut Report) -> anyhow::Result<()> {
        report.note(format!("the rollout has the waves {WAVES:?} and no waiting time"));
        let began = Instant::now();
        let mut rollout = self.start_rollout("rollout").await?;
        report.add(ROLLOUT_STORED, began.elapsed().as_secs_f64());
        let mut progress = Progress::new();
        while rollout.state() != RolloutState::Completed {
            sleep(POLL).await;
            let request = GetRolloutRequest {
                rollout_id: rollout.rollout_id,
                min_index: rollout.revision,
                wait: false,
            };
            let response = self.client.get_rollout(request).await?.into_inner();
            rollout = response.rollout.context("the response has no rollout")?;
            ensure!(
                rollout.failed == 0 && progress.continues(rollout.succeeded),
                "the rollout failed or stalled: {rollout:?}"
            );
        }
        let seconds = began.elapsed().as_secs_f64();
        ensure!(rollout.succeeded == self.devices, "{rollout:?}");
        report.add(ROLLOUT_COMPLETED, seconds);
        report.add(ROLLOUT_RATE, self.devices as f64 / seconds);
        Ok(())
    }

    async fn complete_group_send(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let key = "send";
        let began = Instant::now();
        self.send(key).await?;
        report.add(SEND_STORED, began.elapsed().as_secs_f64());
        let mut progress = Progress::new();
        while progress.succeeded < self.devices {
            sleep(POLL).await;
            let request = CountCommandsRequest { key: key.to_owned(), ..CountCommandsRequest::default() };
            let counts = self.client.count_commands(request).await?.into_inner();
            ensure!(
                counts.failed == 0 && progress.continues(counts.succeeded),
                "the group send failed or stalled: {counts:?}"
            );
        }
        let seconds = began.elapsed().as_secs_f64();
        report.add(SEND_COMPLETED, seconds);
        report.add(SEND_RATE, self.devices as f64 / seconds);
        Ok(())
    }

    async fn cancel_rollout(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let rollout_id = self.start_rollout("cancelled-rollout").await?.rollout_id;
        let began = Instant::now();
        let response = self.client.cancel_rollout(CancelRolloutRequest { rollout_id, force: false }).await?;
        let rollout = response.into_inner().rollout.context("the response has no rollout")?;
        ensure!(rollout.cancelled == self.devices, "{rollout:?}");
        report.add(ROLLOUT_CANCELLED, began.elapsed().as_secs_f64());
        Ok(())
    }

    async fn cancel_group_send(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let key = "cancelled-send";
        self.send(key).await?;
        let began = Instant::now();
        let request = CancelCommandsRequest { key: key.to_owned(), ..CancelCommandsRequest::default() };
        let response = self.client.cancel_commands(request).await?.into_inner();
        ensure!(response.cancelled == self.devices, "{response:?}");
        report.add(SEND_CANCELLED, began.elapsed().as_secs_f64());
        Ok(())
    }

    async fn start_rollout(&mut self, key: &str) -> anyhow::Result<Rollout> {
        let request = StartRolloutRequest {
            command: Some(command(key)),
            waves: WAVES.to_vec(),
            wave_wait: Some(prost_types::Duration::default()),
            ..StartRolloutRequest::default()
        };
        let response = self.client.start_rollout(request).await;
        let response = response.context("StartRollout failed; for nodes of 0.3.0, pass --group-send-only")?;
        let rollout = response.into_inner().rollout.context("the response has no rollout")?;
        ensure!(rollout.devices == self.devices, "{rollout:?}");
        Ok(rollout)
    }

    async fn send(&mut self, key: &str) -> anyhow::Result<()> {
        let response = self.client.send_command(command(key)).await?.into_inner();
        ensure!(response.commands == self.devices, "{response:?}");
        Ok(())
    }
}

fn command(key: &str) -> SendCommandRequest {
    SendCommandRequest {
        key: key.to_owned(),
        payload: vec![b'x'; PAYLOAD_BYTES].into(),
        ..command_to("", GROUP, "echo")
    }
}

/// Detects a delivery that has stalled.
struct Progress {
    succeeded: u64,
    changed_at: Instant,
}

impl Progress {
    fn new() -> Self {
        Self { succeeded: 0, changed_at: Instant::now() }
    }

    /// Records the number of succeeded commands, and returns whether it has risen recently.
    fn continues(&mut self, succeeded: u64) -> bool {
        if succeeded > self.succeeded {
            *self = Self { succeeded, changed_at: Instant::now() };
        }
        self.changed_at.elapsed() < HEAL_TIMEOUT
    }
}

/// Fails unless every device has started its handler once for each of its `commands` commands.
fn ensure_starts(starts: &[AtomicUsize], commands: usize) -> anyhow::Result<()> {
    for (number, starts) in starts.iter().enumerate() {
        let starts = starts.load(Relaxed);
        ensure!(
            starts == commands,
            "{} started {starts} handlers for {commands} commands",
            device_id(number)
        );
    }
    Ok(())
}

fn device_id(number: usize) -> String {
    format!("device-{number}")
}

/// Builds a device that echoes its commands and counts them in `starts[number]`.
fn device(number: usize, starts: Arc<[AtomicUsize]>) -> Device {
    Device::new(device_id(number)).group(GROUP).action("echo", move |call: Call| {
        starts[number].fetch_add(1, Relaxed);
        async move { Ok::<_, HandlerError>(Reply::from(call.payload)) }
    })
}

/// Attaches one device per element of `starts`, divided evenly among shared connections (`Site`s)
/// that are spread evenly over the nodes.
async fn attach(cluster: &Cluster, starts: &Arc<[AtomicUsize]>) -> anyhow::Result<Vec<SiteHandle>> {
    let urls = cluster.device_urls();
    let devices = starts.len();
    let count = devices.div_ceil(SLOTS as usize).next_multiple_of(urls.len()).min(devices);
    let mut sites = Vec::new();
    for (first, url) in (0..count).zip(urls.iter().cycle()) {
        let numbers = (first..devices).step_by(count);
        let members = numbers.clone().map(|number| device(number, Arc::clone(starts)));
        let site = members.fold(Site::builder([url]), |site, device| site.device(device)).start();
        for id in numbers.map(device_id) {
            let mut state = site.state("default", &id).context("the device is missing from its site")?;
            timeout(HEAL_TIMEOUT, state.wait_for(AgentState::is_attached))
                .await
                .context("timed out waiting for a device to attach")??;
        }
        sites.push(site);
    }
    cluster.caught_up(HEAL_TIMEOUT).await?;
    Ok(sites)
}
