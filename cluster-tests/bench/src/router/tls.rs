//! Measures the cost of TLS by sending the same calls to two clusters: one in plaintext, and one
//! with mutual TLS on every connection and authentication enabled.

use std::{sync::Arc, time::Duration};

use rollcall_agent::Access;
use rollcall_cluster_tests::{Cluster, ClusterPlan, Node, SPREAD_TIMEOUT};
use tokio::time::{Instant, sleep};

use super::{
    devices,
    figures::{PLAIN, PLAIN_ALONE, PLAIN_CPU, TLS, TLS_ALONE, TLS_CPU},
    setup::Setup,
    unary::{UnaryCaller, connect_as, echo},
};
use crate::{
    children::Helper,
    limits::{CALLERS, SAMPLE, WARM_UP},
    load, processor,
    report::Report,
};

/// Three nodes that accept only TLS, and their devices.
pub(crate) struct Encrypted {
    cluster: Cluster,
    access: Access,
    _devices: Helper,
}

impl Encrypted {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let cluster = ClusterPlan::of(3).beside_another().secured().start().await?;
        let certificates = cluster.certificates()?;
        let devices = devices::start(&cluster.device_urls(), Some(certificates)).await?;
        let access = certificates.access(Some("harness"))?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        Ok(Self { cluster, access, _devices: devices })
    }

    pub(super) async fn finish(self) -> anyhow::Result<()> {
        self.cluster.finish().await
    }
}

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let encrypted = setup.encrypted().await?;
    let sides = [
        (&setup.cluster, Access::default(), [PLAIN, PLAIN_CPU, PLAIN_ALONE]),
        (&encrypted.cluster, encrypted.access.clone(), [TLS, TLS_CPU, TLS_ALONE]),
    ];
    for (cluster, access, [rate, cpu, alone]) in sides {
        let mut channels = Vec::new();
        for _ in 0..setup.connections.ours {
            channels.push(connect_as(&cluster.nodes[0].api_url(), &access).await?);
        }
        let call = echo(&setup.remote());
        let callers = UnaryCaller::over(&channels, &call, CALLERS);
        let (calls, used) = tokio::join!(load::rate(callers, SAMPLE), used(&cluster.nodes, SAMPLE));
        let calls = calls?;
        report.add(rate, calls);
        report.add(cpu, used? / calls * 1e6);
        let one = UnaryCaller::new(channels.swap_remove(0), call);
        report.add(alone, load::round_trips(one, SAMPLE / 2).await?.percentile_us(0.5));
    }
    Ok(())
}

/// Returns the nodes' average CPU usage over `window`, in cores. Waits for `WARM_UP` first, to
/// exclude the warm-up of the load that runs concurrently.
async fn used(nodes: &[Arc<Node>], window: Duration) -> anyhow::Result<f64> {
    sleep(WARM_UP).await;
    let (before, begun) = (processor::seconds(nodes)?, Instant::now());
    sleep(window).await;
    Ok((processor::seconds(nodes)? - before) / begun.elapsed().as_secs_f64())
}
