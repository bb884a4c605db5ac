//! State transitions of device commands.
//!
//! Each change carries a precondition, such as the expected attempt or epoch, so a late or
//! duplicate change has no effect.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use compact_str::CompactString;

use super::{DeviceCommandChange, StoredRequest};
use crate::{
    model::{
        device_command::{
            Attempt, DeviceCommand, DeviceCommandResult, DeviceCommandState, DeviceCommandTable, Eviction,
        },
        feature_level::FeatureLevel,
        ids::{AttemptId, DeviceCommandId, DeviceKey, Epoch, LogIndex, NodeId, UnixMillis},
        state::{Cluster, Node},
    },
    view::{SessionView, row::Row, tables::Tables},
};

/// State shared by all changes of an entry while it is applied.
pub(super) struct Context<'a> {
    rows: &'a Tables,
    nodes: &'a BTreeMap<NodeId, Node>,
    cluster: &'a Cluster,
    /// Caches each namespace's `command_bytes` quota, because reading it decodes a policy.
    quotas: BTreeMap<CompactString, Option<u64>>,
    index: LogIndex,
    /// The position of the next command within the entry, used to derive ids.
    position: u32,
    at: UnixMillis,
    /// The commands modified so far, in order.
    pub(super) changed: Vec<Arc<DeviceCommand>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        rows: &'a Tables,
        nodes: &'a BTreeMap<NodeId, Node>,
        cluster: &'a Cluster,
        index: LogIndex,
        at: UnixMillis,
    ) -> Self {
        Self { rows, nodes, cluster, quotas: BTreeMap::new(), index, position: 0, at, changed: Vec::new() }
    }

    /// Returns whether each namespace is limited to its share of the command memory, which applies
    /// from feature level 7. Below that level the cluster may contain older nodes, and all replicas
    /// must accept and evict the same commands.
    fn enforces_shares(&self) -> bool {
        self.cluster.feature_level >= FeatureLevel::QUOTAS
    }

    fn eviction(&self) -> Eviction {
        if self.enforces_shares() { Eviction::LargestNamespace } else { Eviction::Oldest }
    }

    fn quota(&mut self, namespace: &CompactString) -> Option<u64> {
        let groups = &self.cluster.settings.groups;
        let read = || groups.get(namespace, "")?.quotas().command_bytes;
        *self.quotas.entry(namespace.clone()).or_insert_with(read)
    }

    pub(super) fn apply(&mut self, table: &mut DeviceCommandTable, change: &DeviceCommandChange) {
        match change {
            DeviceCommandChange::Store { request, devices } => self.store(table, request, devices),
            DeviceCommandChange::Send { command, epoch, after } => {
                let attempt = AttemptId::new(self.cluster.epoch_base, self.index, self.position);
                self.change(table, *command, |context, command| {
                    context.send(command, *epoch, *after, attempt)
                });
            }
            DeviceCommandChange::Start { command, attempt } => {
                self.change(table, *command, |context, command| context.start(command, *attempt));
            }
            DeviceCommandChange::EndAttempt { command, attempt, not_executed, failure } => {
                self.change(table, *command, |context, command| {
                    context.end_attempt(command, *attempt, *not_executed, failure)
                });
            }
            DeviceCommandChange::Finish { command, result } => {
                self.change(table, *command, |context, command| context.finish(command, result));
            }
            DeviceCommandChange::Hold { command, rule } => {
                self.change(table, *command, |_, command| {
                    let rule = Some(Arc::clone(rule)).filter(|rule| !rule.is_empty());
                    let is_new = command.state == DeviceCommandState::Queued && command.held_by != rule;
                    command.held_by = rule;
                    is_new
                });
            }
            DeviceCommandChange::Cancel(command) => {
                self.change(table, *command, |context, command| {
                    !command.state.has_ended() && context.end(command, DeviceCommandState::Cancelled)
                });
            }
            DeviceCommandChange::Expire(command) => {
                self.change(table, *command, |context, command| {
                    !command.state.has_ended()
                        && command.request.expires_at <= context.at
                        && context.end(command, DeviceCommandState::Expired)
                });
            }
            DeviceCommandChange::Forget { command, ended_before } => {
                let is_old = |it: &Arc<DeviceCommand>| it.state.has_ended() && it.ended_at < *ended_before;
                if table.get(*command).is_some_and(is_old) {
                    table.remove(*command);
                }
            }
        }
        self.position += change.commands() as u32;
    }

    fn store(&mut self, table: &mut DeviceCommandTable, request: &StoredRequest, devices: &[CompactString]) {
        // Always allocate a new `Arc` for a new request. The table detects shared requests by
        // pointer, and must get the same result on every replica, whether the entry arrived over
        // the network or was proposed locally.
        let request = match request {
            StoredRequest::New(request) => Arc::new((**request).clone()),
            StoredRequest::SameAs(command) => match table.get(*command) {
                Some(command) => Arc::clone(&command.request),
                None => return,
            },
        };
        let quota = self.quota(&request.namespace);
        let id_base = self.cluster.epoch_base.saturating_add(self.cluster.command_id_base);
        for (position, device) in (self.position..).zip(devices) {
            let key = DeviceKey { namespace: request.namespace.clone(), device: device.clone() };
            if table.of_device(&key).any(|other| other.request.key == request.key) {
                continue;
            }
            if self.enforces_shares()
                && !table.share(&request.namespace, quota).allows(table.open_bytes_of_new(&request))
            {
                return;
            }
            let id = DeviceCommandId::new(id_base, self.index, position);
            let command = DeviceCommand::new(id, device.clone(), Arc::clone(&request));
            self.changed.extend(table.add(command, self.eviction()));
        }
    }

    /// Runs `change` on a copy of command `id`, if it exists, and stores the copy if `change`
    /// returns `true`.
    fn change(
        &mut self,
        table: &mut DeviceCommandTable,
        id: DeviceCommandId,
        change: impl FnOnce(&Self, &mut DeviceCommand) -> bool,
    ) {
        let Some(command) = table.get(id) else { return };
        let mut command = DeviceCommand::clone(command);
        if change(self, &mut command) {
            self.changed.push(table.put(command, self.eviction()));
        }
    }

    fn send(&self, command: &mut DeviceCommand, epoch: Epoch, after: AttemptId, attempt: AttemptId) -> bool {
        let is_due = command.state == DeviceCommandState::Queued || self.is_orphaned(command);
        if command.last_attempt_id() != after || !is_due || command.request.expires_at <= self.at {
            return false;
        }
        let namespace = &command.request.namespace;
        let session = self.rows.read(namespace, &command.device, Row::valid_session).flatten();
        let Some(SessionView { node, incarnation, .. }) = session.filter(|it| it.epoch == epoch) else {
            return false;
        };
        if command.attempts >= command.request.max_attempts {
            return self.end(command, DeviceCommandState::Unanswered);
        }
        command.state = DeviceCommandState::Sent;
        command.attempts += 1;
        command.result = None;
        command.held_by = None;
        let (sent_at, started_at) = (self.at, UnixMillis(0));
        command.last_attempt =
            Some(Box::new(Attempt { id: attempt, epoch, node, incarnation, sent_at, started_at }));
        true
    }

    /// Returns whether the node that sent the open attempt has gone down, so that its result will
    /// never be reported.
    fn is_orphaned(&self, command: &DeviceCommand) -> bool {
        let is_open = matches!(command.state, DeviceCommandState::Sent | DeviceCommandState::Running);
        let Some(attempt) = command.last_attempt.as_ref().filter(|_| is_open) else { return false };
        let holder = self.nodes.get(&attempt.node).and_then(|node| node.holder.as_deref());
        !holder.is_some_and(|holder| holder.incarnation == attempt.incarnation && holder.is_up())
    }

    fn start(&self, command: &mut DeviceCommand, attempt: AttemptId) -> bool {
        if command.state != DeviceCommandState::Sent {
            return false;
        }
        let Some(last) = command.last_attempt.as_mut().filter(|last| last.id == attempt) else {
            return false;
        };
        last.started_at = self.at;
        command.state = DeviceCommandState::Running;
        true
    }

    fn end_attempt(
        &self,
        command: &mut DeviceCommand,
        attempt: AttemptId,
        not_executed: bool,
        failure: &Bytes,
    ) -> bool {
        let is_open = matches!(command.state, DeviceCommandState::Sent | DeviceCommandState::Running);
        if !is_open || command.last_attempt_id() != attempt {
            return false;
        }
        if not_executed {
            command.attempts = command.attempts.saturating_sub(1);
            command.state = DeviceCommandState::Queued;
            return true;
        }
        command.result = Some(Box::new(DeviceCommandResult::Failure(failure.clone())));
        if command.attempts >= command.request.max_attempts {
            return self.end(command, DeviceCommandState::Unanswered);
        }
        command.state = DeviceCommandState::Queued;
        true
    }

    fn finish(&self, command: &mut DeviceCommand, result: &DeviceCommandResult) -> bool {
        if !command.state.takes_result() {
            return false;
        }
        command.result = Some(Box::new(result.clone()));
        self.end(
            command,
            match result {
                DeviceCommandResult::Response(_) => DeviceCommandState::Succeeded,
                DeviceCommandResult::Failure(_) => DeviceCommandState::Failed,
            },
        )
    }

    /// Moves `command` to a terminal state. Always returns `true`, meaning that it was modified.
    fn end(&self, command: &mut DeviceCommand, state: DeviceCommandState) -> bool {
        command.state = state;
        command.ended_at = self.at;
        command.held_by = None;
        true
    }
}
