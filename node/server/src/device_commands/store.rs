//! Stores commands: for one device, or for each device of a group.

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use rollcall_registry::{
    AdminError, Registrar, RegistryView,
    clock::unix_now,
    commands::{DeviceCommandChange, StoredRequest},
    limits::{COMMAND_TIMEOUT, COMMANDS_PER_ENTRY, DEVICE_COMMAND_HEAD_BYTES},
    model::{
        device_command::{DeviceCommand, DeviceCommandRequest},
        feature_level::FeatureLevel,
        ids::{DeviceKey, LogIndex},
    },
};
use thiserror::Error;

use super::{CommandRequest, DeviceCommands, keyed::is_in_wave, request::MAX_TIMEOUT};
use crate::calls::InvalidField;

/// The result of storing the commands of a request.
#[derive(Debug, Clone)]
pub(crate) struct StoredCommands {
    /// The command, if the request named a device.
    pub(crate) command: Option<Arc<DeviceCommand>>,
    /// The key shared by all of the commands.
    pub(crate) key: CompactString,
    /// The number of matching devices, before `percent` is applied.
    pub(crate) devices: u64,
    /// The number of commands, including those from an earlier request with the same key.
    pub(crate) commands: u64,
    /// The number of devices that got no command, because they have too many pending commands or
    /// another command uses the key.
    pub(crate) refused: u64,
    /// The index of the entry that stored the last command.
    pub(crate) index: LogIndex,
}

/// An error in storing commands.
#[derive(Debug, Error)]
pub(crate) enum StoreError {
    /// A request field is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidField),
    /// The group has no such device, or the device lacks the requested labels.
    #[error("the group has no device {0} that matches the request")]
    UnknownDevice(String),
    /// The limit on pending commands has been reached.
    #[error(
        "too many commands are pending for the device or in the cluster: cancel some, or wait for them to end"
    )]
    Full,
    /// The commands would exceed the namespace's share of the storage.
    #[error(
        "the namespace `{namespace}` uses {used} of its {limit} bytes of command storage, and the request needs \
         {needed} more: cancel commands, or raise the quota `command_bytes` in the namespace's policy"
    )]
    ShareExceeded { namespace: CompactString, used: u64, limit: u64, needed: u64 },
    /// The device has a command with this key for another group or action.
    #[error(
        "the device has a command with the key {0} for another group, action or payload: choose another key"
    )]
    KeyTaken(CompactString),
    /// A device has a command with this key, group and action, but another payload.
    #[error(
        "device {device} has a command with the key {key} and another payload or content type: \
         choose another key"
    )]
    OtherPayload { device: CompactString, key: CompactString },
    /// No device matches the request for a rollout.
    #[error("the group `{0}` has no device that matches the request")]
    NoDevice(CompactString),
    #[error(
        "the devices have commands with the key {0} that belong to no rollout of the group: choose another key"
    )]
    KeyOutsideRollout(CompactString),
    #[error("the key {0} belongs to a rollout: repeat the rollout to add devices, or choose another key")]
    KeyOfRollout(CompactString),
    #[error(
        "the rollout {key} has yet to send this action to device {device}, and would undo this command: \
         cancel that rollout or let it finish, or mark this command as concurrent"
    )]
    BehindRollout { device: CompactString, key: CompactString },
    #[error("the group has a rollout with the key {0} and another command or sender: choose another key")]
    OtherRollout(CompactString),
    #[error("too many rollouts are unfinished in the namespace or in the cluster: cancel some")]
    TooManyRollouts,
    /// The queue of changes to the log is full.
    #[error("too many commands are being stored: retry later")]
    Busy,
    /// The registry change failed, or its outcome is unknown.
    #[error(transparent)]
    Change(#[from] AdminError),
}

impl DeviceCommands {
    /// Stores the commands of a request. A retry with the same key stores only the missing ones.
    ///
    /// # Errors
    /// See [`StoreError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, some commands may have been stored. A retry with the same key
    /// stores the rest.
    pub(crate) async fn send(&self, input: &CommandRequest) -> Result<StoredCommands, StoreError> {
        let mut request = input.check(unix_now())?;
        self.admit(&mut request)?;
        if self.inner.cluster.view().feature_level() < FeatureLevel::V0_4 {
            drop_options(&mut request);
        }
        let mut devices = self.matching_devices(&request, input)?;
        let matched = devices.len() as u64;
        if let Some(percent) = input.percent {
            devices.retain(|device| is_in_wave(&request.key, device, percent));
        }
        let stored = self.store(&request, &devices).await?;
        let command = stored.command.filter(|_| !input.device_id.is_empty());
        Ok(StoredCommands { command, devices: matched, ..stored })
    }

    /// Applies the group's policy to a request, and refuses it if the node cannot store commands now.
    pub(super) fn admit(&self, request: &mut DeviceCommandRequest) -> Result<(), StoreError> {
        limit_timeout(self.inner.cluster.view(), request)?;
        if self.inner.writer.is_full() { Err(StoreError::Busy) } else { Ok(()) }
    }

    pub(super) fn matching_devices(
        &self,
        request: &DeviceCommandRequest,
        input: &CommandRequest,
    ) -> Result<Vec<CompactString>, StoreError> {
        let view = self.inner.cluster.view();
        let labels: Vec<(&str, &str)> =
            input.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        if input.device_id.is_empty() {
            let mut devices = view.group_devices(&request.namespace, &request.group, &labels);
            if let Some(among) = &input.among {
                devices.retain(|device| among.contains(device));
            }
            return Ok(devices);
        }
        let device = DeviceKey::new(&request.namespace, &input.device_id);
        let matches = view.device(&device).is_some_and(|known| {
            known.profile.belongs_to(&request.group) && known.profile.carries(labels.iter().copied())
        });
        if matches {
            Ok(vec![device.device])
        } else {
            Err(StoreError::UnknownDevice(input.device_id.clone()))
        }
    }

    /// Returns the `devices` that have no command with the request's key, and a tally of the others.
    ///
    /// # Errors
    /// Fails if the key is in use with another payload, or if the new commands would not fit.
    pub(super) fn lacking<'a>(
        &'a self,
        request: &'a DeviceCommandRequest,
        devices: &[CompactString],
    ) -> Result<(Vec<CompactString>, Tally<'a>), StoreError> {
        let view = self.inner.cluster.view();
        let mut tally = Tally::new(view, request);
        let lacking: Vec<_> =
            devices.iter().filter(|device| tally.add(device) == Key::Unused).cloned().collect();
        tally.check_payloads()?;
        check_share(view, request, lacking.len())?;
        Ok((lacking, tally))
    }

    /// Stores the commands that `devices` lack, in that order.
    pub(super) async fn store(
        &self,
        request: &DeviceCommandRequest,
        devices: &[CompactString],
    ) -> Result<StoredCommands, StoreError> {
        let view = self.inner.cluster.view();
        let chosen = devices.len();
        let (devices, mut tally) = self.lacking(request, devices)?;
        if request.rollout().is_none() {
            self.check_order(request, &devices)?;
        }
        let mut index = view.applied_index();
        let mut same_as = None;
        for devices in devices.chunks(COMMANDS_PER_ENTRY) {
            // Write the payload to the log only once. Later chunks refer to a command of the first
            // chunk.
            let stored = match same_as.filter(|command| view.device_command(*command).is_some()) {
                Some(command) => StoredRequest::SameAs(command),
                None => StoredRequest::New(Box::new(request.clone())),
            };
            let change = DeviceCommandChange::Store { request: stored, devices: devices.to_vec() };
            index = self.inner.writer.write(change).await?;
            for device in devices {
                tally.add(device);
            }
            // A concurrent request with the same key may have stored a different command first, so
            // refer only to a command whose request is identical.
            same_as = tally.last.as_ref().filter(|last| *last.request == *request).map(|last| last.id);
        }

        if tally.commands == 0 && chosen > 0 {
            tally.check_payloads()?;
            if tally.is_taken {
                return Err(StoreError::KeyTaken(request.key.clone()));
            }
            check_share(view, request, devices.len())?;
            return Err(StoreError::Full);
        }
        Ok(StoredCommands {
            command: tally.last,
            devices: chosen as u64,
            commands: tally.commands as u64,
            refused: (chosen - tally.commands) as u64,
            key: request.key.clone(),
            index,
        })
    }
}

/// Rewrites a request for a cluster below feature level 11, whose nodes repeat any command that has
/// attempts left. A single attempt with the time of all of them keeps it from starting twice.
fn drop_options(request: &mut DeviceCommandRequest) {
    let attempts = if request.is_idempotent() { 1 } else { std::mem::replace(&mut request.max_attempts, 1) };
    let timeout = request.timeout.map(|timeout| timeout.saturating_mul(attempts).min(MAX_TIMEOUT));
    request.timeout = timeout.or(Some(COMMAND_TIMEOUT));
    request.options = None;
}

/// Refuses a timeout above the `max_timeout` of the group's policy, and lowers the default to it.
fn limit_timeout(view: &RegistryView, request: &mut DeviceCommandRequest) -> Result<(), InvalidField> {
    let max_of =
        |group: &str| -> Option<Duration> { view.group_policy(&request.namespace, group).max_timeout };
    match (max_of(&request.group).or_else(|| max_of("")), request.timeout) {
        (Some(max), None) if max < COMMAND_TIMEOUT => {
            request.timeout = Some(max);
            Ok(())
        }
        (Some(max), Some(timeout)) if timeout > max => {
            let [timeout, max] = [timeout, max].map(humantime::format_duration);
            let problem = format!(
                "{timeout} is longer than the `max_timeout` of the group's policy, {max}: use a \
                 shorter timeout, or raise that limit"
            );
            Err(InvalidField::new("timeout", problem))
        }
        _ => Ok(()),
    }
}

/// Refuses a request whose commands do not all fit into the namespace's share. Concurrent requests
/// can pass this check together, so the registry checks each command again.
fn check_share(
    view: &RegistryView,
    request: &DeviceCommandRequest,
    commands: usize,
) -> Result<(), StoreError> {
    let share = view.device_command_share(&request.namespace);
    let needed = commands as u64 * DEVICE_COMMAND_HEAD_BYTES + request.bytes();
    if commands == 0 || share.allows(needed) {
        return Ok(());
    }
    let namespace = request.namespace.clone();
    Err(StoreError::ShareExceeded { namespace, used: share.used, limit: share.limit(), needed })
}

/// Whether a device already has a command with a request's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    Unused,
    Used,
}

/// Compares a request with the existing commands that have the same key.
pub(super) struct Tally<'a> {
    view: &'a RegistryView,
    request: &'a DeviceCommandRequest,
    /// The number of commands from this request, or from an earlier request with the same content.
    commands: usize,
    /// The last command counted in `commands`.
    last: Option<Arc<DeviceCommand>>,
    /// Whether a device has a command with this key for another group or action, which the sender
    /// may not be allowed to see.
    is_taken: bool,
    /// A device that has a command with this key but a different payload.
    other_payload: Option<CompactString>,
}

impl<'a> Tally<'a> {
    fn new(view: &'a RegistryView, request: &'a DeviceCommandRequest) -> Self {
        Self { view, request, commands: 0, last: None, is_taken: false, other_payload: None }
    }

    fn add(&mut self, device: &CompactString) -> Key {
        let request = self.request;
        let key = DeviceKey::new(&request.namespace, device);
        let Some(known) = self.view.device_command_of_key(&key, &request.key) else {
            return self.add_evicted(&key);
        };
        // Commands that were stored together share one request, so its payload needs to be compared
        // only once.
        let is_compared = self.last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.request, &known.request));
        let stored = &known.request;
        if stored.group != request.group || stored.action != request.action {
            self.is_taken = true;
        } else if is_compared
            || stored.payload == request.payload && stored.content_type == request.content_type
        {
            self.commands += 1;
            self.last = Some(known);
        } else {
            self.other_payload.get_or_insert_with(|| device.clone());
        }
        Key::Used
    }

    fn add_evicted(&mut self, device: &DeviceKey) -> Key {
        let Some(spent) = self.view.spent_command_key(device, &self.request.key) else { return Key::Unused };
        if Some(spent.content_digest) != self.request.content_digest() {
            self.is_taken = true;
            return Key::Used;
        }
        self.commands += 1;
        if self.last.is_none() {
            let request = DeviceCommandRequest { expires_at: spent.expires_at, ..self.request.clone() };
            let command = DeviceCommand::new(spent.command, device.device.clone(), Arc::new(request));
            let ended_at = self.request.created_at;
            self.last = Some(Arc::new(DeviceCommand { state: spent.state, ended_at, ..command }));
        }
        Key::Used
    }

    fn check_payloads(&self) -> Result<(), StoreError> {
        let conflict = |device| StoreError::OtherPayload { device, key: self.request.key.clone() };
        self.other_payload.clone().map(conflict).map_or(Ok(()), Err)
    }
}
