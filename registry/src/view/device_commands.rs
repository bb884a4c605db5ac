//! Device command lookups.

use std::{ops::Bound, sync::Arc, time::Duration};

use compact_str::CompactString;

use super::RegistryView;
use crate::{
    commands::DeviceCommandChange,
    model::{
        device_command::{Attempt, DeviceCommand, DeviceCommandState},
        ids::{DeviceCommandId, DeviceKey, UnixMillis, namespace_or_default},
        policy::Share,
    },
};

/// Filters a listing of device commands. A command must match every field that is set.
#[derive(Debug, Clone, Copy, Default)]
pub struct DeviceCommandFilter<'a> {
    /// An empty string selects the default namespace.
    pub namespace: &'a str,
    /// The group through which the command was sent.
    pub group: Option<&'a str>,
    pub device: Option<&'a str>,
    /// The sender's deduplication key.
    pub key: Option<&'a str>,
    /// The accepted states. Empty accepts all.
    pub states: &'a [DeviceCommandState],
}

impl DeviceCommandFilter<'_> {
    /// Returns whether `command` matches the filter.
    pub fn selects(&self, command: &DeviceCommand) -> bool {
        let request = &command.request;
        request.namespace == namespace_or_default(self.namespace)
            && self.group.is_none_or(|group| request.group == group)
            && self.device.is_none_or(|device| command.device == device)
            && self.key.is_none_or(|key| request.key == key)
            && (self.states.is_empty() || self.states.contains(&command.state))
    }
}

/// Totals over all device commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceCommandCounts {
    /// Commands that have not ended.
    pub open: u64,
    /// Commands that have ended and are still retained.
    pub ended: u64,
    /// The estimated memory use.
    pub bytes: u64,
}

impl RegistryView {
    pub fn device_command(&self, id: DeviceCommandId) -> Option<Arc<DeviceCommand>> {
        self.tables.load().device_commands.read().get(id).cloned()
    }

    /// Returns the device's command with the given deduplication key.
    pub fn device_command_of_key(&self, device: &DeviceKey, key: &str) -> Option<Arc<DeviceCommand>> {
        let tables = self.tables.load();
        let table = tables.device_commands.read();
        table.of_device(device).find(|command| command.request.key == key).cloned()
    }

    /// Returns the device's commands that have not ended, in creation order.
    pub fn open_device_commands(&self, device: &DeviceKey) -> Vec<Arc<DeviceCommand>> {
        let tables = self.tables.load();
        let table = tables.device_commands.read();
        table.of_device(device).filter(|command| !command.state.has_ended()).cloned().collect()
    }

    /// Returns up to `limit` devices that have commands, in key order, starting after `after`.
    /// Includes devices whose commands have all ended.
    pub fn devices_with_commands(&self, after: Option<&DeviceKey>, limit: usize) -> Vec<DeviceKey> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.tables.load().device_commands.read().devices_from(from).take(limit).cloned().collect()
    }

    /// Returns up to `limit` matching commands with an id greater than `after`, sorted by id.
    ///
    /// Scans from `after` without holding a lock until the page is full, so a complete listing
    /// reads each command once.
    pub fn device_commands_after(
        &self,
        after: DeviceCommandId,
        filter: &DeviceCommandFilter<'_>,
        limit: usize,
    ) -> Vec<Arc<DeviceCommand>> {
        let tables = self.tables.load();
        let is_wanted = |command: &&Arc<DeviceCommand>| command.id > after && filter.selects(command);
        if let Some(device) = filter.device {
            let device = DeviceKey::new(filter.namespace, device);
            let table = tables.device_commands.read();
            return table.of_device(&device).filter(is_wanted).take(limit).cloned().collect();
        }
        let all = tables.device_commands.read().all().clone();
        all.range_from(&after).map(|(_, command)| command).filter(is_wanted).take(limit).cloned().collect()
    }

    /// Returns the memory used by open device commands in each namespace that has any. This is the
    /// usage that the `command_bytes` quota limits.
    pub fn device_command_bytes(&self) -> Vec<(CompactString, u64)> {
        self.tables.load().device_commands.read().open_bytes()
    }

    /// Returns a namespace's share of the memory for device commands.
    pub fn device_command_share(&self, namespace: &str) -> Share {
        let quota = self.quotas(namespace).command_bytes;
        self.tables.load().device_commands.read().share(namespace, quota)
    }

    pub fn device_command_counts(&self) -> DeviceCommandCounts {
        let tables = self.tables.load();
        let table = tables.device_commands.read();
        DeviceCommandCounts { open: table.open() as u64, ended: table.ended() as u64, bytes: table.bytes() }
    }

    /// Returns up to `limit` changes that expire the commands overdue at `at` and delete those that
    /// ended before `ended_before`.
    pub(crate) fn overdue_device_commands(
        &self,
        at: UnixMillis,
        ended_before: UnixMillis,
        limit: usize,
    ) -> Vec<DeviceCommandChange> {
        let tables = self.tables.load();
        let table = tables.device_commands.read();
        let is_running =
            |id: &DeviceCommandId| table.get(*id).is_some_and(|command| self.has_time_left(command, at));
        let expired = table.overdue(at).filter(|id| !is_running(id)).map(DeviceCommandChange::Expire);
        let forgotten = table
            .ended_before(ended_before)
            .map(|command| DeviceCommandChange::Forget { command, ended_before });
        expired.chain(forgotten).take(limit).collect()
    }

    /// Returns whether the node that started `attempt` can still record its end.
    pub fn is_attempt_alive(&self, attempt: &Attempt) -> bool {
        self.node(attempt.node).is_some_and(|node| node.up && node.incarnation == attempt.incarnation)
    }

    /// Returns whether the command has an attempt in flight whose timeout may outlast the command's
    /// `ttl`. Such a command stays open, so that it can still be cancelled or awaited.
    fn has_time_left(&self, command: &DeviceCommand, at: UnixMillis) -> bool {
        let overdue_by = Duration::from_millis(at.0.saturating_sub(command.request.expires_at.0));
        command.request.timeout.is_some_and(|timeout| overdue_by < timeout)
            && command.pending_attempt().is_some_and(|attempt| self.is_attempt_alive(attempt))
    }
}
