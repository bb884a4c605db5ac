//! Child processes that emit events on request, either as Rollcall devices or as NATS publishers.
//! Both use the same number of connections.

use anyhow::Context;
use async_nats::Subject;
use bytes::Bytes;
use clap::Args;
use rollcall_agent::{AgentState, Device, Site, SiteHandle};

use crate::{
    children::{commands, send},
    limits::{EVENT_CONNECTIONS, PAYLOAD_BYTES},
};

/// The topic of all events.
pub(super) const TOPIC: &str = "bench";

/// The number of emitters and their servers.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of devices or publishers.
    devices: usize,
    /// URLs of the servers that the connections are spread over.
    servers: Vec<String>,
}

impl Options {
    fn server(&self, connection: usize) -> String {
        self.servers[connection % self.servers.len()].clone()
    }

    fn site(&self, connection: usize) -> SiteHandle {
        let devices = (connection..self.devices).step_by(EVENT_CONNECTIONS);
        let device = |number| Device::new(name(number)).group("events");
        devices
            .fold(Site::builder([self.server(connection)]), |site, number| site.device(device(number)))
            .start()
    }
}

/// Runs the child process that emits events from Rollcall devices.
pub(crate) async fn devices(options: Options) -> anyhow::Result<()> {
    let sites: Vec<_> = (0..EVENT_CONNECTIONS).map(|connection| options.site(connection)).collect();
    let mut emitters = Vec::with_capacity(options.devices);
    for number in 0..options.devices {
        let (site, id) = (&sites[number % EVENT_CONNECTIONS], name(number));
        let mut state = site.state("default", &id).context("the device is missing from its site")?;
        state.wait_for(AgentState::is_attached).await?;
        emitters.push(site.emitter("default", &id).context("the device is missing from its site")?);
    }
    let payload = payload();
    run_commands(options.devices, async |device: usize| Ok(emitters[device].emit(TOPIC, payload.clone())?))
        .await
}

/// Runs the child process that publishes to NATS. Each publisher has a dedicated subject, which
/// corresponds to a device's ID.
pub(crate) async fn publishers(options: Options) -> anyhow::Result<()> {
    let mut clients = Vec::with_capacity(EVENT_CONNECTIONS);
    for connection in 0..EVENT_CONNECTIONS {
        clients.push(async_nats::connect(options.server(connection)).await?);
    }
    let subject = |number| Subject::from(format!("{TOPIC}.{}", name(number)));
    let subjects: Vec<_> = (0..options.devices).map(subject).collect();
    let payload = payload();
    run_commands(options.devices, async |number: usize| {
        let client = &clients[number % EVENT_CONNECTIONS];
        Ok(client.publish(subjects[number].clone(), payload.clone()).await?)
    })
    .await
}

/// Reads event counts from stdin, one per line, and emits that many events, cycling through the
/// emitters.
async fn run_commands(
    devices: usize,
    mut emit: impl AsyncFnMut(usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut lines, mut next) = (commands(), (0..devices).cycle());
    send("ready");
    while let Some(events) = lines.next_line().await? {
        for device in next.by_ref().take(events.parse()?) {
            emit(device).await?;
        }
    }
    Ok(())
}

fn name(number: usize) -> String {
    format!("device-{number:05}")
}

fn payload() -> Bytes {
    Bytes::from(vec![b'x'; PAYLOAD_BYTES])
}
