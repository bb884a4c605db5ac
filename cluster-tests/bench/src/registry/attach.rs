//! Measures the end-to-end attach rate: devices repeatedly attach to and detach from three real
//! nodes, with many devices per connection.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::bail;
use rollcall_proto::device::{
    Attach, Detach, Profile, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_testkit::device::RawDevice;
use tokio::task::JoinSet;

use super::subject;
use crate::load::rate_of;

/// Returns the successful attaches per second, with one connection per URL and `slots` devices on
/// each.
pub(crate) async fn rate(urls: &[String], slots: u32, window: Duration) -> anyhow::Result<f64> {
    let done = Arc::new(AtomicU64::new(0));
    let mut running = JoinSet::new();
    for (number, url) in (0..).zip(urls) {
        let site = Site::connect(url, number).await?;
        running.spawn(site.run(slots, done.clone()));
    }
    rate_of(&done, running, window).await
}

/// One connection and its devices.
struct Site {
    number: u64,
    instance: u64,
    connection: RawDevice,
    attaches: u64,
}

impl Site {
    async fn connect(url: &str, number: u64) -> anyhow::Result<Self> {
        let connection = RawDevice::open(url).await?;
        // Use the same instance in every round, with increasing attach numbers. The nodes would
        // throttle a new agent instance that took over the same devices.
        let attaches = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros())?;
        Ok(Self { number, instance: number + 1, connection, attaches })
    }

    /// Attaches all devices, then detaches and reattaches each as soon as it is attached, until the
    /// task is dropped.
    async fn run(mut self, slots: u32, done: Arc<AtomicU64>) -> anyhow::Result<()> {
        while let Some((slot, frame)) = self.connection.next().await? {
            match frame {
                Down::Welcome(_) => (1..=slots).try_for_each(|slot| self.attach(slot))?,
                Down::Attached(_) => {
                    done.fetch_add(1, Relaxed);
                    self.connection.send(slot, Up::Detach(Detach { reason: String::new() }))?;
                    self.attach(slot)?;
                }
                other => bail!("unexpected frame: {other:?}"),
            }
        }
        Ok(())
    }

    fn attach(&mut self, slot: u32) -> anyhow::Result<()> {
        self.attaches += 1;
        let attach = Attach {
            device_id: subject::device_id(self.number << 20 | u64::from(slot)),
            instance: self.instance,
            attach_number: self.attaches,
            profile: Some(profile(slot)),
            ..Default::default()
        };
        self.connection.send(slot, Up::Attach(attach))
    }
}

fn profile(number: u32) -> Profile {
    let labels = [
        ("site", format!("site-{}", number % 100)),
        ("model", format!("model-{}", number % 7)),
        ("os", "linux-6.1".to_owned()),
    ];
    let half = if number.is_multiple_of(2) { "even" } else { "odd" };
    Profile {
        groups: vec!["sign".into(), half.into()],
        labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        actions: ["echo", "render", "restart"].map(String::from).to_vec(),
        capacity: 4,
        ..Default::default()
    }
}
