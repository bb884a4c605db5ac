//! Wipes, copies, rolls back and inspects a node's data directory.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, ensure};
use prost::Message;
use rollcall_proto::storage::{Entry, entry::Payload};
use rollcall_registry::storage::{DataDir, LogBackend, SledLog};

use crate::{Node, history::VotersRecord, host::scratch::copy_directory, limits};

impl Node {
    /// Copies the data directory. The copy is consistent only if the process is stopped or paused.
    pub fn copy_disk(&self, copy: &Path) -> anyhow::Result<()> {
        copy_directory(&self.data_dir, copy)
    }

    /// Rolls a stopped node's data directory back to `copy`.
    pub fn set_disk_back(&self, copy: &Path) -> anyhow::Result<()> {
        self.wipe()?;
        copy_directory(copy, &self.data_dir)
    }

    /// Removes a stopped node's data directory.
    pub fn wipe(&self) -> anyhow::Result<()> {
        ensure!(!self.is_running(), "{} is still running", self.name);
        if self.data_dir.exists() {
            fs::remove_dir_all(&self.data_dir)?;
        }
        Ok(())
    }

    /// Returns the voter sets of every membership entry in a running node's Raft log. Pauses the
    /// node while copying its data to `copy`, and reads the log from there.
    pub async fn voters(&self, copy: &Path) -> anyhow::Result<Vec<VotersRecord>> {
        self.pause()?;
        let copied = self.copy_disk(copy);
        self.resume()?;
        copied?;
        let dir = DataDir::open(copy, &self.name)?;
        let log = SledLog::open(&dir)?;
        let (mut next, end) = (log.state().first_index(), log.state().next_index());
        let mut voters = Vec::new();
        while next < end {
            let entries = log.read(next..end, limits::LOG_PART_BYTES).await?;
            next = entries.last().context("the Raft log has a gap")?.log_id.index + 1;
            for stored in entries {
                let Some(Payload::Membership(membership)) = Entry::decode(stored.bytes)?.payload else {
                    continue;
                };
                let sets = membership.configs.into_iter().map(|set| BTreeSet::from_iter(set.ids)).collect();
                voters.push(VotersRecord { index: stored.log_id.index, sets });
            }
        }
        log.close().await?;
        Ok(voters)
    }
}
