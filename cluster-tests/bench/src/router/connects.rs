//! Measures how many devices per second connect and attach, compared with connections to the
//! baseline server that make one call each.

use rollcall_cluster_tests::{RawDevice, RawProfile};

use super::{
    figures::{CONNECTS, RAW_CONNECTS},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{CONNECTING, SAMPLE},
    load::{self, Caller},
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let raw = vec![Echoing { url: setup.raw.clone() }; CONNECTING];
    report.add(RAW_CONNECTS, load::rate(raw, SAMPLE).await?);
    let devices = vec![Attaching { url: setup.cluster.nodes[1].device_url() }; CONNECTING];
    report.add(CONNECTS, load::rate(devices, SAMPLE).await?);
    Ok(())
}

/// Connects, makes one call and disconnects.
#[derive(Clone)]
struct Echoing {
    url: String,
}

impl Caller for Echoing {
    async fn call(&mut self) -> anyhow::Result<u64> {
        UnaryCaller::new(unary::connect(&self.url).await?, unary::echo("")).call().await
    }
}

/// Connects, attaches a new device and disconnects.
#[derive(Clone)]
struct Attaching {
    url: String,
}

impl Caller for Attaching {
    async fn call(&mut self) -> anyhow::Result<u64> {
        let id = format!("visitor-{:x}", rand::random::<u64>());
        RawDevice::attached(&self.url, &RawProfile::new(&id, "visitors")).await?;
        Ok(1)
    }
}
