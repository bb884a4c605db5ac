//! Checks of the whole registry, read from a backup.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
};

use anyhow::{Context, ensure};
use rollcall_proto::api::SaveSnapshotRequest;
use rollcall_registry::{backup::BackupFile, model::state::State};

use super::TestBed;
use crate::{
    Node,
    invariants::{self, Violation},
};

impl TestBed {
    /// Checks one replica against the model's invariants and the state after the previous run. One
    /// replica suffices, because the replicas' hashes have already been compared.
    pub(super) async fn check_registry(&self) -> Vec<Violation> {
        let (node, state) = match self.registry().await {
            Ok(read) => read,
            Err(error) => {
                return vec![Violation::of(
                    "registry_is_sound",
                    format!("failed to read the registry: {error:#}"),
                )];
            }
        };
        let mut previous = self.previous.lock();
        let risen = previous.as_ref().map(|previous| invariants::ids_and_levels_rise(previous, &state));
        let found = [invariants::registry_is_sound(&node, &state), risen.unwrap_or_default()].concat();
        *previous = Some(state);
        found
    }

    /// Checks the membership changes in the Raft log of `by`, which must have been a member
    /// throughout.
    pub async fn check_voters(&self, by: &Node) -> anyhow::Result<Vec<Violation>> {
        let copy = self.cluster.scratch().path().join("judged-log");
        let voters = by.voters(&copy).await?;
        fs::remove_dir_all(&copy)?;
        ensure!(voters.len() > 1, "the Raft log of {} has no voter change: {voters:?}", by.name);
        Ok(invariants::one_voter_change_at_a_time(&voters))
    }

    /// Returns the name and registry state of the first running node.
    pub(super) async fn registry(&self) -> anyhow::Result<(String, State)> {
        let node = self.cluster.running().into_iter().next().context("no node is running")?;
        let mut cluster = node.api()?.cluster;
        let mut parts = cluster.save_snapshot(SaveSnapshotRequest { stale: true }).await?.into_inner();
        let path = self.cluster.scratch().path().join("judged.backup");
        let mut file = BufWriter::new(File::create(&path)?);
        while let Some(part) = parts.message().await? {
            file.write_all(&part.data)?;
        }
        file.into_inner()?;
        Ok((node.name.clone(), BackupFile::open(&path)?.state()?))
    }
}
