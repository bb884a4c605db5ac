//! Device command lookups.

use std::{ops::Bound, sync::Arc, time::Duration};

use compact_str::CompactString;

use super::RegistryView;
use crate::{
    commands::{DeviceCommandChange, RolloutChange},
    model::{
        device_command::{
            Attempt, DeviceCommand, DeviceCommandRequest, DeviceCommandState, SpentKey, rollout::Rollout,
        },
        ids::{DeviceCommandId, DeviceKey, RolloutId, UnixMillis, namespace_or_default},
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
        self.selects_request(&command.request)
            && self.device.is_none_or(|device| command.device == device)
            && (self.states.is_empty() || self.states.contains(&command.state))
    }

    /// Returns whether `request` has the filter's namespace, group and key.
    pub fn selects_request(&self, request: &DeviceCommandRequest) -> bool {
        request.namespace == namespace_or_default(self.namespace)
            && self.group.is_none_or(|group| request.group == group)
            && self.key.is_none_or(|key| request.key == key)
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

    /// Returns what remains of the device's evicted command with the given key.
    pub fn spent_command_key(&self, device: &DeviceKey, key: &str) -> Option<Arc<SpentKey>> {
        self.tables.load().device_commands.read().spent_key(device, key).cloned()
    }

    /// Returns the device's commands that have not ended, in creation order.
    pub fn open_device_commands(&self, device: &DeviceKey) -> Vec<Arc<DeviceCommand>> {
        self.device_commands_where(device, |command| !command.state.has_ended())
    }

    /// Returns the device's commands that `is_wanted` accepts, in creation order.
    pub fn device_commands_where(
        &self,
        device: &DeviceKey,
        is_wanted: impl Fn(&DeviceCommand) -> bool,
    ) -> Vec<Arc<DeviceCommand>> {
        let tables = self.tables.load();
        let table = tables.device_commands.read();
        table.of_device(device).filter(|command| is_wanted(command)).cloned().collect()
    }

    /// Returns whether the command's device is connected and takes commands of its group.
    pub fn can_receive(&self, command: &DeviceCommand) -> bool {
        self.device(&command.device_key()).is_some_and(|device| {
            device.enabled && device.session.is_some() && device.profile.belongs_to(&command.request.group)
        })
    }

    pub fn rollout(&self, id: RolloutId) -> Option<Arc<Rollout>> {
        self.tables.load().device_commands.read().rollouts.get(&id).cloned()
    }

    /// Returns the rollout that the commands of `request` belong to.
    pub fn rollout_of(&self, request: &DeviceCommandRequest) -> Option<Arc<Rollout>> {
        self.rollout(request.rollout()?)
    }

    /// Returns the rollout with the namespace, group and key of `request`.
    pub fn rollout_named(&self, request: &DeviceCommandRequest) -> Option<Arc<Rollout>> {
        self.tables.load().device_commands.read().rollout_named(request).cloned()
    }

    /// Returns all rollouts, oldest first.
    pub fn rollouts(&self) -> Vec<Arc<Rollout>> {
        self.tables.load().device_commands.read().rollouts.values().cloned().collect()
    }

    /// Returns the commands of a rollout that have not been evicted, sorted by id.
    pub fn rollout_commands(&self, rollout: &Rollout) -> Vec<Arc<DeviceCommand>> {
        let all = self.tables.load().device_commands.read().all().clone();
        let first = DeviceCommandId(rollout.id.0);
        let range = all.range_from(&first).take_while(|(id, _)| id.0 <= rollout.progress.last_command_id);
        range
            .map(|(_, command)| command)
            .filter(|it| it.request.rollout() == Some(rollout.id))
            .cloned()
            .collect()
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
    /// ended before `ended_before`, along with their keys and rollouts.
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
        let keys = table.has_expired_key(at).then_some(DeviceCommandChange::ForgetKeys);
        let old = table.rollouts.values().filter(|it| it.open() == 0 && it.request.expires_at < ended_before);
        let rollouts = old.map(|it| DeviceCommandChange::ChangeRollout {
            rollout: it.id,
            change: RolloutChange::Forget(true),
        });
        keys.into_iter().chain(expired).chain(forgotten).chain(rollouts).take(limit).collect()
    }

    /// Returns whether the node that started `attempt` can still record its end.
    pub fn is_attempt_alive(&self, attempt: &Attempt) -> bool {
        self.node(attempt.node).is_some_and(|node| node.up && node.incarnation == attempt.incarnation)
    }

    /// Returns whether the command has an attempt in flight whose timeout may outlast the command's
    /// `ttl`. Such a command stays open, so that it can still be cancelled or awaited.
    fn has_time_left(&self, command: &DeviceCommand, at: UnixMillis) -> bool {
        let overdue_by = Duration::from_millis(at.0.saturating_sub(command.request.expires_at.0));
        command.request.granted_timeout().is_some_and(|timeout| overdue_by < timeout)
            && command.pending_attempt().is_some_and(|attempt| self.is_attempt_alive(attempt))
    }
}
