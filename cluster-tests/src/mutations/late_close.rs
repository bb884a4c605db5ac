//! A session's close is delayed until the device has attached to another node. If the close ends
//! the newer session, `acknowledged_opens_kept` must detect it.

use anyhow::ensure;
use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{Mutation, MutationTestBed};
use crate::{
    NaiveDevice, Node, RawProfile, SPREAD_TIMEOUT, invariants, metric,
    scenarios::{RunReport, Validity},
    wait_until,
};

pub(super) const MUTATION: Mutation = Mutation {
    description: "late close unconditional",
    switch: Failpoint::ClosesUnconditional,
    test: "a session's close is delayed until the device has attached to another node",
    caught_by: "acknowledged_opens_kept",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let (_, old_holder, next) = testbed.cluster.leader_and_two_others().await?;
    let before = sessions(&old_holder).await?;
    let device = testbed.attach(&old_holder).await?;
    wait_until("the previous holder counts the session", SPREAD_TIMEOUT, async || {
        let now = sessions(&old_holder).await?;
        ensure!(now > before, "the node has {now} sessions");
        Ok(())
    })
    .await?;
    testbed.fault(&old_holder, &[Failpoint::BatchesHeld]).await?;
    device.detach().await;
    wait_until("the previous holder has ended the session", SPREAD_TIMEOUT, async || {
        let now = sessions(&old_holder).await?;
        ensure!(now <= before, "the node has {now} sessions");
        Ok(())
    })
    .await?;
    let successor = testbed.attach(&next).await?;
    testbed.fault(&old_holder, &[]).await?;
    // A node's batches are applied in order, so the close has been applied once this attach
    // succeeds.
    let probe = RawProfile::new(&format!("after-{}", testbed.device_id()), "probes");
    let probe = NaiveDevice::attach(&old_holder, &probe, &testbed.journal).await?;

    let mut violations = testbed.check().await?;
    violations.extend(invariants::acknowledged_opens_kept(&testbed.seen(successor.epoch).await?));
    let validity = Validity::when(successor.epoch > device.epoch && probe.epoch > successor.epoch, || {
        format!("epochs did not increase: {}, {}, {}", device.epoch, successor.epoch, probe.epoch)
    });
    Ok(RunReport::new(validity, violations))
}

/// Reads a node's gauge of device sessions.
async fn sessions(node: &Node) -> anyhow::Result<f64> {
    metric(node, "rollcall_device_sessions").await
}
