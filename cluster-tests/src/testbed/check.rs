//! Ends a run: stops the load, waits for recovery and checks all invariants.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use rollcall_agent::AgentState;
use rollcall_proto::api::SaveSnapshotRequest;

use super::{Load, TestBed, pending_tables, setup::CAPACITY};
use crate::{
    HEAL_TIMEOUT, Node, SPREAD_TIMEOUT,
    invariants::{self, Replica, SessionView, Violation},
    wait_until,
};

impl TestBed {
    /// Stops `load`, waits for the cluster to recover and checks every invariant. Failing to
    /// recover in time is also a violation.
    pub async fn check(&self, load: Load) -> Vec<Violation> {
        load.stop().await;
        let mut found = Vec::new();
        if let Err(error) = self.healed().await {
            found.push(Violation::of("heals", format!("{error:#}")));
        }
        found.extend(invariants::of_history(&self.journal, CAPACITY as usize));
        found.extend(self.background.check().await);
        found.extend(self.commands.check(&self.cluster).await);
        found.extend(self.check_records().await);
        found.extend(pending_tables(&self.cluster, self.environment().release_timeout()).await);
        found.extend(self.check_replicas().await);
        found.extend(self.check_registry().await);
        if let Err(error) = self.cluster.check_health() {
            found.push(Violation::of("nodes_are_well", format!("{error:#}")));
        }
        found
    }

    async fn check_records(&self) -> Vec<Violation> {
        let mut last = Vec::new();
        // A device that has just moved may receive its epoch before the last replica applies it.
        let agreed = wait_until("the registry's sessions match the devices", SPREAD_TIMEOUT, async || {
            last = self.seen().await?;
            ensure!(invariants::acknowledged_opens_kept(&last).is_empty(), "{last:?}");
            Ok(())
        })
        .await;
        match agreed {
            Ok(()) => Vec::new(),
            Err(error) if last.is_empty() => {
                vec![Violation::of("acknowledged_opens_kept", format!("{error:#}"))]
            }
            Err(_) => invariants::acknowledged_opens_kept(&last),
        }
    }

    async fn seen(&self) -> anyhow::Result<Vec<SessionView>> {
        let mut seen = Vec::new();
        for node in self.cluster.running() {
            let api = node.api()?;
            for device in &self.devices {
                let row = api.device(&device.device_id).await?.session.map(|session| session.epoch);
                let acknowledged = match device.state() {
                    AgentState::Attached { epoch, .. } => Some(epoch),
                    _ => None,
                };
                seen.push(SessionView {
                    by: node.name.clone(),
                    device_id: device.device_id.clone(),
                    acknowledged,
                    row,
                });
            }
        }
        Ok(seen)
    }

    /// Polls the replicas until all are at the same index, and compares the hashes of all samples
    /// that share an index.
    async fn check_replicas(&self) -> Vec<Violation> {
        let mut all = Vec::new();
        let level = wait_until("all replicas are at the same index", HEAL_TIMEOUT, async || {
            let mut now = BTreeMap::new();
            for node in self.cluster.running() {
                let replica = replica(&node).await?;
                now.insert(replica.index, replica.node.clone());
                all.push(replica);
            }
            ensure!(now.len() == 1, "replica indexes differ: {now:?}");
            Ok(())
        })
        .await;
        let late = level.err().map(|error| {
            Violation::of("replicas_equal", format!("failed to compare the replicas: {error:#}"))
        });
        invariants::replicas_equal(&all).into_iter().chain(late).collect()
    }
}

/// Reads a node's index and state hash from the manifest of a backup.
async fn replica(node: &Node) -> anyhow::Result<Replica> {
    let mut cluster = node.api()?.cluster;
    let mut parts = cluster.save_snapshot(SaveSnapshotRequest { stale: true }).await?.into_inner();
    let manifest = parts.message().await?.and_then(|part| part.manifest);
    let manifest = manifest.with_context(|| format!("{} returned no manifest", node.name))?;
    Ok(Replica { node: node.name.clone(), index: manifest.index, hash: manifest.sha256 })
}
