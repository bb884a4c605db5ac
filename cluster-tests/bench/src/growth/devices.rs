//! Child process that simulates the devices of one cluster size. Many devices share each
//! connection, as they do when one controller connects all devices at a location.
//!
//! Every device first attaches and detaches once, which creates its record in the registry. A
//! subset then attaches again and stays connected.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::StreamExt;
use rollcall_proto::device::{
    Attach, Detach, Profile, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_testkit::device::RawDevice;
use tokio::task::JoinSet;

use crate::{
    children::{Helper, commands, send},
    limits::{ATTACH_AGAIN, ATTACHING_CONNECTIONS, RECORDS_PER_COMMAND, SLOTS},
};

/// Returns a 20-byte device ID.
pub(super) fn device_id(number: u64) -> String {
    format!("grown-{number:014}")
}

/// Handle to the child process that runs the devices.
pub(super) struct Devices {
    process: Helper,
}

impl Devices {
    /// Starts the process. Each device belongs to one of `groups` groups.
    pub(super) fn start(nodes: &[String], groups: u64) -> anyhow::Result<Self> {
        let arguments = [["grown-devices".to_owned(), groups.to_string()].as_slice(), nodes].concat();
        Ok(Self { process: Helper::start(&arguments)? })
    }

    /// Registers `devices` devices by attaching and detaching each. Returns the rate in devices per
    /// second.
    pub(super) async fn create(&mut self, devices: u64) -> anyhow::Result<f64> {
        let mut seconds = 0.0;
        for first in (0..devices).step_by(RECORDS_PER_COMMAND) {
            let end = devices.min(first + RECORDS_PER_COMMAND as u64);
            seconds += self.run(&format!("create {first} {end}")).await?;
        }
        Ok(devices as f64 / seconds)
    }

    /// Attaches the first `devices` devices and keeps them connected. Returns the rate in devices
    /// per second.
    pub(super) async fn connect(&mut self, devices: u64) -> anyhow::Result<f64> {
        Ok(devices as f64 / self.run(&format!("connect {devices}")).await?)
    }

    /// Runs `command` in the child and returns its duration in seconds.
    async fn run(&mut self, command: &str) -> anyhow::Result<f64> {
        self.process.send(command).await?;
        let took = self
            .process
            .recv()
            .await
            .with_context(|| format!("the device process failed to run `{command}`"))?;
        took.parse().with_context(|| format!("expected a number of seconds, got {took:?}"))
    }
}

/// The devices' groups and nodes.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of groups that the devices are spread over.
    groups: u64,
    /// URLs of the nodes' device listeners.
    nodes: Vec<String>,
}

/// Executes the parent's commands until the parent exits.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    ensure!(options.groups > 0 && !options.nodes.is_empty(), "at least one group and one node are required");
    // Attach numbers must increase, because the registry refuses an older attach from the same
    // agent instance.
    let attaches = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros())?;
    let agent = Arc::new(Agent { options, instance: attaches, attaches: AtomicU64::new(attaches) });
    let mut commands = commands();
    while let Some(line) = commands.next_line().await? {
        let begun = Instant::now();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["create", first, end] => agent.create(first.parse()?..end.parse()?).await?,
            ["connect", devices] => agent.connect(devices.parse()?).await?,
            _ => bail!("unknown command {line:?}"),
        }
        send(begun.elapsed().as_secs_f64());
    }
    Ok(())
}

struct Agent {
    options: Options,
    instance: u64,
    attaches: AtomicU64,
}

/// What a device does once it is attached.
#[derive(Debug, Clone, Copy)]
enum AfterAttach {
    /// Detach, and free the slot for the next device.
    Detach,
    Stay,
}

impl Agent {
    /// Returns the number of connections that attach devices concurrently, over all nodes.
    fn connections(&self) -> usize {
        self.options.nodes.len() * ATTACHING_CONNECTIONS
    }

    async fn create(self: &Arc<Self>, numbers: Range<u64>) -> anyhow::Result<()> {
        let (next, end) = (Arc::new(AtomicU64::new(numbers.start)), numbers.end);
        let mut running = JoinSet::new();
        for url in self.options.nodes.iter().cycle().take(self.connections()) {
            let (agent, url, next) = (self.clone(), url.clone(), next.clone());
            running.spawn(async move {
                let mut connection = RawDevice::open(&url).await?;
                let next = || Some(next.fetch_add(1, Relaxed)).filter(|number| *number < end);
                agent.attach(&mut connection, next, AfterAttach::Detach).await?;
                connection.leave().await;
                anyhow::Ok(())
            });
        }
        while let Some(ended) = running.join_next().await {
            ended??;
        }
        Ok(())
    }

    async fn connect(self: &Arc<Self>, devices: u64) -> anyhow::Result<()> {
        let firsts = (0..devices).step_by(SLOTS as usize);
        let connections = firsts.zip(self.options.nodes.iter().cycle()).map(|(first, url)| {
            let (agent, url) = (self.clone(), url.clone());
            tokio::spawn(async move {
                let mut connection = RawDevice::open(&url).await?;
                let mut numbers = first..devices.min(first + u64::from(SLOTS));
                agent.attach(&mut connection, || numbers.next(), AfterAttach::Stay).await?;
                tokio::spawn(stay(connection));
                anyhow::Ok(())
            })
        });
        let mut attached = futures::stream::iter(connections).buffer_unordered(self.connections());
        while let Some(ended) = attached.next().await {
            ended??;
        }
        Ok(())
    }

    /// Attaches devices, one per slot at a time, until `next` returns `None`.
    async fn attach(
        &self,
        connection: &mut RawDevice,
        mut next: impl FnMut() -> Option<u64>,
        then: AfterAttach,
    ) -> anyhow::Result<()> {
        // Device numbers by slot, including devices that were refused and are waiting to retry.
        let mut attaching: HashMap<u32, u64> = HashMap::new();
        let mut refused: Vec<u32> = Vec::new();
        loop {
            let (slot, frame) = tokio::select! {
                frame = connection.next() => frame?.context("the node closed the connection")?,
                () = tokio::time::sleep(ATTACH_AGAIN), if !refused.is_empty() => {
                    for slot in refused.drain(..) {
                        let number = attaching.get(&slot).context("the refused slot has no pending attach")?;
                        self.send_attach(connection, slot, *number)?;
                    }
                    continue;
                }
            };
            let free = match frame {
                Down::Welcome(_) => 1..SLOTS + 1,
                Down::Attached(_) => {
                    attaching.remove(&slot);
                    match then {
                        AfterAttach::Stay => 0..0,
                        AfterAttach::Detach => {
                            connection.send(slot, Up::Detach(Detach { reason: String::new() }))?;
                            slot..slot + 1
                        }
                    }
                }
                Down::AttachRefused(refusal) if refusal.retry_after.is_some() => {
                    refused.push(slot);
                    0..0
                }
                other => bail!("unexpected frame: {other:?}"),
            };
            for slot in free {
                let Some(number) = next() else { break };
                attaching.insert(slot, number);
                self.send_attach(connection, slot, number)?;
            }
            if attaching.is_empty() {
                return Ok(());
            }
        }
    }

    fn send_attach(&self, connection: &RawDevice, slot: u32, number: u64) -> anyhow::Result<()> {
        let group = number % self.options.groups;
        let profile = Profile {
            groups: vec![format!("group-{group:05}")],
            labels: [("site".to_owned(), format!("site-{:03}", group % 1_000))].into(),
            actions: ["echo", "restart"].map(String::from).to_vec(),
            capacity: 4,
            ..Default::default()
        };
        let attach = Attach {
            device_id: device_id(number),
            instance: self.instance,
            attach_number: self.attaches.fetch_add(1, Relaxed) + 1,
            profile: Some(profile),
            ..Default::default()
        };
        connection.send(slot, Up::Attach(attach))
    }
}

/// Responds to pings until the node closes the connection. The devices do not reconnect.
async fn stay(mut connection: RawDevice) {
    while let Ok(Some(_)) = connection.next().await {}
}
