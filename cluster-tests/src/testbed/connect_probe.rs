//! Measures how long new devices are unable to attach.

use std::time::{Duration, Instant};

use anyhow::Context;

use crate::{HEAL_TIMEOUT, Node, RawDevice, RawProfile, wait_until};

/// Tries to attach new devices to `node`, and returns the time from `since` to the first success.
pub async fn connect_pause(node: &Node, since: Instant, name: &str) -> anyhow::Result<Duration> {
    connect(node, since, name).await.map(|(pause, _)| pause)
}

/// Like [`connect_pause`], but also returns the device id, which is `name` followed by the attempt
/// number.
pub async fn connect(node: &Node, since: Instant, name: &str) -> anyhow::Result<(Duration, String)> {
    let mut tries = 0;
    let what = format!("a new device is attached through {}", node.name);
    wait_until(&what, HEAL_TIMEOUT, async || {
        tries += 1;
        let device_id = format!("{name}-{tries}");
        let profile = RawProfile::new(&device_id, "probes");
        let (device, _) = RawDevice::attached(&node.device_url(), &profile)
            .await
            .context("failed to attach the probe device")?;
        let pause = since.elapsed();
        device.leave().await;
        Ok((pause, device_id))
    })
    .await
}
