//! Batches device command changes into Raft entries. Changes that arrive while an entry is in
//! flight share the next entry.

use rollcall_registry::{
    AdminError, Registrar, Registry,
    clock::unix_now,
    commands::{ChangeDeviceCommands, Command, DeviceCommandChange},
    limits::{BATCH_BYTES, COMMANDS_PER_ENTRY},
    model::ids::LogIndex,
};
use rollcall_transport::critical_task;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use crate::limits::{COMMAND_CHANGE_APPLIED, COMMAND_CHANGE_RETRY, COMMAND_CHANGES_QUEUED};

type Result = std::result::Result<LogIndex, AdminError>;

/// A handle for submitting changes to the writer task. Cheap to clone.
#[derive(Clone)]
pub(super) struct ChangeWriter {
    queue: mpsc::Sender<Waiting>,
}

/// A queued change, and the channel that reports its commit.
struct Waiting {
    change: DeviceCommandChange,
    written: oneshot::Sender<Result>,
}

impl ChangeWriter {
    /// Spawns the writer task, which runs until all handles are dropped. Must be called within a
    /// Tokio runtime.
    pub(super) fn start(cluster: Registry) -> Self {
        let (queue, changes) = mpsc::channel(COMMAND_CHANGES_QUEUED);
        tokio::spawn(critical_task(write(cluster, changes)));
        Self { queue }
    }

    /// Returns whether the queue is full, in which case new commands are rejected.
    pub(super) fn is_full(&self) -> bool {
        self.queue.capacity() == 0
    }

    /// Commits a change, and waits until this node has applied it.
    ///
    /// # Errors
    /// Fails like [`Registry::administer`].
    ///
    /// # Cancel safety
    /// Dropping the future does not undo the change.
    pub(super) async fn write(&self, change: DeviceCommandChange) -> Result {
        let (written, result) = oneshot::channel();
        let waiting = Waiting { change, written };
        self.queue.send(waiting).await.map_err(|_closed| AdminError::Stopping)?;
        result.await.unwrap_or(Err(AdminError::Stopping))
    }

    /// Commits a change, retrying for as long as there is no leader or the outcome is unknown.
    /// Returns `false` if the registry rejects it.
    pub(super) async fn commit_with_retries(&self, change: DeviceCommandChange) -> bool {
        loop {
            match self.write(change.clone()).await {
                Ok(_) | Err(AdminError::Behind(_) | AdminError::Stopping) => return true,
                Err(AdminError::NoLeader { .. } | AdminError::Unknown) => sleep(COMMAND_CHANGE_RETRY).await,
                Err(
                    error @ (AdminError::Record(_) | AdminError::AboveLevel { .. } | AdminError::Refused(_)),
                ) => {
                    tracing::warn!(%error, "failed to update a device command");
                    return false;
                }
            }
        }
    }

    /// Queues a change on a best-effort basis, without waiting for its commit.
    pub(super) fn note(&self, change: DeviceCommandChange) {
        let (written, _) = oneshot::channel();
        drop(self.queue.try_send(Waiting { change, written }));
    }
}

async fn write(cluster: Registry, mut queue: mpsc::Receiver<Waiting>) {
    let mut left_over = None;
    loop {
        let first = match left_over.take() {
            Some(left_over) => left_over,
            None => match queue.recv().await {
                Some(first) => first,
                None => return,
            },
        };
        let mut entry = Entry::default();
        entry.add(first);
        while let Ok(next) = queue.try_recv() {
            if !entry.has_capacity_for(&next.change) {
                left_over = Some(next);
                break;
            }
            entry.add(next);
        }
        let result = commit(&cluster, entry.changes).await;
        for written in entry.written {
            // The submitter may have stopped waiting.
            let _ = written.send(result.clone());
        }
    }
}

/// Commits changes to at most [`COMMANDS_PER_ENTRY`] commands as one entry, and waits until this
/// node has applied it. Callers that already have a full batch use this directly, bypassing the
/// queue.
///
/// # Errors
/// Fails like [`Registry::administer`].
pub(super) async fn commit(cluster: &Registry, changes: Vec<DeviceCommandChange>) -> Result {
    let command = ChangeDeviceCommands { at: unix_now(), changes };
    match Box::pin(cluster.administer(Command::ChangeDeviceCommands(command))).await {
        // The entry is committed but not yet applied here. Keep waiting, because the caller reads
        // the result from this replica.
        Err(AdminError::Behind(index)) => {
            let applied = cluster.wait_applied(index, COMMAND_CHANGE_APPLIED).await;
            applied.map(|()| index).map_err(|_behind| AdminError::Behind(index))
        }
        result => result,
    }
}

/// The changes of one Raft entry.
#[derive(Default)]
struct Entry {
    changes: Vec<DeviceCommandChange>,
    written: Vec<oneshot::Sender<Result>>,
    commands: usize,
    bytes: usize,
}

impl Entry {
    fn has_capacity_for(&self, change: &DeviceCommandChange) -> bool {
        self.commands + change.commands() <= COMMANDS_PER_ENTRY
            && self.bytes + change.encoded_bytes() <= BATCH_BYTES
    }

    fn add(&mut self, Waiting { change, written }: Waiting) {
        self.commands += change.commands();
        self.bytes += change.encoded_bytes();
        self.changes.push(change);
        self.written.push(written);
    }
}
