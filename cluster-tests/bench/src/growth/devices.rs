//! The simulated devices of a size, in a process of their own: many on each connection, as behind site controllers.
//!
//! Each attaches once and detaches, so that the registry has its record; then some attach to stay.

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
    limits::{ATTACH_AGAIN, ATTACHING_CONNECTIONS, RECORDS_AT_ONCE, SLOTS},
};

/// The id of a device: 20 bytes.
pub(super) fn device_id(number: u64) -> String {
    format!("grown-{number:014}")
}

/// The process with the devices.
pub(super) struct Devices {
    process: Helper,
}

impl Devices {
    /// Starts the process. Its devices belong to so many groups, each to one.
    pub(super) fn start(nodes: &[String], groups: u64) -> anyhow::Result<Self> {
        let arguments = [["grown-devices".to_owned(), groups.to_string()].as_slice(), nodes].concat();
        Ok(Self { process: Helper::start(&arguments)? })
    }

    /// Has so many devices attach and detach. Returns how many did so in a second.
    pub(super) async fn create(&mut self, devices: u64) -> anyhow::Result<f64> {
        let mut seconds = 0.0;
        for first in (0..devices).step_by(RECORDS_AT_ONCE) {
            let end = devices.min(first + RECORDS_AT_ONCE as u64);
            seconds += self.run(&format!("create {first} {end}")).await?;
        }
        Ok(devices as f64 / seconds)
    }

    /// Has the first so many of them attach to stay. Returns how many did so in a second.
    pub(super) async fn connect(&mut self, devices: u64) -> anyhow::Result<f64> {
        Ok(devices as f64 / self.run(&format!("connect {devices}")).await?)
    }

    /// Has the process run a command. Returns how many seconds that took.
    async fn run(&mut self, command: &str) -> anyhow::Result<f64> {
        self.process.send(command).await?;
        let took = self.process.recv().await.with_context(|| format!("devices: {command}"))?;
        took.parse().with_context(|| format!("{took:?} is no number of seconds"))
    }
}

/// Which devices, and where.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How many groups they belong to.
    groups: u64,
    /// Where the nodes take devices.
    nodes: Vec<String>,
}

/// The child: runs the commands of its parent until that is gone.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    ensure!(options.groups > 0 && !options.nodes.is_empty(), "no group or no node");
    // Attach numbers must rise: the registry refuses an older attach of the same process.
    let attaches = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros())?;
    let agent = Arc::new(Agent { options, instance: attaches, attaches: AtomicU64::new(attaches) });
    let mut commands = commands();
    while let Some(line) = commands.next_line().await? {
        let begun = Instant::now();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["create", first, end] => agent.create(first.parse()?..end.parse()?).await?,
            ["connect", devices] => agent.connect(devices.parse()?).await?,
            _ => bail!("{line:?} is no command"),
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
    /// It detaches, and the next one takes its slot.
    Detach,
    Stay,
}

impl Agent {
    /// Several connections to each node.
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

    /// Attaches the next devices, one on each slot at a time, until there are no more.
    async fn attach(
        &self,
        connection: &mut RawDevice,
        mut next: impl FnMut() -> Option<u64>,
        then: AfterAttach,
    ) -> anyhow::Result<()> {
        // By their slots; those that were refused for now are among them.
        let mut attaching: HashMap<u32, u64> = HashMap::new();
        let mut refused: Vec<u32> = Vec::new();
        loop {
            let (slot, frame) = tokio::select! {
                frame = connection.next() => frame?.context("a node has ended a connection")?,
                () = tokio::time::sleep(ATTACH_AGAIN), if !refused.is_empty() => {
                    for slot in refused.drain(..) {
                        let number = attaching.get(&slot).context("nobody was refused on this slot")?;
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
                other => bail!("unexpected: {other:?}"),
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

/// Answers pings until the node ends the connection: its devices are lost then, and do not come back.
async fn stay(mut connection: RawDevice) {
    while let Ok(Some(_)) = connection.next().await {}
}
