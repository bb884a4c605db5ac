//! Applies policies to device commands. Only the admission rules (`deny`, `allow`, `priority`,
//! `breaker` and `limit`) apply, and they are evaluated just before each attempt.

use std::{net::IpAddr, sync::Arc, time::Duration};

use rollcall_registry::{
    RegistryView,
    model::{
        device_command::{DeviceCommand, DeviceCommandRequest, DeviceCommandState},
        ids::DeviceCommandId,
    },
};
use rollcall_router::{Call, Failure, Headers, Reply};
use tokio::time::Instant;

use super::{
    Policies, RuledCall,
    chain::Chain,
    ruled_call::{RuleStates, view_of},
    table::PolicyTable,
};
use crate::config::CallLimits;

/// Returns a command's request ID. All attempts share it, so that the agent can deduplicate them.
pub(crate) fn command_request_id(command: DeviceCommandId) -> String {
    format!("command-{command}")
}

/// Builds the call for a command. The device and deadline are left for the caller to set.
pub(crate) fn command_call(command: DeviceCommandId, request: &DeviceCommandRequest) -> Call {
    let metadata = request.metadata.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Call {
        namespace: request.namespace.clone(),
        payload: request.payload.clone(),
        headers: Headers::new(request.content_type.to_string(), metadata),
        caller: request.sender.clone(),
        idempotent: true,
        ..Call::new(&request.group, &request.action, &command_request_id(command))
    }
}

pub(crate) fn sender_address(request: &DeviceCommandRequest) -> Option<IpAddr> {
    request.sender_address.parse().ok()
}

/// A device command that its group's rules have admitted. It counts as in flight until dropped.
pub(crate) struct AdmittedCommand(Option<RuledCall>);

impl AdmittedCommand {
    /// Reports the result of the attempt to the rules.
    pub(crate) fn ended(mut self, result: &mut Result<Reply, Failure>) {
        if let Some(ruled) = &mut self.0 {
            ruled.ended(result, Instant::now());
        }
    }
}

/// A snapshot of the rules of all groups.
pub(crate) struct CommandRules {
    table: Arc<PolicyTable>,
    states: Arc<RuleStates>,
    registry: RegistryView,
}

impl CommandRules {
    /// Returns whether both snapshots were taken from the same policies.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.table, &other.table)
    }

    fn chain(&self, request: &DeviceCommandRequest) -> Option<&Arc<Chain>> {
        self.table.get(&request.namespace, &request.group)?.chain.as_ref()
    }

    /// Returns the name of the `deny` or `allow` rule that refuses a command, if any.
    pub(crate) fn denied_by(&self, command: &DeviceCommand) -> Option<&str> {
        let request = &command.request;
        if !self.table.has_namespace(&request.namespace) {
            return None;
        }
        let call = command_call(command.id, request);
        let view = view_of(&call, &request.sender, sender_address(request));
        let names = (request.namespace.as_str(), request.group.as_str(), command.device.as_str());
        let own = self.chain(request).and_then(|chain| chain.access.refuses(&view));
        let rule = own.or_else(|| {
            self.table.check_other_groups(&self.registry, names, |rules| rules.denied_by(&view))
        })?;
        Some(&rule.name)
    }

    /// Returns whether the command's group has a `limit`, `breaker` or `priority` rule of this name
    /// that matches the command.
    pub(crate) fn throttles(&self, rule: &str, command: &DeviceCommand) -> bool {
        let request = &command.request;
        let Some(chain) = self.chain(request) else { return false };
        let call = command_call(command.id, request);
        let view = view_of(&call, &request.sender, sender_address(request));
        let limits = chain.limits.iter().map(|rule| (&rule.name, &rule.when));
        let breakers = chain.breakers.iter().map(|rule| (&rule.name, &rule.when));
        let priorities = chain.priorities.iter().map(|rule| (&rule.name, &rule.when));
        limits.chain(breakers).chain(priorities).any(|(name, when)| **name == *rule && when.matches(&view))
    }

    /// Returns the name of the rule that blocks a queued command. Every node can evaluate `deny`
    /// and `allow`. Other rules depend on the state of the node that the device is attached to, so
    /// that node records the name of the blocking rule in the command.
    pub(crate) fn held_by<'a>(&'a self, command: &'a DeviceCommand) -> Option<&'a str> {
        if command.state != DeviceCommandState::Queued {
            return None;
        }
        let recorded = || command.held_by.as_deref().filter(|rule| self.throttles(rule, command));
        self.denied_by(command).or_else(recorded)
    }

    /// Admits one attempt of a command. `pressure` returns the node's load in percent.
    ///
    /// # Errors
    /// Fails if a rule refuses the command.
    pub(crate) fn admit(
        &self,
        command: &DeviceCommand,
        pressure: impl Fn() -> u32,
    ) -> Result<AdmittedCommand, Failure> {
        let request = &command.request;
        let Some(chain) = self.chain(request) else { return Ok(AdmittedCommand(None)) };
        let mut call = command_call(command.id, request);
        // Set the deadline for the breakers, which ignore a timeout if the sender allowed less time
        // than the group's default.
        call.deadline = Instant::now() + request.timeout.unwrap_or(chain.default_timeout);
        let view = view_of(&call, &request.sender, sender_address(request));
        let (states, chain) = (Arc::clone(&self.states), Arc::clone(chain));
        let ruled = RuledCall::begin_command(states, chain, &call, &view, pressure, Instant::now())?;
        Ok(AdmittedCommand(Some(ruled)))
    }
}

impl Policies {
    /// Returns a snapshot of the current rules for device commands.
    pub(crate) fn command_rules(&self) -> CommandRules {
        CommandRules {
            table: Arc::clone(&self.table()),
            states: Arc::clone(&self.inner.states),
            registry: self.inner.view.clone(),
        }
    }

    /// Returns the timeout for a command whose sender set none: the default call timeout of its
    /// group.
    pub(crate) fn default_timeout(&self, request: &DeviceCommandRequest, node: &CallLimits) -> Duration {
        let rules = self.of(&request.namespace, &request.group);
        let limits = rules.map_or(*node, |rules| rules.limits_within(node));
        limits.default_timeout.min(limits.max_timeout)
    }
}
