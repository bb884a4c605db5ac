//! Device commands that succeed, fail, expire and are cancelled, while their devices restart.
//!
//! Nodes retain an ended command for a day, or until its device has [`COMMANDS_OF_DEVICE`] newer ones.
//! The commands go to so few devices that each reaches this limit in about fifteen minutes. Any later
//! growth is therefore not retention.

use std::{sync::Arc, time::Duration};

use rollcall_proto::api::{
    CommandState, SendCommandRequest, WatchCommandsRequest, command_service_client::CommandServiceClient,
};
use rollcall_registry::limits::COMMANDS_OF_DEVICE;
use tokio::time::sleep;

use super::{
    devices, mqtt,
    tally::ChurnEvent,
    targets::{GROUP, Targets},
};
use crate::{CommandClient, command_to, pattern};

/// The number of agents that receive commands. It is prime, so that each receives every kind.
const AGENTS: u64 = 7;
const SEND_INTERVAL: Duration = Duration::from_millis(300);
/// Short enough for some commands to expire while their device restarts.
const TTL: prost_types::Duration = prost_types::Duration { seconds: 3, nanos: 0 };
const PAYLOAD_BYTES: usize = 256;
/// The most command storage that this workload may use. No command is charged more than 1.5 KiB.
pub(in crate::soak) const MAX_COMMAND_BYTES: u64 =
    (AGENTS + mqtt::DEVICES) * COMMANDS_OF_DEVICE as u64 * 1_536;

/// Sends commands through one node, until a request fails.
pub(super) async fn send(targets: Arc<Targets>, round: u64) -> anyhow::Result<()> {
    let client = CommandClient::of(targets.node(round))?;
    for number in round.. {
        let request = request(number);
        let is_cancelled = request.action == "sleep";
        match client.send(request).await {
            Ok(sent) => {
                targets.tally.add(ChurnEvent::CommandSent);
                if let Some(command) = sent.command.filter(|_| is_cancelled) {
                    client.cancel(&command.command_id).await?;
                }
            }
            // The record of a device can expire while the device restarts.
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) => return Err(status.into()),
        }
        sleep(SEND_INTERVAL).await;
    }
    Ok(())
}

/// Of every ten requests, one goes to all MQTT devices, one fails, and one runs until it is cancelled.
fn request(number: u64) -> SendCommandRequest {
    let agent = devices::name(number % AGENTS);
    let (request, payload) = match number % 10 {
        0 => (command_to("", mqtt::GROUP, "echo"), pattern(PAYLOAD_BYTES)),
        1 => (command_to(&agent, GROUP, "fail"), "jammed".into()),
        2 => (command_to(&agent, GROUP, "sleep"), "20000".into()),
        _ => (command_to(&agent, GROUP, "echo"), pattern(PAYLOAD_BYTES)),
    };
    SendCommandRequest { payload, ttl: Some(TTL), ..request }
}

/// Watches the agents' commands on one node, and counts those that succeed.
pub(super) async fn watch(targets: Arc<Targets>, round: u64) -> anyhow::Result<()> {
    let mut client = CommandServiceClient::new(targets.api(round)?.channel);
    let request = WatchCommandsRequest { group: GROUP.into(), ..Default::default() };
    let mut changes = client.watch_commands(request).await?.into_inner();
    // Skip the initial listing.
    while changes.message().await?.is_some_and(|change| change.command.is_some()) {}
    while let Some(change) = changes.message().await? {
        if change.command.is_some_and(|command| command.state() == CommandState::Succeeded) {
            targets.tally.add(ChurnEvent::CommandSucceeded);
        }
    }
    Ok(())
}
