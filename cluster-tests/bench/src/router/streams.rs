//! Measures the throughput of `InvokeStream`, compared with NATS at the same concurrency and with a
//! dispatcher that takes a Redis lock for each call.

use super::{
    figures::{NATS, NATS_DEEP, REDIS_LOCK, STREAM, STREAM_DEEP, STREAM_EMPTY_GROUP, STREAM_LOCAL},
    setup::Setup,
    stream::{self, Expected},
    unary,
};
use crate::{
    limits::{CALLERS, PIPELINED, SAMPLE},
    load,
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    nats(setup, report, NATS, CALLERS).await?;
    ours(setup, report, STREAM, &setup.remote(), Expected::Replied, CALLERS).await?;
    nats(setup, report, NATS_DEEP, PIPELINED).await?;
    ours(setup, report, STREAM_DEEP, &setup.remote(), Expected::Replied, PIPELINED).await?;
    ours(setup, report, STREAM_LOCAL, &setup.local(), Expected::Replied, PIPELINED).await?;
    ours(setup, report, STREAM_EMPTY_GROUP, "nobody", Expected::EmptyGroup, PIPELINED).await?;
    if let Some(dispatcher) = setup.redis_lock.as_ref().filter(|_| setup.wants(REDIS_LOCK)) {
        report.add(REDIS_LOCK, load::rate(dispatcher.workers().await?, SAMPLE).await?);
    }
    Ok(())
}

async fn ours(
    setup: &Setup,
    report: &mut Report,
    name: &'static str,
    group: &str,
    expected: Expected,
    in_flight: usize,
) -> anyhow::Result<()> {
    if setup.wants(name) {
        let (request, streams) = (unary::echo(group), setup.connections.streams);
        let rate = stream::rate(&setup.entry, &request, expected, streams, in_flight, SAMPLE).await?;
        report.add(name, rate);
    }
    Ok(())
}

async fn nats(
    setup: &Setup,
    report: &mut Report,
    name: &'static str,
    in_flight: usize,
) -> anyhow::Result<()> {
    if let Some(nats) = setup.nats.as_ref().filter(|_| setup.wants(name)) {
        let callers = nats.callers(in_flight, setup.connections.nats).await?;
        report.add(name, load::rate(callers, SAMPLE).await?);
    }
    Ok(())
}
