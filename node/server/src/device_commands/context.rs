//! The scheduler's view of this node: the registry, the router's sessions, the policies and the
//! access rules.

use std::{collections::HashMap, sync::Arc};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_registry::{
    Registrar, Registry,
    clock::unix_now,
    model::{
        device_command::{Attempt, DeviceCommand, DeviceCommandRequest},
        ids::{DeviceKey, Epoch, UnixMillis},
    },
};
use rollcall_router::Router;

use super::{
    gates::Gates,
    scheduler::{Context, Queue, Refusal},
};
use crate::{
    access::AccessControl,
    calls::policy::{AdmittedCommand, CommandRules, Policies},
    limits::COMMAND_RETRY,
};

pub(super) struct NodeContext {
    cluster: Registry,
    router: Router<Registry>,
    policies: Policies,
    gates: Arc<Gates>,
    /// A snapshot that changes only in [`Self::reload_policies`], so that all commands of a queue
    /// are evaluated against the same rules.
    rules: CommandRules,
    /// A cache of quotas, because reading one decodes a policy.
    quotas: HashMap<CompactString, Option<u64>>,
    access: AccessControl,
    access_version: u64,
    /// A cache of [`AccessControl::revoked_before`], which evaluates the access rules.
    revoked: Mutex<HashMap<CompactString, UnixMillis>>,
}

impl NodeContext {
    pub(super) fn new(
        cluster: Registry,
        router: Router<Registry>,
        policies: Policies,
        gates: Arc<Gates>,
        access: AccessControl,
    ) -> Self {
        let (rules, access_version) = (policies.command_rules(), access.version());
        let (quotas, revoked) = Default::default();
        Self { cluster, router, policies, gates, rules, quotas, access, access_version, revoked }
    }

    /// Switches to the current policies and access rules. Returns whether they have changed.
    pub(super) fn reload_policies(&mut self) -> bool {
        let rules = self.policies.command_rules();
        let access_version = self.access.version();
        if rules.is_same_as(&self.rules) && access_version == self.access_version {
            return false;
        }
        self.rules = rules;
        self.access_version = access_version;
        self.clear_caches();
        true
    }

    pub(super) fn clear_caches(&mut self) {
        self.quotas.clear();
        self.revoked.get_mut().clear();
    }

    fn is_revoked(&self, request: &DeviceCommandRequest) -> bool {
        let read = || self.access.revoked_before(&request.sender);
        request.created_at < *self.revoked.lock().entry(request.sender.clone()).or_insert_with(read)
    }
}

impl Context for NodeContext {
    type Permit = AdmittedCommand;

    fn queue(&self, device: &DeviceKey) -> Option<Queue> {
        let view = self.cluster.view();
        let known = view.device(device).filter(|known| known.enabled)?;
        let session = known.session.filter(|session| session.node == self.cluster.node())?;
        if self.gates.is_parked(session.instance) {
            return None;
        }
        let now = unix_now();
        let mut commands = view.open_device_commands(device);
        // Skip the commands whose attempts would be refused, yet still be written to the log. One that
        // is running through another node stays, so that later commands wait for it.
        let mut held: Vec<Arc<DeviceCommand>> = Vec::new();
        commands.retain(|command| {
            let request = &command.request;
            let is_wanted = request.expires_at > now && known.profile.belongs_to(&request.group);
            if !is_wanted {
                return self.is_elsewhere(command);
            }
            let is_released = view.rollout_of(request).is_none_or(|rollout| rollout.admits(command))
                && (command.attempts > 0 || !held.iter().any(|earlier| request.supersedes(&earlier.request)));
            if !is_released && !self.is_revoked(request) {
                held.push(Arc::clone(command));
            }
            is_released
        });
        Some(Queue { epoch: session.epoch, capacity: known.profile.capacity, commands })
    }

    fn takes_calls(&self, epoch: Epoch) -> bool {
        self.router.takes_calls(epoch)
    }

    fn is_elsewhere(&self, command: &DeviceCommand) -> bool {
        command.pending_attempt().is_some_and(|attempt| {
            !is_mine(&self.cluster, attempt) && self.cluster.view().is_attempt_alive(attempt)
        })
    }

    fn is_asleep(&self, epoch: Epoch) -> bool {
        self.router.is_asleep(epoch)
    }

    fn is_denied(&self, command: &DeviceCommand) -> bool {
        self.is_revoked(&command.request) || self.rules.denied_by(command).is_some()
    }

    fn matches(&self, rule: &str, command: &DeviceCommand) -> bool {
        self.rules.throttles(rule, command)
    }

    fn admit(&mut self, command: &DeviceCommand) -> Result<AdmittedCommand, Refusal> {
        self.rules.admit(command, || self.router.pressure()).map_err(|failure| Refusal {
            rule: Arc::from(failure.rule().unwrap_or_default()),
            retry_after: failure.retry_after.unwrap_or(COMMAND_RETRY),
        })
    }

    fn quota(&mut self, namespace: &str) -> Option<u64> {
        let read = || self.cluster.view().quotas(namespace).commands_in_flight;
        *self.quotas.entry(namespace.into()).or_insert_with(read)
    }
}

/// Returns whether this incarnation of this node began the attempt.
pub(super) fn is_mine(cluster: &Registry, attempt: &Attempt) -> bool {
    attempt.node == cluster.node() && attempt.incarnation == cluster.incarnation()
}
