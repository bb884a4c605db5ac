//! The link matrix: every kind of device, on three networks, through five changes. Small calls, large
//! replies and streams are in flight throughout, and none of them may fail.
//!
//! The caller uses the first of three nodes and does not retry. The device reaches the other two through
//! an emulated [`Link`]. A sample runs by default, and `--ignored` runs the whole matrix.

mod devices;
mod workload;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, HEAL_TIMEOUT, Node, RawDevice, RawProfile, SPREAD_TIMEOUT, wait_until,
};
use rollcall_proto::{
    api::{InvokeRequest, RebalanceNodeRequest},
    client::Client,
};
use rollcall_testkit::link::{Link, LinkProfile};
use tokio::{sync::watch, time::sleep};

use self::{
    devices::{Device, Library},
    workload::{Job, Workload, request},
};

const DEVICE: &str = "far-1";
const GROUP: &str = "far";
/// The grace period of the nodes and the device. It covers all replies in flight on the poorest link.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    RollingRestart,
    Rebalance,
    DeviceRestart,
    NewAddress,
    NewAddressDuringRestart,
}

struct Testbed {
    cluster: Cluster,
    client: Client,
    library: Library,
    profile: LinkProfile,
    link: Link,
    routes: watch::Sender<Vec<SocketAddr>>,
}

impl Testbed {
    async fn start(library: Library, profile: LinkProfile) -> anyhow::Result<Self> {
        let plan = ClusterPlan::of(3).flag("drain-grace", &format!("{}s", PATIENCE.as_secs()));
        Self::with(plan, library, profile).await
    }

    async fn with(plan: ClusterPlan, library: Library, profile: LinkProfile) -> anyhow::Result<Self> {
        let cluster = plan.flag("mqtt-addr", "127.0.0.1:0").start().await?;
        let client = Client::builder([cluster.nodes[0].api_url()]).attempts(1).build()?;
        let routes = watch::Sender::new(Vec::new());
        let testbed = Self { cluster, client, library, profile, link: Link::new(profile), routes };
        testbed.update_routes().await?;
        Ok(testbed)
    }

    /// Tells an MQTT device the nodes' ports, which change with each restart.
    async fn update_routes(&self) -> anyhow::Result<()> {
        let mut routes = Vec::new();
        for node in &self.cluster.nodes[1..] {
            let is_mqtt = self.library == Library::Mqtt;
            routes.push(self.link.route(if is_mqtt {
                node.mqtt_socket().await?
            } else {
                node.device_socket()
            })?);
        }
        self.routes.send_replace(routes);
        Ok(())
    }

    /// The size of large replies and streams: more than one chunk, and on a mobile link several seconds.
    fn large_bytes(&self) -> usize {
        (self.profile.bits_per_second as usize / 8 * 4).clamp(70_000, 1_000_000)
    }

    async fn spawn_device(&self) -> anyhow::Result<Option<Device>> {
        Device::start(self.library, &self.cluster, self.routes.subscribe(), self.large_bytes()).await
    }

    /// Starts the device, and waits until it replies.
    async fn start_device(&self) -> anyhow::Result<Option<Device>> {
        let device = self.spawn_device().await?;
        if device.is_some() {
            self.client
                .invoke(request("echo", "", Some(PATIENCE)))
                .await
                .context("the device did not attach")?;
        }
        Ok(device)
    }

    async fn holder(&self) -> anyhow::Result<Arc<Node>> {
        let device = self.cluster.nodes[0].api()?.device(DEVICE).await?;
        self.cluster.node(&device.session.context("the device has no session")?.node)
    }

    async fn run(&self, change: Change, device: &mut Device) -> anyhow::Result<()> {
        let mut jobs = vec![Job::NamedCall, Job::GroupCall, Job::LargeReply(self.large_bytes())];
        if self.library != Library::Mqtt {
            jobs.push(Job::Stream(self.large_bytes()));
        } else if change == Change::NewAddressDuringRestart {
            return Ok(());
        } else if change == Change::NewAddress {
            // MQTT cannot resume a session, so only calls that begin after the change can succeed.
            self.link.change_address();
            let before = self.holder().await?;
            self.has_left(&before).await?;
            return Workload::start(&self.client, &jobs, None).progresses().await;
        }
        // Calls have to wait while the device is stopped or has no network.
        let connect_wait =
            matches!(change, Change::DeviceRestart | Change::NewAddress | Change::NewAddressDuringRestart)
                .then_some(2 * PATIENCE);
        let mut workload = Workload::start(&self.client, &jobs, connect_wait);
        // By then, the large replies have begun.
        sleep(2 * self.profile.round_trip + Duration::from_millis(500)).await;
        match change {
            Change::RollingRestart => {
                for _ in &self.cluster.nodes[1..] {
                    let holder = self.holder().await?;
                    ensure!(
                        holder.stop_within(2 * PATIENCE).await?.success(),
                        "{} failed to stop",
                        holder.name
                    );
                    holder.start()?;
                    self.cluster.settled(HEAL_TIMEOUT).await?;
                    self.update_routes().await?;
                    workload.progresses().await?;
                }
            }
            Change::Rebalance => self.rebalance().await?,
            Change::DeviceRestart | Change::NewAddressDuringRestart => {
                let interrupt = async {
                    if change == Change::NewAddressDuringRestart {
                        sleep(self.profile.round_trip / 2).await;
                        self.link.change_address();
                    }
                };
                tokio::join!(device.stop(), interrupt).0?;
                // During its slow start, the device accepts no call beyond the workload's four.
                *device = self.spawn_device().await?.context("the device's runtime has vanished")?;
            }
            Change::NewAddress => self.link.change_address(),
        }
        workload.progresses().await?;
        workload.finish().await
    }

    /// Overloads the device's node with devices that never move, and rebalances until it has moved.
    async fn rebalance(&self) -> anyhow::Result<()> {
        let holder = self.holder().await?;
        let mut ballast = Vec::new();
        for id in ["ballast-1", "ballast-2"] {
            ballast.push(RawDevice::attached(&holder.device_url(), &RawProfile::new(id, "ballast")).await?);
        }
        self.cluster.caught_up(SPREAD_TIMEOUT).await?;
        // Each request asks two of the three devices, and none twice.
        for _ in 0..2 {
            holder.api()?.cluster.rebalance_node(RebalanceNodeRequest::default()).await?;
        }
        self.has_left(&holder).await
    }

    async fn has_left(&self, node: &Node) -> anyhow::Result<()> {
        wait_until("the device has moved", PATIENCE, async || {
            ensure!(self.holder().await?.name != node.name, "the device is still on {}", node.name);
            Ok(())
        })
        .await
    }
}

async fn check(library: Library, profile: LinkProfile, changes: &[Change]) -> anyhow::Result<()> {
    let testbed = Testbed::start(library, profile).await?;
    if let Some(mut device) = testbed.start_device().await? {
        for &change in changes {
            testbed.run(change, &mut device).await.with_context(|| format!("during {change:?}"))?;
        }
    }
    testbed.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_agent_survives_a_rolling_restart_on_a_mobile_link() -> anyhow::Result<()> {
    check(Library::Rust, LinkProfile::MOBILE, &[Change::RollingRestart]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn python_device_restarts_on_a_mobile_link() -> anyhow::Result<()> {
    check(Library::Python, LinkProfile::MOBILE, &[Change::DeviceRestart]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_device_is_rebalanced_on_a_mobile_link() -> anyhow::Result<()> {
    check(Library::Mqtt, LinkProfile::MOBILE, &[Change::Rebalance]).await
}

/// A chunk of the call takes longer than the heartbeat timeout, and small calls follow it.
async fn check_large_call(library: Library) -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3);
    let testbed = Testbed::with(plan, library, LinkProfile::POOR).await?;
    if let Some(_device) = testbed.start_device().await? {
        let payload = vec![7; 140_000];
        let large =
            async { anyhow::Ok(testbed.client.invoke(request("echo", payload.clone(), None)).await?) };
        let small = async {
            sleep(Duration::from_secs(14)).await;
            anyhow::Ok(testbed.client.invoke(request("echo", "", None)).await?)
        };
        ensure!(tokio::try_join!(large, small)?.0.payload == payload, "the reply differs from the call");
    }
    testbed.cluster.finish().await
}

/// Builds a call for a reply of `bytes`. The JavaScript device reads the number only from JSON.
fn zeros(bytes: usize) -> InvokeRequest {
    InvokeRequest { content_type: "application/json".into(), ..request("zeros", bytes.to_string(), None) }
}

/// A device that hands the whole reply to its socket answers no other call until the reply has arrived.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes more than two minutes"]
async fn small_calls_overtake_a_large_reply() -> anyhow::Result<()> {
    for library in [Library::JavaScript, Library::Java, Library::Rust, Library::Python] {
        let testbed = Testbed::start(library, LinkProfile::MOBILE).await?;
        if let Some(_device) = testbed.start_device().await? {
            let small_calls = async {
                sleep(Duration::from_secs(2)).await;
                for _ in 0..4 {
                    testbed.client.invoke(request("echo", "", None)).await?;
                }
                anyhow::Ok(())
            };
            let mut large = std::pin::pin!(testbed.client.invoke(zeros(1_000_000)));
            tokio::select! {
                result = small_calls => result?,
                result = &mut large => anyhow::bail!("{library:?}: the large call ended first: {:?}", result.err()),
            }
            ensure!(large.await?.payload.len() == 1_000_000, "the reply is incomplete");
        }
        testbed.cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes more than a minute"]
async fn abandoned_replies_free_the_link() -> anyhow::Result<()> {
    for library in [Library::JavaScript, Library::Java, Library::Rust, Library::Python] {
        let testbed = Testbed::start(library, LinkProfile::MOBILE).await?;
        if let Some(mut device) = testbed.start_device().await? {
            let timeout = Duration::from_secs(3).try_into().ok();
            let abandoned = testbed.client.invoke(InvokeRequest { timeout, ..zeros(15_000_000) }).await;
            ensure!(abandoned.is_err(), "the reply should take longer than its timeout");
            testbed.client.invoke(zeros(70_000)).await?;
            // A stopping device waits for its replies, and this one would take eight minutes.
            tokio::time::timeout(PATIENCE / 2, device.stop())
                .await
                .with_context(|| format!("{library:?} is still sending"))??;
        }
        testbed.cluster.finish().await?;
    }
    Ok(())
}

/// The upload takes longer than the drain, and then longer than the resume window.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes more than two minutes"]
async fn reply_outlasts_the_grace_period_of_its_node() -> anyhow::Result<()> {
    for library in [Library::Rust, Library::Python, Library::JavaScript, Library::Java] {
        let plan = ClusterPlan::of(3).flag("drain-grace", "12s");
        let testbed = Testbed::with(plan, library, LinkProfile::MOBILE).await?;
        if let Some(_device) = testbed.start_device().await? {
            let workload = Workload::start(&testbed.client, &[Job::LargeReply(600_000)], None);
            sleep(Duration::from_secs(1)).await;
            testbed.holder().await?.stop_within(PATIENCE).await?;
            workload.finish().await.with_context(|| format!("with {library:?}"))?;
        }
        testbed.cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes half a minute"]
async fn stopping_node_delivers_its_reply_to_a_slow_caller() -> anyhow::Result<()> {
    let testbed = Testbed::start(Library::Rust, LinkProfile::LAN).await?;
    let _device = testbed.start_device().await?;
    let origin = &testbed.cluster.nodes[0];
    let link = Link::new(LinkProfile { bits_per_second: 4_000_000, ..LinkProfile::POOR });
    let route = link.route(origin.api_url().trim_start_matches("http://").parse()?)?;
    let client = Client::builder([format!("http://{route}")]).attempts(1).build()?;
    client.invoke(request("echo", "", None)).await?;
    // More than the kernel buffers.
    let workload = Workload::start(&client, &[Job::LargeReply(10_000_000)], None);
    sleep(Duration::from_secs(3)).await;
    tokio::try_join!(origin.stop_within(PATIENCE), workload.finish())?;
    testbed.cluster.finish().await
}

/// The reply to the node's health check waits behind a reply whose caller has given up.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes half a minute"]
async fn slow_upload_does_not_eject_its_device() -> anyhow::Result<()> {
    let testbed = Testbed::start(Library::Rust, LinkProfile::POOR).await?;
    let _device = testbed.start_device().await?;
    let timeout = Duration::from_secs(2).try_into().ok();
    let abandoned =
        testbed.client.invoke(InvokeRequest { timeout, ..request("zeros", "100000", None) }).await;
    ensure!(abandoned.is_err(), "the reply should take longer than its timeout");
    sleep(Duration::from_secs(12)).await;
    testbed.client.invoke(request("echo", "", None)).await?;
    testbed.cluster.finish().await
}

macro_rules! matrix {
    ($($module:ident: $library:ident),*) => {$(
        mod $module {
            use super::*;

            matrix!(@links $library, lan: LAN, mobile: MOBILE, poor: POOR);

            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "takes more than a minute"]
            async fn large_call_on_a_poor_link() -> anyhow::Result<()> {
                check_large_call(Library::$library).await
            }
        }
    )*};
    (@links $library:ident, $($test:ident: $profile:ident),*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "takes up to several minutes"]
        async fn $test() -> anyhow::Result<()> {
            use Change::{DeviceRestart, NewAddress, NewAddressDuringRestart, Rebalance, RollingRestart};
            let changes = [RollingRestart, Rebalance, DeviceRestart, NewAddress, NewAddressDuringRestart];
            check(Library::$library, LinkProfile::$profile, &changes).await
        }
    )*};
}

matrix!(rust: Rust, python: Python, javascript: JavaScript, java: Java, mqtt: Mqtt);
