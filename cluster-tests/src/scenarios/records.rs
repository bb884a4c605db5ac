//! Checks that every replica keeps the records of devices whose attach was acknowledged.

use futures::future::try_join_all;

use crate::{Node, RawDevice, RawProfile, invariants::Violation, testbed::TestBed};

/// The number of devices that attach concurrently.
const NEWCOMERS: usize = 5;

/// Devices whose attach was just acknowledged.
pub(super) struct Newcomers {
    names: Vec<String>,
    devices: Vec<RawDevice>,
}

impl Newcomers {
    /// Attaches devices to a node, with `name` as the prefix of their ids.
    pub(super) async fn attach(through: &Node, name: &str) -> anyhow::Result<Self> {
        let names: Vec<_> = (0..NEWCOMERS).map(|number| format!("{name}-{number}")).collect();
        let url = through.device_url();
        let attaching = names.iter().map(|name| {
            let (url, profile) = (&url, RawProfile::new(name, "records"));
            async move { RawDevice::attached(url, &profile).await }
        });
        let devices = try_join_all(attaching).await?.into_iter().map(|(device, _)| device).collect();
        Ok(Self { names, devices })
    }

    /// Detaches the devices and returns their ids.
    pub(super) fn leave(self) -> Vec<String> {
        // Detach in the background, because the node may be down.
        self.devices.into_iter().for_each(|device| drop(tokio::spawn(device.leave())));
        self.names
    }
}

/// Returns a violation for each device in `names` that a running node lacks. Call this after all
/// nodes have caught up.
pub(super) async fn lost_records(testbed: &TestBed, names: &[String]) -> anyhow::Result<Vec<Violation>> {
    let mut lost = Vec::new();
    for node in testbed.cluster.running() {
        let api = node.api()?;
        for name in names {
            if let Err(error) = api.device(name).await {
                let what = format!("{} lacks {name}: {error:#}", node.name);
                lost.push(Violation::of("acknowledged_opens_kept", what));
            }
        }
    }
    Ok(lost)
}
