//! MQTT devices that reply to calls and commands, publish events, and drop their connections.

use std::{sync::Arc, time::Duration};

use anyhow::ensure;

use super::{events::TOPIC, tally::ChurnEvent, targets::Targets};
use crate::{MqttConnect, MqttDevice};

pub(super) const GROUP: &str = "meters";
pub(super) const DEVICES: u64 = 4;
const CALL_INTERVAL: Duration = Duration::from_millis(500);
/// A PROXY protocol header for a client at 127.0.0.1:1. `MqttDevice` has no TLS, so it connects like a
/// proxy that terminates TLS.
const PROXY_HEADER: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x01\x7f\0\0\x01\0\x01\0\x01";

/// Serves one connection of the device `number`, which publishes an event with each reply.
pub(super) async fn serve(targets: Arc<Targets>, number: u64, round: u64) -> anyhow::Result<()> {
    let address = targets.mqtt_address(number + round)?;
    let connect = MqttConnect::new(&format!("meter-{number}"), GROUP).bytes();
    let (mut device, code) = MqttDevice::connect(address, &[PROXY_HEADER, &connect].concat()).await?;
    ensure!(code == 0, "the connection was refused with the code {code}");
    device.subscribe().await?;
    loop {
        let call = device.called().await?;
        device.echo(&call).await?;
        device.publish(TOPIC, &call.payload).await?;
    }
}

/// Calls the MQTT devices through one node, until a call fails.
pub(super) async fn call(targets: Arc<Targets>, round: u64) -> anyhow::Result<()> {
    let api = targets.api(round)?;
    loop {
        api.echo(GROUP, "").await?;
        targets.tally.add(ChurnEvent::MqttReplied);
        targets.pause(CALL_INTERVAL).await;
    }
}
