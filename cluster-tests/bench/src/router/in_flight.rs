//! Holds 100,000 long calls in flight through one node, and measures the memory per call and the
//! latency of an additional caller.

use anyhow::{bail, ensure};
use rollcall_cluster_tests::{metric, wait_until};
use rollcall_proto::api::invoke_stream_response::Result as StreamResult;
use tokio::task::JoinSet;

use super::{
    devices,
    figures::{BEFORE, DURING, PER_CALL, PER_CALL_HOLDER},
    memory,
    setup::Setup,
    stream::Calls,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{IN_FLIGHT, IN_FLIGHT_STREAMS, IN_FLIGHT_TIMEOUT, SAMPLE},
    load,
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (entry, holder) = (&setup.cluster.nodes[0], &setup.cluster.nodes[1]);
    report.add(BEFORE, alone(setup).await?);
    let (entry_before, holder_before) = (memory::of(entry)?, memory::of(holder)?);
    let mut streams = JoinSet::new();
    for _ in 0..IN_FLIGHT_STREAMS {
        let calls = Calls::open(&setup.entry, &unary::wait(devices::WIDE)).await?;
        streams.spawn(all_answered(calls, IN_FLIGHT / IN_FLIGHT_STREAMS));
    }
    let all = wait_until("100,000 calls are in flight", IN_FLIGHT_TIMEOUT, async || {
        let now = metric(entry, "rollcall_calls_in_flight").await?;
        ensure!(now >= IN_FLIGHT as f64, "only {now} calls are in flight");
        Ok(())
    });
    tokio::select! {
        reached = all => reached?,
        Some(ended) = streams.join_next() => bail!("a stream ended unexpectedly: {:?}", ended?),
    }
    report.add(DURING, alone(setup).await?);
    let per_call = |now: f64, before: f64| (now - before) / IN_FLIGHT as f64;
    report.add(PER_CALL, per_call(memory::of(entry)?, entry_before));
    report.add(PER_CALL_HOLDER, per_call(memory::of(holder)?, holder_before));
    while let Some(ended) = streams.join_next().await {
        ended??;
    }
    Ok(())
}

async fn alone(setup: &Setup) -> anyhow::Result<f64> {
    let caller = UnaryCaller::new(unary::connect(&setup.entry).await?, unary::echo(&setup.remote()));
    Ok(load::round_trips(caller, SAMPLE).await?.percentile_us(0.5))
}

/// Sends `count` calls in one packet and waits for all replies.
async fn all_answered(mut calls: Calls, count: usize) -> anyhow::Result<()> {
    calls.send(0..count as u64)?;
    let mut answered = 0;
    while answered < count {
        for answer in calls.recv().await? {
            ensure!(matches!(answer.result, Some(StreamResult::Response(_))), "{answer:?}");
            answered += 1;
        }
    }
    Ok(())
}
