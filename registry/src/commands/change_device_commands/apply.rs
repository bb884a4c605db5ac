//! State transitions of device commands.
//!
//! Each change carries a precondition, such as the expected attempt or epoch, so a late or
//! duplicate change has no effect.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use compact_str::CompactString;

use super::{DeviceCommandChange, RolloutChange, StoredRequest};
use crate::{
    limits::COMMANDS_PER_ENTRY,
    model::{
        device_command::{
            Attempt, DeviceCommand, DeviceCommandResult, DeviceCommandState, DeviceCommandTable, Eviction,
            rollout::{Rollout, RolloutStatus},
        },
        event::Event,
        feature_level::FeatureLevel,
        ids::{AttemptId, DeviceCommandId, DeviceKey, Epoch, InstanceId, LogIndex, NodeId, RolloutId, UnixMillis},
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
    changed: Vec<Arc<DeviceCommand>>,
    /// For each modified rollout, whether it was delivering and had a free slot before the entry.
    rollouts: BTreeMap<RolloutId, (bool, bool)>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        rows: &'a Tables,
        nodes: &'a BTreeMap<NodeId, Node>,
        cluster: &'a Cluster,
        index: LogIndex,
        at: UnixMillis,
    ) -> Self {
        let (quotas, changed, rollouts) = Default::default();
        Self { rows, nodes, cluster, quotas, index, position: 0, at, changed, rollouts }
    }

    pub(super) fn into_events(self, table: &DeviceCommandTable) -> Vec<Event> {
        let rollouts = self.rollouts.into_iter().filter_map(|(id, (was_delivering, had_free_slot))| {
            let rollout = table.rollouts.get(&id)?;
            let is_news = rollout.is_delivering() != was_delivering || rollout.has_free_slot() && !had_free_slot;
            is_news.then(|| Event::Rollout(Arc::clone(rollout)))
        });
        let commands = (!self.changed.is_empty()).then_some(Event::DeviceCommands(self.changed));
        commands.into_iter().chain(rollouts).collect()
    }

    fn command_id(&self, position: u32) -> DeviceCommandId {
        let base = self.cluster.epoch_base.saturating_add(self.cluster.command_id_base);
        DeviceCommandId::new(base, self.index, position)
    }

    fn attempt_id(&self) -> AttemptId {
        AttemptId::new(self.cluster.epoch_base, self.index, self.position)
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
                let rollout = table.get(*command).and_then(|it| table.rollout_of(&it.request)).cloned();
                self.change(table, *command, move |context, command| {
                    context.send(command, *epoch, *after, rollout.as_deref())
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
                    let may_have_run = command.attempts > 0 && command.request.options.is_some();
                    let state =
                        if may_have_run { DeviceCommandState::Unanswered } else { DeviceCommandState::Expired };
                    !command.state.has_ended() && command.request.expires_at <= context.at && context.end(command, state)
                });
            }
            DeviceCommandChange::Forget { command, ended_before } => {
                match table.get(*command).filter(|it| it.state.has_ended() && it.ended_at < *ended_before) {
                    Some(old) if old.request.expires_at > self.at => table.evict(*command),
                    Some(_) => drop(table.remove(*command)),
                    None => {}
                }
            }
            DeviceCommandChange::Withdraw(command) => self.change(table, *command, Self::withdraw),
            DeviceCommandChange::Abandon { command, attempt, failure } => {
                self.change(table, *command, |context, command| {
                    command.result = Some(Box::new(DeviceCommandResult::Failure(failure.clone())));
                    !command.state.has_ended()
                        && command.attempts > 0
                        && command.last_attempt_id() == *attempt
                        && context.end(command, DeviceCommandState::Unanswered)
                });
            }
            DeviceCommandChange::Retry(command) => self.retry(table, *command),
            DeviceCommandChange::ForgetKeys => table.forget_keys(self.at, COMMANDS_PER_ENTRY),
            DeviceCommandChange::CreateRollout(request) => {
                let id = RolloutId(self.command_id(self.position).0);
                table.add_rollout(Rollout::new(id, (**request).clone(), self.index));
            }
            DeviceCommandChange::ChangeRollout { rollout, change } => self.change_rollout(table, *rollout, change),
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
        if request.rollout().is_some()
            && table.rollout_of(&request).is_none_or(|rollout| rollout.status == RolloutStatus::Cancelled)
        {
            return;
        }
        for (position, device) in (self.position..).zip(devices) {
            let key = DeviceKey { namespace: request.namespace.clone(), device: device.clone() };
            if table.of_device(&key).any(|other| other.request.key == request.key)
                || table.spent_key(&key, &request.key).is_some()
            {
                continue;
            }
            if self.enforces_shares()
                && !table.share(&request.namespace, quota).allows(table.open_bytes_of_new(&request))
            {
                return;
            }
            let command = DeviceCommand::new(self.command_id(position), device.clone(), Arc::clone(&request));
            if let Some(command) = table.add(command, self.eviction()) {
                self.record(table, None, command);
            }
        }
    }

    fn retry(&mut self, table: &mut DeviceCommandTable, id: DeviceCommandId) {
        let Some(old) = table.get(id).cloned() else { return };
        let is_live = table.rollout_of(&old.request).is_some_and(|it| it.status != RolloutStatus::Cancelled);
        if is_live && matches!(old.state, DeviceCommandState::Failed | DeviceCommandState::Unanswered) {
            let new = DeviceCommand::new(self.command_id(self.position), old.device.clone(), Arc::clone(&old.request));
            table.remove(id);
            // A restore also fails the commands of later waves, which must still wait for theirs.
            let new = table.put(DeviceCommand { is_retry: old.attempts > 0, ..new }, self.eviction());
            self.record(table, Some(&old), new);
        }
    }

    /// Reports a stored change of a command to its rollout and to the observers.
    fn record(&mut self, table: &mut DeviceCommandTable, old: Option<&DeviceCommand>, new: Arc<DeviceCommand>) {
        if let Some(rollout) = new.request.rollout().and_then(|id| self.rollout_mut(table, id)) {
            rollout.count(old, &new);
        }
        self.changed.push(new);
    }

    fn rollout_mut<'t>(&mut self, table: &'t mut DeviceCommandTable, id: RolloutId) -> Option<&'t mut Rollout> {
        let rollout = Arc::make_mut(table.rollouts.get_mut(&id)?);
        self.rollouts.entry(id).or_insert_with(|| (rollout.is_delivering(), rollout.has_free_slot()));
        rollout.revision = self.index;
        Some(rollout)
    }

    fn change_rollout(&mut self, table: &mut DeviceCommandTable, id: RolloutId, change: &RolloutChange) {
        let Some(rollout) = self.rollout_mut(table, id) else { return };
        match change {
            RolloutChange::Plan(plan) => rollout.set_plan(plan),
            RolloutChange::Observe(survey) => rollout.observe(survey, self.at, self.attempt_id()),
            RolloutChange::Resume(pause) => rollout.resume(*pause),
            RolloutChange::Retry(pause) => rollout.retry(*pause, self.at),
            RolloutChange::Cancel(_) => rollout.status = RolloutStatus::Cancelled,
            RolloutChange::Forget(_) if rollout.open() == 0 => drop(table.rollouts.remove(&id)),
            RolloutChange::Forget(_) => {}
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
        let Some(old) = table.get(id).cloned() else { return };
        let mut command = DeviceCommand::clone(&old);
        if change(self, &mut command) {
            let new = table.put(command, self.eviction());
            self.record(table, Some(&old), new);
        }
    }

    fn send(&self, command: &mut DeviceCommand, epoch: Epoch, after: AttemptId, rollout: Option<&Rollout>) -> bool {
        let is_due = command.state == DeviceCommandState::Queued || self.is_orphaned(command);
        if command.last_attempt_id() != after || !is_due || command.request.expires_at <= self.at {
            return false;
        }
        if rollout.is_some_and(|rollout| !rollout.admits(command)) {
            return false;
        }
        let namespace = &command.request.namespace;
        let session = self.rows.read(namespace, &command.device, Row::valid_session).flatten();
        let Some(SessionView { node, incarnation, instance, .. }) = session.filter(|it| it.epoch == epoch) else {
            return false;
        };
        let earlier = command.last_attempt.as_deref().copied().filter(|_| command.attempts > 0);
        let would_restart = earlier.is_some_and(|earlier| earlier.instance != instance);
        if command.attempts >= command.request.max_attempts || would_restart && !command.may_restart(rollout) {
            return self.end(command, DeviceCommandState::Unanswered);
        }
        let (instance, first_sent_at, started_at) = match earlier.filter(|_| !would_restart) {
            _ if command.request.options.is_none() => (InstanceId(0), UnixMillis(0), UnixMillis(0)),
            Some(earlier) => (instance, earlier.first_sent_at, earlier.started_at),
            None => (instance, self.at, UnixMillis(0)),
        };
        command.state = DeviceCommandState::Sent;
        command.attempts += 1;
        command.result = None;
        command.held_by = None;
        let (id, sent_at) = (self.attempt_id(), self.at);
        command.last_attempt =
            Some(Box::new(Attempt { id, epoch, node, incarnation, sent_at, started_at, instance, first_sent_at }));
        true
    }

    fn withdraw(&self, command: &mut DeviceCommand) -> bool {
        if command.state.has_ended() || command.is_withdrawn {
            return false;
        }
        command.is_withdrawn = command.attempts > 0;
        command.is_withdrawn || self.end(command, DeviceCommandState::Cancelled)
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
            if command.is_withdrawn && command.attempts == 0 {
                self.end(command, DeviceCommandState::Cancelled);
            }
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
