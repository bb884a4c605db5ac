//! Operations on the commands that share a key: selecting a percentage of their devices, counting the
//! commands, and cancelling them.

use std::sync::Arc;

use rollcall_registry::{
    AdminError, Registrar, RegistryView,
    commands::DeviceCommandChange,
    limits::COMMANDS_PER_ENTRY,
    model::{
        device_command::{DeviceCommand, DeviceCommandState},
        feature_level::FeatureLevel,
        ids::{DeviceCommandId, LogIndex},
    },
    view::DeviceCommandFilter,
};
use sha2::{Digest, Sha256};

use super::{DeviceCommands, change_writer};

/// The maximum number of passes of a cancellation. Later passes find the commands of a request that
/// was still being stored.
const CANCEL_PASSES: usize = 4;

/// Command counts by state; see `CountCommandsResponse`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommandCounts {
    pub(crate) queued: u64,
    pub(crate) sent: u64,
    pub(crate) running: u64,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    pub(crate) expired: u64,
    pub(crate) cancelled: u64,
    pub(crate) active: u64,
    pub(crate) unanswered: u64,
}

/// What a cancellation does to running handlers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handlers {
    Finish,
    Stop,
}

/// The result of [`DeviceCommands::cancel_all`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cancellation {
    /// The commands that were cancelled.
    pub(crate) cancelled: u64,
    /// The commands that are left to finish.
    pub(crate) running: u64,
    /// All selected commands, ended ones included.
    pub(crate) commands: u64,
    pub(crate) index: LogIndex,
}

impl DeviceCommands {
    /// Counts the commands that a filter selects.
    pub(crate) fn count(&self, filter: &DeviceCommandFilter<'_>) -> CommandCounts {
        let view = self.inner.cluster.view();
        let mut counts = CommandCounts::default();
        for command in selected(view, filter) {
            *match command.state {
                DeviceCommandState::Queued => &mut counts.queued,
                DeviceCommandState::Sent => &mut counts.sent,
                DeviceCommandState::Running => &mut counts.running,
                DeviceCommandState::Succeeded => &mut counts.succeeded,
                DeviceCommandState::Failed | DeviceCommandState::Unanswered => &mut counts.failed,
                DeviceCommandState::Expired => &mut counts.expired,
                DeviceCommandState::Cancelled => &mut counts.cancelled,
            } += 1;
            let has_result = !command.state.takes_result() || command.state == DeviceCommandState::Unanswered;
            let was_missed = command.state == DeviceCommandState::Expired && view.can_receive(&command);
            if is_active(view, &command) {
                counts.active += 1;
            } else if was_missed || command.attempts > 0 && !has_result {
                counts.unanswered += 1;
            }
        }
        counts
    }

    /// Cancels the unfinished commands that `filter` selects and `may_cancel` permits, in batches
    /// of thousands per Raft entry.
    ///
    /// # Errors
    /// Fails like [`rollcall_registry::Registry::administer`]. Some commands may have been
    /// cancelled by then.
    pub(crate) async fn cancel_all(
        &self,
        filter: &DeviceCommandFilter<'_>,
        may_cancel: impl Fn(&DeviceCommand) -> bool,
        handlers: Handlers,
    ) -> Result<Cancellation, AdminError> {
        let cluster = &self.inner.cluster;
        let view = cluster.view();
        let mut done = Cancellation { cancelled: 0, running: 0, commands: 0, index: view.applied_index() };
        let can_withdraw = handlers == Handlers::Finish && view.feature_level() >= FeatureLevel::V0_4;
        let change = if can_withdraw { DeviceCommandChange::Withdraw } else { DeviceCommandChange::Cancel };
        for _ in 0..CANCEL_PASSES {
            let mut commands = selected(view, filter);
            commands.retain(|command| may_cancel(command));
            done.commands = commands.len() as u64;
            commands.retain(|command| !command.state.has_ended());
            if handlers == Handlers::Finish {
                let open = commands.len();
                commands.retain(
                    |command| if can_withdraw { !command.is_withdrawn } else { command.attempts == 0 },
                );
                done.running = (open - commands.len()) as u64;
            }
            if commands.is_empty() {
                break;
            }
            // Cancel the newest commands first. Cancelling a running command frees a slot, which
            // would otherwise let the next queued command start.
            for batch in commands.rchunks(COMMANDS_PER_ENTRY) {
                let changes = batch.iter().map(|command| change(command.id)).collect();
                done.index = change_writer::commit(cluster, changes).await?;
                let states = batch.iter().filter_map(|command| Some(view.device_command(command.id)?.state));
                done.cancelled +=
                    states.filter(|state| *state == DeviceCommandState::Cancelled).count() as u64;
            }
        }
        Ok(done)
    }
}

fn selected(view: &RegistryView, filter: &DeviceCommandFilter<'_>) -> Vec<Arc<DeviceCommand>> {
    view.device_commands_after(DeviceCommandId(0), filter, usize::MAX)
}

/// Returns whether a command is in flight, or is unfinished and could be delivered now.
fn is_active(view: &RegistryView, command: &DeviceCommand) -> bool {
    if command.state.has_ended() {
        return false;
    }
    command.pending_attempt().is_some_and(|attempt| view.is_attempt_alive(attempt))
        || view.can_receive(command)
}

/// Returns the position of `device` in a random order that depends on `key`. The hash must be stable
/// across versions, because different nodes may store the percentages of one key.
pub(super) fn position(key: &str, device: &str) -> u32 {
    let digest = Sha256::new().chain_update(key).chain_update([0]).chain_update(device).finalize();
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// Returns whether `device` is within the first `percent` of that order.
pub(super) fn is_in_wave(key: &str, device: &str, percent: f64) -> bool {
    f64::from(position(key, device)) < percent / 100.0 * 2f64.powi(32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waves_are_nested_and_differ_per_key() {
        let wave = |key: &str, percent: f64| -> Vec<u32> {
            (0..2_000).filter(|number| is_in_wave(key, &format!("kiosk-{number}"), percent)).collect()
        };
        let (small, large) = (wave("v2", 1.0), wave("v2", 10.0));
        assert!((10..30).contains(&small.len()) && (160..240).contains(&large.len()));
        assert!(small.iter().all(|number| large.contains(number)));
        assert_eq!(wave("v2", 100.0).len(), 2_000);
        assert_ne!(wave("v3", 1.0), small);
    }
}
