//! A caller that runs in the background while a test operates on the cluster.

use std::time::Duration;

use anyhow::{Context, ensure};
use rollcall_agent::Access;
use rollcall_testkit::load::ClosedLoop;

use crate::{Cluster, DeviceBuilder, SPREAD_TIMEOUT, TestDevice, wait_until};

/// The delay between calls.
const PAUSE: Duration = Duration::from_millis(5);

/// Calls a dedicated device in a loop. Every call must succeed.
#[derive(Debug)]
pub struct BackgroundCaller {
    device: TestDevice,
    caller: ClosedLoop,
}

impl BackgroundCaller {
    /// Attaches a device, with `name` as its id and group, and starts calling it.
    pub async fn begin(cluster: &Cluster, name: &str) -> anyhow::Result<Self> {
        let access = match cluster.certificates() {
            Ok(certificates) => certificates.access(Some("harness"))?,
            Err(_none) => Access::default(),
        };
        let device = DeviceBuilder::new(name, name).access(access).attach(&cluster.device_urls()).await?;
        let (api, name) = (cluster.nodes[0].api()?, name.to_owned());
        let mut caller = ClosedLoop::default();
        caller.spawn_fn(PAUSE, move |_| {
            let (api, name) = (api.clone(), name.clone());
            async move { api.echo(&name, &name).await.map(drop).context("a background call failed") }
        });
        Ok(Self { device, caller })
    }

    /// Waits until several more calls have completed.
    pub async fn makes_progress(&self) -> anyhow::Result<()> {
        let since = self.caller.operations();
        wait_until("more background calls have completed", SPREAD_TIMEOUT, async || {
            ensure!(self.caller.operations() > since + 3, "too few new calls have completed");
            Ok(())
        })
        .await
    }

    /// Stops the caller and its device. Fails if any call failed.
    pub async fn end(self) -> anyhow::Result<()> {
        self.caller.stop().await?;
        self.device.shutdown().await;
        Ok(())
    }
}
