//! Measures how a device that stops reading affects the latency of calls to other devices. The
//! baseline is a device that receives the same calls and reads them.

use std::time::Duration;

use bytes::Bytes;
use rollcall_cluster_tests::{RawDevice, RawProfile};
use rollcall_proto::api::InvokeRequest;
use tokio::task::JoinSet;

use super::{
    figures::{STALLED, UNSTALLED},
    mixed_sizes::small,
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{LARGE_BYTES, LARGE_CALLERS},
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    for (name, reading) in [(UNSTALLED, Reading::Always), (STALLED, Reading::Never)] {
        report.add(name, beside_a_device(setup, reading).await?);
    }
    Ok(())
}

/// Whether the device reads its connection. It never replies in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reading {
    Always,
    Never,
}

async fn beside_a_device(setup: &Setup, reading: Reading) -> anyhow::Result<f64> {
    let group = format!("mute-{:x}", rand::random::<u32>());
    let (url, profile) = (setup.cluster.nodes[1].device_url(), RawProfile::new(&group, &group));
    let (mut device, _) = RawDevice::attached(&url, &profile).await?;
    setup.cluster.caught_up(rollcall_cluster_tests::SPREAD_TIMEOUT).await?;
    let mut tasks = JoinSet::new();
    let request = InvokeRequest {
        payload: Bytes::from(vec![b'x'; LARGE_BYTES]),
        timeout: prost_types::Duration::try_from(TIMEOUT).ok(),
        ..unary::echo(&group)
    };
    for mut caller in UnaryCaller::many(&setup.entry, &request, LARGE_CALLERS, 2).await? {
        tasks.spawn(async move {
            loop {
                // Every call is refused or times out, because this device never replies.
                if caller.ask().await.is_err() {
                    tokio::time::sleep(TIMEOUT / 10).await;
                }
            }
        });
    }
    tasks.spawn(async move {
        while reading == Reading::Always && device.recv().await.is_ok_and(|frame| frame.is_some()) {}
        // Keep the connection open without reading from it.
        std::future::pending::<()>().await;
        drop(device);
    });
    small(&setup.entry, &setup.remote()).await
}

/// Timeout of calls to the unresponsive device.
const TIMEOUT: Duration = Duration::from_millis(200);
