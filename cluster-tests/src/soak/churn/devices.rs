//! Device churn: attaches, detaches, takeovers and connection resets.

use std::{sync::Arc, time::Duration};

use rand::{Rng, rngs::StdRng};
use rollcall_proto::api::DisconnectDeviceRequest;
use tokio::time::{sleep, timeout};

use super::{
    events,
    tally::ChurnEvent,
    targets::{GROUP, Targets},
};
use crate::{DeviceBuilder, ProxyMode, SPREAD_TIMEOUT, TestDevice, call};

/// Concurrent calls per device.
const CAPACITY: u32 = 8;
/// The number of devices that share a `site` label.
const DEVICES_PER_SITE: u32 = 10;
/// One in this many sites connects through the proxies.
const PROXIED_ONE_IN: u32 = 4;
/// How long two instances of a device overlap during a takeover.
const TAKEOVER_OVERLAP: Duration = Duration::from_millis(500);
/// The delay between the short-lived devices that `pass_by` starts.
const SHORT_LIVED_INTERVAL: Duration = Duration::from_millis(500);
/// The delay between resets, so that each node's proxy is reset about every ten seconds.
const RESET_INTERVAL: Duration = Duration::from_secs(3);
/// How long a proxy keeps resetting connections.
const RESET_DURATION: Duration = Duration::from_millis(300);

/// Returns the id of the device with this number.
pub(super) fn name(number: u64) -> String {
    format!("phone-{number}")
}

/// Cycles one device forever. After a random time of up to `stay`, it is taken over by another
/// instance, is disconnected and reconnects, or shuts down and restarts after a delay.
pub(super) async fn connect_and_disconnect(
    targets: Arc<Targets>,
    number: u32,
    stay: Duration,
    mut rng: StdRng,
) {
    let device_id = name(number.into());
    // Stagger the first attaches.
    sleep(rng.random_range(Duration::ZERO..stay)).await;
    let mut device = start(&targets, &device_id, number, &mut rng);
    for cycle in number.. {
        let _ = timeout(rng.random_range(stay / 10..stay), events::emit(&device)).await;
        device = match cycle % 4 {
            0 => {
                let another = start(&targets, &device_id, number, &mut rng);
                targets.tally.add(ChurnEvent::TakenOver);
                sleep(TAKEOVER_OVERLAP).await;
                device.shutdown().await;
                another
            }
            1 => {
                disconnect(&targets, &device_id, cycle).await;
                device
            }
            _ => {
                device.shutdown().await;
                sleep(rng.random_range(Duration::ZERO..stay / 10)).await;
                start(&targets, &device_id, number, &mut rng)
            }
        };
    }
}

pub(super) async fn disconnect(targets: &Targets, device_id: &str, through: u32) {
    let request = DisconnectDeviceRequest { device_id: device_id.into(), ..Default::default() };
    let Ok(mut api) = targets.api(through.into()) else { return };
    // The request fails if the device is between sessions.
    if api.registry.disconnect_device(request).await.is_ok() {
        targets.tally.add(ChurnEvent::Disconnected);
    }
}

fn start(targets: &Targets, device_id: &str, number: u32, rng: &mut StdRng) -> TestDevice {
    let site = number / DEVICES_PER_SITE;
    let servers = match site % PROXIED_ONE_IN {
        0 => targets.proxied_servers(rng),
        _ => targets.servers(rng),
    };
    targets.tally.add(ChurnEvent::Came);
    let builder =
        DeviceBuilder::new(device_id, GROUP).label("site", &format!("site-{site}")).capacity(CAPACITY);
    builder.access(targets.access.clone()).start(&servers)
}

/// Starts short-lived devices forever. Each has a separate group, is called once and never
/// reconnects.
pub(super) async fn pass_by(targets: Arc<Targets>, mut rng: StdRng) {
    for number in 0.. {
        let name = format!("guest-{:016x}", rng.random::<u64>());
        let builder = DeviceBuilder::new(&name, &name).access(targets.access.clone());
        let device = builder.start(&targets.servers(&mut rng));
        if device.is_attached_within(SPREAD_TIMEOUT).await {
            if let Ok(api) = targets.api(number) {
                // The call may fail if that node has not applied the attach yet.
                let _ = api.call(call(&name, "echo")).await;
            }
            device.shutdown().await;
            targets.tally.add(ChurnEvent::PassedBy);
        }
        targets.pause(SHORT_LIVED_INTERVAL).await;
    }
}

/// Resets the connections of each proxy in turn, forever.
pub(super) async fn cut_connections(targets: Arc<Targets>) {
    for proxy in targets.proxies.iter().cycle() {
        targets.pause(RESET_INTERVAL).await;
        proxy.set(ProxyMode::Reset);
        sleep(RESET_DURATION).await;
        proxy.set(ProxyMode::Forward);
        targets.tally.add(ChurnEvent::Cut);
    }
}
