//! Devices attach sequentially while all nodes run under `strace`. If the nodes skip fsync,
//! `acknowledged_opens_synced` must detect it.

use std::{ffi::OsString, path::Path};

use anyhow::{Context, ensure};
use futures::FutureExt;
use rollcall_registry::faults::Failpoint;
use rustix::process::Signal;

use super::{Mutation, MutationTestBed};
use crate::{
    NaiveDevice, Node, Process, RawProfile, SPREAD_TIMEOUT, STOP_TIMEOUT,
    history::SyncRecord,
    invariants,
    scenarios::{RunReport, Validity},
    tool, wait_until,
};

pub(super) const MUTATION: Mutation = Mutation {
    description: "fsync off",
    switch: Failpoint::SyncsSkipped,
    test: "devices attach while all nodes run under strace",
    caught_by: "acknowledged_opens_synced",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

const OPENS: u32 = 8;

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let nodes = testbed.cluster.running();
    let directory = testbed.cluster.scratch().directory(&format!("traces-{}", testbed.device_id()))?;
    let mut traces = Vec::new();
    for node in &nodes {
        traces.push((node.clone(), trace(node, &directory).await?));
    }
    let mut devices = Vec::new();
    for number in 0..OPENS {
        let profile = RawProfile::new(&format!("traced-{}-{number}", testbed.device_id()), "traced");
        devices.push(NaiveDevice::attach(&nodes[0], &profile, &testbed.journal).await?);
    }
    let mut syncs = Vec::new();
    for (node, mut tracer) in traces {
        tracer.signal(Signal::TERM)?;
        tracer.wait(STOP_TIMEOUT).await?;
        let text = std::fs::read_to_string(directory.join(&node.name))?;
        syncs.extend(SyncRecord::read_trace(&node.name, &text, testbed.journal.begun_by_wall()));
    }
    let owners = testbed.journal.owners();
    let mut violations = testbed.check().await?;
    violations.extend(invariants::acknowledged_opens_synced(&owners, &syncs, nodes.len()));
    Ok(RunReport::new(Validity::when(!owners.is_empty(), || "no device attached".into()), violations))
}

/// Starts `strace` on a node and waits until it has attached.
async fn trace(node: &Node, directory: &Path) -> anyhow::Result<Process> {
    let (out, log) = (directory.join(&node.name), directory.join(format!("{}.strace", node.name)));
    let mut arguments: Vec<OsString> =
        ["-f", "-y", "-ttt", "-e", "trace=fdatasync,fsync", "-e", "signal=none", "-o"]
            .map(OsString::from)
            .into();
    arguments.extend([out.into_os_string(), "-p".into(), node.pid()?.to_string().into()]);
    let tracer = Process::spawn("strace", &tool("strace").context("strace is missing")?, &arguments, &log)?;
    wait_until(&format!("{} is traced", node.name), SPREAD_TIMEOUT, async || {
        ensure!(tracer.output().contains("attached"), "{}", tracer.output());
        Ok(())
    })
    .await?;
    Ok(tracer)
}

/// Returns whether `strace` is installed and permitted.
pub(super) fn is_permitted() -> bool {
    let Some(strace) = tool("strace") else { return false };
    let traced = std::process::Command::new(strace).args(["-qq", "-e", "trace=none", "true"]).output();
    traced.is_ok_and(|output| output.status.success())
}
