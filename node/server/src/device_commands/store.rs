//! Stores commands: for one device, or for each device of a group.

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use rollcall_registry::{
    AdminError, Registrar, RegistryView,
    clock::unix_now,
    commands::{DeviceCommandChange, StoredRequest},
    limits::{COMMANDS_PER_ENTRY, DEVICE_COMMAND_HEAD_BYTES},
    model::{
        device_command::{DeviceCommand, DeviceCommandRequest},
        ids::{DeviceKey, LogIndex},
    },
};
use thiserror::Error;

use super::{CommandRequest, DeviceCommands, rollout::is_in_wave};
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
    #[error("the device has a command with the key {0} for another group or action: choose another key")]
    KeyTaken(CompactString),
    /// A device has a command with this key, group and action, but another payload.
    #[error(
        "device {device} has a command with the key {key} and another payload or content type: \
         choose another key"
    )]
    OtherPayload { device: CompactString, key: CompactString },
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
        let view = self.inner.cluster.view();
        let request = input.check(unix_now())?;
        check_timeout(view, &request)?;
        if self.inner.writer.is_full() {
            return Err(StoreError::Busy);
        }
        let mut devices = matching_devices(view, &request, input)?;
        let matched = devices.len();
        if let Some(percent) = input.percent {
            devices.retain(|device| is_in_wave(&request.key, device, percent));
        }
        let chosen = devices.len();

        let mut tally = Tally::new(view, &request);
        devices.retain(|device| tally.add(device) == Key::Unused);
        tally.check_payloads()?;
        check_share(view, &request, devices.len())?;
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
            same_as = tally.last.as_ref().filter(|last| *last.request == request).map(|last| last.id);
        }

        if tally.commands == 0 && chosen > 0 {
            tally.check_payloads()?;
            if tally.is_taken {
                return Err(StoreError::KeyTaken(request.key));
            }
            check_share(view, &request, devices.len())?;
            return Err(StoreError::Full);
        }
        Ok(StoredCommands {
            command: tally.last.filter(|_| !input.device_id.is_empty()),
            devices: matched as u64,
            commands: tally.commands as u64,
            refused: (chosen - tally.commands) as u64,
            key: request.key.clone(),
            index,
        })
    }
}

/// Refuses a timeout above the `max_timeout` of the group's policy.
fn check_timeout(view: &RegistryView, request: &DeviceCommandRequest) -> Result<(), InvalidField> {
    let Some(timeout) = request.timeout else { return Ok(()) };
    let max_of =
        |group: &str| -> Option<Duration> { view.group_policy(&request.namespace, group).max_timeout };
    match max_of(&request.group).or_else(|| max_of("")) {
        Some(max) if timeout > max => {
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

fn matching_devices(
    view: &RegistryView,
    request: &DeviceCommandRequest,
    input: &CommandRequest,
) -> Result<Vec<CompactString>, StoreError> {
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
    if matches { Ok(vec![device.device]) } else { Err(StoreError::UnknownDevice(input.device_id.clone())) }
}

/// Whether a device already has a command with a request's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    Unused,
    Used,
}

/// Compares a request with the existing commands that have the same key.
struct Tally<'a> {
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
        let Some(known) = self.view.device_command_of_key(&key, &request.key) else { return Key::Unused };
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

    fn check_payloads(&self) -> Result<(), StoreError> {
        let conflict = |device| StoreError::OtherPayload { device, key: self.request.key.clone() };
        self.other_payload.clone().map(conflict).map_or(Ok(()), Err)
    }
}
