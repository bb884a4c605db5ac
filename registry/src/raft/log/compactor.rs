//! Builds snapshots and purges the log, on request or as directed by [`super::compaction`].

use openraft::errors::Fatal;
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::{
    compaction::{LogBounds, LogSize},
    purge_floor::PurgeFloor,
};
use crate::{
    limits::{BACKUP_BUILD_TIMEOUT, BACKUP_RETRY, COMPACT_EVERY, SNAPSHOT_RETRY},
    model::ids::LogIndex,
    raft::{
        RaftNode, Snapshots,
        consensus::{Consensus, LeaderError},
        type_config::TypeConfig,
    },
    registry::Registry,
    storage::{NodeLog, SnapshotFile},
};

impl Registry {
    /// Builds a snapshot of everything that this node has applied and purges the log up to it.
    /// Returns the snapshot's index once the entries have been purged.
    ///
    /// Followers that still need the purged entries receive the snapshot instead. A leader first
    /// closes the append streams that are sending those entries, which takes a few seconds at most.
    ///
    /// # Errors
    /// Returns a human-readable reason if this node has no cluster, the operation fails or times
    /// out, or Raft has stopped.
    ///
    /// # Cancel safety
    /// A snapshot build that has started runs to completion.
    pub async fn compact_log(&self) -> Result<LogIndex, String> {
        let raft_node = self.inner.raft_node.get().ok_or("this node has not joined a cluster yet")?;
        raft_node.compactor.compact().await.map_err(|error| error.to_string())
    }
}

impl RaftNode {
    /// Returns a snapshot that includes the already applied entry at `index`, building one in the
    /// background if necessary.
    ///
    /// # Errors
    /// Returns [`LeaderError::Stopped`] if Raft has stopped, or [`LeaderError::Unknown`] if the
    /// snapshot cannot be written or takes longer than [`BACKUP_BUILD_TIMEOUT`].
    pub(crate) async fn snapshot_at(&self, index: LogIndex) -> Result<SnapshotFile, LeaderError> {
        self.compactor.build_snapshot(index.0).await?;
        let newest = self.compactor.snapshots.newest();
        newest.ok_or_else(|| LeaderError::Unknown("the snapshot no longer exists".to_owned()))
    }
}

/// Keeps the log within its bounds. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Compactor {
    pub(crate) consensus: Consensus,
    pub(crate) log: NodeLog,
    pub(crate) snapshots: Snapshots,
    pub(crate) floor: PurgeFloor,
    pub(crate) bounds: LogBounds,
}

impl Compactor {
    /// Runs until Raft stops.
    pub(crate) async fn run(self) {
        let mut ticks = tokio::time::interval(COMPACT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut purged = 0;
        while self.consensus.metrics().running_state.is_ok() {
            ticks.tick().await;
            match self.tick(purged).await {
                Ok(upto) => purged = upto,
                Err(error) => tracing::debug!(%error, "failed to compact the log"),
            }
        }
    }

    /// Triggers a snapshot if one is due, and purges the log behind the newest one. `purged` is the
    /// highest index whose purge has been requested so far; returns its new value.
    async fn tick(&self, purged: u64) -> Result<u64, LeaderError> {
        let size = self.log_size();
        if size.needs_snapshot() && !self.snapshots.failures().within(SNAPSHOT_RETRY) {
            // This is a no-op while a snapshot is being built.
            self.consensus.raft.trigger().snapshot().await.map_err(stopped)?;
        }
        let upto = size.purge_upto(self.log.keeping(size.snapshot, size.bytes_kept()));
        if upto > purged {
            self.purge(upto).await?;
        }
        Ok(upto.max(purged))
    }

    fn log_size(&self) -> LogSize {
        let metrics = self.consensus.metrics();
        let applied = metrics.last_applied.map_or(0, |applied| applied.index);
        let snapshot = metrics.snapshot.map_or(0, |snapshot| snapshot.index);
        LogSize {
            bounds: self.bounds,
            applied,
            snapshot,
            snapshot_bytes: self.snapshots.newest().map_or(0, |newest| newest.body_bytes()),
            bytes_since: self.log.bytes_between(snapshot, applied),
        }
    }

    /// Purges the log up to `upto`. openraft postpones the purge while those entries are being sent
    /// to a follower, so this also raises the `PurgeFloor`, which closes such append streams.
    async fn purge(&self, upto: u64) -> Result<(), LeaderError> {
        self.floor.raise(upto);
        self.consensus.raft.trigger().purge_log(upto).await.map_err(stopped)
    }

    async fn compact(&self) -> Result<LogIndex, LeaderError> {
        let applied = self.consensus.metrics().last_applied.map_or(0, |applied| applied.index);
        let index = self.build_snapshot(applied).await?;
        self.purge(index).await?;
        let purged = self.consensus.wait_for(|metrics| metrics.purged.filter(|purged| purged.index >= index));
        match timeout(BACKUP_BUILD_TIMEOUT, purged).await {
            Ok(Some(_)) => Ok(LogIndex(index)),
            Ok(None) => Err(LeaderError::Stopped("the Raft task exited".to_owned())),
            Err(_) => Err(LeaderError::Unknown("timed out purging the log".to_owned())),
        }
    }

    /// Waits for a snapshot that includes index `wanted`, triggering one if necessary. Returns the
    /// snapshot's index.
    async fn build_snapshot(&self, wanted: u64) -> Result<u64, LeaderError> {
        let deadline = Instant::now() + BACKUP_BUILD_TIMEOUT;
        let failures = self.snapshots.failures().count();
        loop {
            let newest = self.consensus.metrics().snapshot;
            if let Some(index) = newest.map(|at| at.index).filter(|index| *index >= wanted) {
                return Ok(index);
            }
            if let Some(reason) = self.snapshots.failures().since(failures) {
                return Err(LeaderError::Unknown(format!("the snapshot could not be written: {reason}")));
            }
            if Instant::now() >= deadline {
                return Err(LeaderError::Unknown("timed out building the snapshot".to_owned()));
            }
            // This is a no-op while a snapshot is being built. That build may have started too
            // early, so trigger again on each iteration.
            self.consensus.raft.trigger().snapshot().await.map_err(stopped)?;
            let built = self.consensus.wait_for(|metrics| (metrics.snapshot != newest).then_some(()));
            // The loop checks again whether or not this times out.
            let _ = timeout(BACKUP_RETRY, built).await;
        }
    }
}

fn stopped(fatal: Fatal<TypeConfig>) -> LeaderError {
    LeaderError::Stopped(fatal.to_string())
}
