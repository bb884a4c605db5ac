//! Checks the invariant for events under faults: each accepted event is delivered once, or its
//! subscribers are told of the loss or of a gap. A ledger compares what a device has emitted with what a
//! gRPC subscriber, a queue, the CLI and a webhook have received.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, Process, Proxy, ProxyMode, Scratch, TestDevice,
    not_run, wait_until,
};
use rollcall_proto::api::{SubscribeEventsRequest, event_service_client::EventServiceClient};
use serde_json::Value;
use tokio::{task::JoinSet, time::sleep};

use super::{
    accounting::emit_until,
    webhooks::{self, GROUP, Receiver},
};

/// The payload of the events that show that all subscribers are receiving.
const PROBE: &str = "probe";
/// How long the device emits before and during a fault.
const EMITTING: Duration = Duration::from_millis(300);

/// What one subscriber has received.
#[derive(Debug, Default, Clone)]
struct Account {
    payloads: Vec<String>,
    lost: u64,
    gaps: u64,
}

impl Account {
    /// Adds the `lost` and `gap` of a JSON message.
    fn add_reports(&mut self, message: &Value) {
        self.lost += message["lost"].as_u64().unwrap_or_default();
        self.gaps += u64::from(message["gap"] == true);
    }
}

/// What a fault may do to events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// Every event arrives, and nothing is reported.
    NoLoss,
    /// Events may be missing if that is reported.
    ReportedLoss,
}

/// Three nodes, a device behind a proxy on the `holder`, and subscribers on the `origin`.
struct Ledger {
    cluster: Cluster,
    scratch: Scratch,
    origin: Arc<Node>,
    holder: Arc<Node>,
    link: Proxy,
    /// The way to the third node, which is closed at first.
    spare: Proxy,
    accounts: Vec<(&'static str, Arc<Mutex<Account>>)>,
    cli: Process,
    /// The gap notices of each account before the fault. A slow start of a subscription causes one.
    first_gaps: Vec<u64>,
    readers: JoinSet<anyhow::Result<()>>,
}

impl Ledger {
    /// Returns `None` if the plan needs a network that cannot be created.
    async fn start(needs_network: bool) -> anyhow::Result<Option<(Self, TestDevice)>> {
        let (mut receiver, scratch) = (Receiver::start().await?, Scratch::new("ledger")?);
        // Nodes in their own network cannot reach the webhook, whose events do not cross paths anyway.
        let plan = match needs_network {
            true => ClusterPlan::of(3).own_network(),
            false => webhooks::plan(3, &receiver.url, &scratch)?,
        };
        let cluster = plan.start().await?;
        if needs_network && cluster.network().is_none() {
            not_run("requires permission to create an isolated network");
            return cluster.finish().await.and(scratch.discard()).map(|()| None);
        }
        let (leader, origin, holder) = cluster.leader_and_two_others().await?;
        let link = Proxy::to(holder.device_socket())?;
        let spare = Proxy::to(leader.device_socket())?;
        spare.set(ProxyMode::Reset);
        let device = DeviceBuilder::new("till", GROUP).attach(&[link.url(), spare.url()]).await?;
        let (mut accounts, mut readers) = (Vec::new(), JoinSet::new());
        if !needs_network {
            webhooks::set(&origin, &receiver.url).await??;
            receiver.await_posting(&device).await?;
            let account = Arc::default();
            readers.spawn(read_webhook(receiver, Arc::clone(&account)));
            accounts.push(("webhook", account));
        }
        let queue = Arc::default();
        let plain = Arc::default();
        for (name, account) in [("", &plain), ("work", &queue), ("work", &queue)] {
            readers.spawn(read_stream(Arc::clone(&origin), name, Arc::clone(account)));
        }
        accounts.extend([("gRPC", plain), ("queue", queue)]);
        let arguments = ["events", GROUP, "--topic", "door", "--output", "json"];
        let cli = origin.start_cli("events", &arguments, cluster.scratch()).await?;
        let mut ledger = Self {
            cluster,
            scratch,
            origin,
            holder,
            link,
            spare,
            accounts,
            cli,
            first_gaps: Vec::new(),
            readers,
        };
        ledger.probe(&device, "first").await?;
        ledger.first_gaps = ledger.accounts().iter().map(|(_, account)| account.gaps).collect();
        Ok(Some((ledger, device)))
    }

    fn accounts(&self) -> Vec<(&'static str, Account)> {
        let mut cli = Account::default();
        for line in self.cli.output().lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            cli.add_reports(&line);
            cli.payloads.extend(line["payload"].as_str().map(str::to_owned));
        }
        let others = self.accounts.iter().map(|(kind, account)| (*kind, account.lock().clone()));
        others.chain([("CLI", cli)]).collect()
    }

    /// Emits probes until each subscriber has received one.
    async fn probe(&self, device: &TestDevice, name: &str) -> anyhow::Result<()> {
        let payload = format!("{PROBE} {name}");
        wait_until("every subscriber receives events", HEAL_TIMEOUT, async || {
            device.emit("door", payload.clone())?;
            for (kind, account) in self.accounts() {
                ensure!(account.payloads.contains(&payload), "{kind} has not received `{payload}`");
            }
            Ok(())
        })
        .await
    }

    /// Emits events while `fault` runs, and until every subscriber receives them again.
    async fn emit_during(
        &self,
        device: &TestDevice,
        fault: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Vec<String>> {
        emit_until(device, async {
            sleep(EMITTING).await;
            fault.await?;
            self.probe(device, "last").await
        })
        .await
    }

    async fn check(self, emitted: Vec<String>, expected: Expected) -> anyhow::Result<()> {
        wait_until("every event is accounted for", HEAL_TIMEOUT, async || {
            for ((kind, account), first_gaps) in self.accounts().into_iter().zip(&self.first_gaps) {
                let Account { mut payloads, lost, gaps } = account;
                let gaps = gaps - first_gaps;
                payloads.retain(|payload| !payload.starts_with(PROBE));
                let distinct = BTreeSet::from_iter(&payloads);
                ensure!(distinct.len() == payloads.len(), "{kind} received duplicates: {payloads:?}");
                let missing = emitted.iter().filter(|payload| !distinct.contains(payload)).count() as u64;
                let is_sound = match expected {
                    Expected::NoLoss => (missing, lost, gaps) == (0, 0, 0),
                    Expected::ReportedLoss => missing == lost || gaps > 0,
                };
                ensure!(is_sound, "{kind} misses {missing} events, with lost={lost} and {gaps} gap notices");
            }
            Ok(())
        })
        .await?;
        drop((self.cli, self.readers, self.link, self.spare));
        self.cluster.finish().await?;
        self.scratch.discard()
    }
}

async fn read_stream(node: Arc<Node>, queue: &str, account: Arc<Mutex<Account>>) -> anyhow::Result<()> {
    let request = SubscribeEventsRequest {
        group: GROUP.into(),
        topic: "door".into(),
        queue: queue.into(),
        ..Default::default()
    };
    let mut client = EventServiceClient::new(node.api()?.channel);
    let mut messages = client.subscribe_events(request).await?.into_inner();
    while let Some(message) = messages.message().await? {
        let mut account = account.lock();
        account.lost += message.lost;
        account.gaps += u64::from(message.gap);
        account
            .payloads
            .extend(message.event.map(|event| String::from_utf8_lossy(&event.payload).into_owned()));
    }
    Ok(())
}

async fn read_webhook(mut receiver: Receiver, account: Arc<Mutex<Account>>) -> anyhow::Result<()> {
    loop {
        let batch = receiver.next().await?.verified()?;
        let mut account = account.lock();
        account.add_reports(&batch);
        for event in batch["events"].as_array().into_iter().flatten() {
            let payload = STANDARD.decode(event["payload"].as_str().unwrap_or_default())?;
            account.payloads.push(String::from_utf8(payload)?);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_of_the_holder_loses_nothing_on_a_slow_link() -> anyhow::Result<()> {
    let Some((ledger, device)) = Ledger::start(false).await? else { return Ok(()) };
    [&ledger.link, &ledger.spare]
        .iter()
        .for_each(|link| link.set(ProxyMode::Delay(Duration::from_millis(150))));
    let restart = async {
        ledger.holder.stop().await?;
        ledger.holder.start()?;
        ledger.cluster.settled(HEAL_TIMEOUT).await
    };
    let emitted = Box::pin(ledger.emit_during(&device, restart)).await?;
    ledger.check(emitted, Expected::NoLoss).await
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_of_the_holder_is_reported() -> anyhow::Result<()> {
    let Some((ledger, device)) = Ledger::start(false).await? else { return Ok(()) };
    ledger.spare.set(ProxyMode::Forward);
    let emitted = ledger.emit_during(&device, async { ledger.holder.kill9() }).await?;
    ledger.check(emitted, Expected::ReportedLoss).await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_in_a_broken_device_connection_are_resent_or_reported() -> anyhow::Result<()> {
    let Some((ledger, device)) = Ledger::start(false).await? else { return Ok(()) };
    let outage = async {
        ledger.link.set(ProxyMode::Stall);
        sleep(EMITTING).await;
        ledger.link.set(ProxyMode::Reset);
        wait_until("the device has lost its connection", HEAL_TIMEOUT, async || {
            ensure!(device.stats().lost > 0, "it is still connected");
            Ok(())
        })
        .await?;
        ledger.link.set(ProxyMode::Forward);
        Ok(())
    };
    let emitted = ledger.emit_during(&device, outage).await?;
    let expected = if device.stats().resumed > 0 { Expected::NoLoss } else { Expected::ReportedLoss };
    ledger.check(emitted, expected).await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_take_a_detour_around_a_broken_path() -> anyhow::Result<()> {
    let Some((ledger, device)) = Ledger::start(true).await? else { return Ok(()) };
    let network = ledger.cluster.network().context("the cluster should have a network")?;
    let fault = async { network.part(&[ledger.origin.addresses.host], &[ledger.holder.addresses.host]) };
    let emitted = ledger.emit_during(&device, fault).await?;
    network.heal()?;
    ledger.check(emitted, Expected::ReportedLoss).await
}
