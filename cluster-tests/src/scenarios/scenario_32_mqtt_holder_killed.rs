//! Scenario 32: the holder of MQTT devices is killed while each of them runs a call. The devices
//! reconnect to another node and send their old replies again, as MQTT libraries do. The old calls
//! must fail with an unknown outcome and not be delivered again, and each new call must receive its
//! own reply.

use std::{net::SocketAddr, time::Duration};

use anyhow::ensure;
use futures::{FutureExt, future::try_join_all};
use rollcall_proto::api::InvokeRequest;
use tokio::time::Instant;

use super::{Limit, RunReport, Scenario, Target, Validity};
use crate::{
    HEAL_TIMEOUT, MqttCall, MqttConnect, MqttDevice, Node, PendingCall, call,
    invariants::Violation,
    refusal,
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

const GROUP: &str = "mqtt";
const DEVICES: usize = 8;
/// The deadline of the interrupted calls, which wait that long for a result from another node.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 32,
    event: "the holder of MQTT devices killed during their calls",
    environments: &[Environment::Mqtt],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "device back", most: Limit::Of(Duration::from_secs(10)) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// A device, and the call that it was running when its holder was killed.
struct Interrupted {
    device_id: String,
    received: MqttCall,
    result: PendingCall,
}

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let victim = testbed.follower().await?;
    let others = testbed.others(&victim);
    let (origin, next_holder) = (&others[0], others[1].mqtt_socket().await?);
    let load = testbed.load(LoadPlan::new(others.clone(), testbed.devices_not_on(&victim.name))).await?;

    let holder = victim.mqtt_socket().await?;
    let starting = (0..DEVICES).map(|number| start_call(format!("mqtt-{number}"), holder, origin));
    let (connections, interrupted): (Vec<_>, Vec<_>) = try_join_all(starting).await?.into_iter().unzip();
    let killed_at = Instant::now();
    victim.kill9()?;
    try_join_all(connections.into_iter().map(MqttDevice::closed)).await?;
    let recovering = interrupted.into_iter().map(|call| recover(call, next_holder, origin, killed_at));
    let (back, violations): (Vec<_>, Vec<_>) = try_join_all(recovering).await?.into_iter().unzip();
    victim.start()?;

    let mut violations = violations.concat();
    violations.extend(testbed.check(load).await);
    Ok(RunReport::new(Validity::Valid, violations).measured("device back", back))
}

fn request(device_id: &str, payload: &'static str) -> InvokeRequest {
    let timeout = CALL_TIMEOUT.try_into().ok();
    InvokeRequest { device_id: device_id.to_owned(), payload: payload.into(), timeout, ..call(GROUP, "echo") }
}

/// Attaches a device to `holder`, and waits until `origin` routes to its new session.
async fn attach(device_id: &str, holder: SocketAddr, origin: &Node) -> anyhow::Result<MqttDevice> {
    let api = origin.api()?;
    let epoch = async || api.device(device_id).await.ok()?.session.map(|session| session.epoch);
    let previous = epoch().await;
    let connect = MqttConnect::new(device_id, GROUP);
    let device =
        wait_until("the device attaches", HEAL_TIMEOUT, async || MqttDevice::attach(holder, connect).await)
            .await?;
    wait_until("the origin has the new session", HEAL_TIMEOUT, async || {
        ensure!(epoch().await > previous, "{device_id} still has the epoch {previous:?}");
        Ok(())
    })
    .await?;
    Ok(device)
}

async fn start_call(
    device_id: String,
    holder: SocketAddr,
    origin: &Node,
) -> anyhow::Result<(MqttDevice, Interrupted)> {
    let mut device = attach(&device_id, holder, origin).await?;
    let result = origin.start_call(request(&device_id, "old"))?;
    let received = device.called().await?;
    Ok((device, Interrupted { device_id, received, result }))
}

/// Reconnects a device and calls it again. Returns how long it was away, and any violations.
async fn recover(
    old: Interrupted,
    holder: SocketAddr,
    origin: &Node,
    killed_at: Instant,
) -> anyhow::Result<(Duration, Vec<Violation>)> {
    let mut device = attach(&old.device_id, holder, origin).await?;
    let away = killed_at.elapsed();
    let mut violations = Vec::new();

    let result = origin.start_call(request(&old.device_id, "new"))?;
    let received = device.called().await?;
    device.echo(&old.received).await?;
    device.echo(&received).await?;
    let reply = result.await?;
    if !reply.as_ref().is_ok_and(|reply| reply.payload == "new") {
        violations.push(Violation::of("answers_fit_their_calls", format!("{}: {reply:?}", old.device_id)));
    }
    let failure = refusal(old.result.await?)?;
    if failure.outcome != "UNKNOWN" {
        violations.push(Violation::of("honest_outcomes", format!("{}: {failure:?}", old.device_id)));
    }
    // A call that was delivered again would arrive before the response to the ping.
    if let Err(error) = device.ping().await {
        violations.push(Violation::of("at_most_once", format!("{}: {error:#}", old.device_id)));
    }
    Ok((away, violations))
}
