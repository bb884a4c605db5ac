//! Results that arrive while no attempt is waiting for them.
//!
//! An agent keeps such a result for the next attempt. An MQTT client sends it once and may then sleep,
//! so the node stores it immediately.

use std::sync::Arc;

use rollcall_proto::device;
use rollcall_registry::{
    Registrar,
    commands::DeviceCommandChange,
    model::{
        device_command::DeviceCommand,
        ids::{DeviceCommandId, DeviceKey},
    },
    view::DeviceCommandFilter,
};
use rollcall_router::{Failure, Headers, Reply, Timings};

use super::{DeviceCommands, stored_result};
use crate::limits::{COMMAND_RETRY, MQTT_RESEND_WAITS};

impl DeviceCommands {
    /// Returns the commands that `device` may have received but has not replied to, oldest first.
    pub(crate) fn unanswered(&self, device: &DeviceKey) -> Vec<Arc<DeviceCommand>> {
        let filter = DeviceCommandFilter {
            namespace: &device.namespace,
            device: Some(&device.device),
            ..DeviceCommandFilter::default()
        };
        let mut commands =
            self.inner.cluster.view().device_commands_after(DeviceCommandId(0), &filter, usize::MAX);
        commands.retain(|command| command.attempts > 0 && command.state.takes_result());
        commands
    }

    /// Returns whether a new connection should wait for a resent reply before it repeats `command`.
    pub(crate) fn begin_resend_wait(&self, command: &DeviceCommand) -> bool {
        if command.state.has_ended() {
            return false;
        }
        let view = self.inner.cluster.view();
        let mut waits = self.inner.resend_waits.lock();
        // This bounds the table by the number of open commands.
        if waits.len() as u64 > 2 * view.device_command_counts().open {
            waits.retain(|id, _| view.device_command(*id).is_some_and(|command| !command.state.has_ended()));
            waits.shrink_to_fit();
        }
        let count = waits.entry(command.id).or_default();
        *count = count.saturating_add(1);
        *count <= MQTT_RESEND_WAITS
    }

    /// Ends the command `id` with its device's `result`, in the background, unless an attempt does.
    pub(crate) fn finish_late(&self, id: DeviceCommandId, result: device::Result) {
        let view = self.inner.cluster.view();
        let Some(command) = view.device_command(id).filter(|command| command.state.takes_result()) else {
            return;
        };
        let Some(attempt) = &command.last_attempt else { return };
        let result = if let Some(error) = result.error {
            let failure = Failure::from(error);
            stored_result::encode_failure(failure.on_device(command.device.clone()))
        } else {
            let reply = Reply {
                payload: result.payload,
                headers: Headers::new(result.content_type, result.metadata),
                device_id: command.device.clone(),
                epoch: attempt.epoch,
                node: view.node(attempt.node).map(|node| node.name.as_str().into()).unwrap_or_default(),
                attempts: 1,
                index: view.applied_index(),
                timings: Timings::default(),
            };
            stored_result::encode_reply(
                reply,
                id,
                view.cluster_id().map(|id| id.to_string()).unwrap_or_default(),
            )
        };
        let inner = Arc::clone(&self.inner);
        // A connection reports each of its commands once, which bounds the number of these tasks.
        tokio::spawn(async move {
            // An open attempt stores the result with its timings, unless it is timing out at this moment.
            // The delay only saves a second write, which would have no effect.
            if command.pending_attempt().is_some() {
                tokio::time::sleep(COMMAND_RETRY).await;
            }
            if inner.cluster.view().device_command(id).is_some_and(|command| command.state.takes_result()) {
                inner.writer.commit_with_retries(DeviceCommandChange::Finish { command: id, result }).await;
            }
        });
    }
}
