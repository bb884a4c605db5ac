//! The leader task that expires overdue device commands and deletes ended ones after their
//! retention period.

use crate::{
    clock::expiry_now,
    commands::{ChangeDeviceCommands, Command},
    limits::{ENDED_COMMAND_RETENTION, GC_ENTRIES, GC_ROWS},
    model::ids::UnixMillis,
    raft::consensus::Consensus,
    view::RegistryView,
};

/// Writes a bounded number of entries for the commands that are due.
pub(super) async fn tick(consensus: &Consensus, view: &RegistryView) {
    for _ in 0..GC_ENTRIES {
        let at = expiry_now();
        let ended_before = UnixMillis(at.0.saturating_sub(ENDED_COMMAND_RETENTION.as_millis() as u64));
        let changes = view.overdue_device_commands(at, ended_before, GC_ROWS);
        if changes.is_empty() {
            return;
        }
        let command = Command::ChangeDeviceCommands(ChangeDeviceCommands { at, changes });
        if let Err(error) = consensus.write(command).await {
            tracing::debug!(%error, "failed to expire device commands; will retry");
            return;
        }
    }
}
