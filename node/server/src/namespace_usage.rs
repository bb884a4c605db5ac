//! Reports how much of each shared resource the namespaces use, for the API and the metrics.
//!
//! Each resource is enforced by the module that owns it; this module only reads.

use std::{collections::HashSet, time::Duration};

use compact_str::CompactString;
use metrics::gauge;
use rollcall_proto::api::{Quotas, ResourceUsage};
use rollcall_registry::{
    RegistryView,
    limits::{DEVICE_COMMAND_BYTES, GROUP_POLICIES},
    model::policy::Share,
};

use crate::{
    calls::policy::Policies,
    device_commands::{COMMANDS_IN_FLIGHT, DeviceCommands},
    events::EventHub,
    limits::{SAMPLES_BYTES, SUBSCRIBERS, WEBHOOKS},
    telemetry::metric_names::{NAMESPACE_LIMIT, NAMESPACE_USED},
    webhook,
};

/// How often the gauges are updated.
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of namespaces with gauges. Each has up to twelve series, and callers choose
/// the names.
const NAMESPACES_SHOWN: usize = 200;

/// Reads the usage from the modules that own the resources. Cheap to clone.
#[derive(Clone)]
pub struct NamespaceUsage {
    pub(crate) view: RegistryView,
    pub(crate) commands: DeviceCommands,
    pub(crate) events: EventHub,
    pub(crate) policies: Policies,
}

/// A snapshot of one shared resource.
struct Resource {
    /// The name of its field in [`Quotas`].
    name: &'static str,
    per_node: bool,
    capacity: u64,
    quota: fn(&Quotas) -> Option<u64>,
    by_namespace: Vec<(CompactString, u64)>,
}

impl Resource {
    fn usage(&self, namespace: &str, quotas: &Quotas) -> ResourceUsage {
        let used = self.by_namespace.iter().find(|(name, _)| name == namespace).map_or(0, |(_, used)| *used);
        let total_used = self.by_namespace.iter().map(|(_, used)| used).sum();
        let quota = (self.quota)(quotas);
        let limit = Share { capacity: self.capacity, total_used, used, quota }.limit();
        ResourceUsage { resource: self.name.to_owned(), used, limit, quota, per_node: self.per_node }
    }
}

impl NamespaceUsage {
    /// Returns the usage and limit of each resource for one namespace.
    pub(crate) fn of(&self, namespace: &str) -> Vec<ResourceUsage> {
        let quotas = self.view.quotas(namespace);
        self.resources().iter().map(|resource| resource.usage(namespace, &quotas)).collect()
    }

    /// Updates the gauges until the future is dropped.
    pub(crate) async fn update_gauges(self) {
        // A namespace stays in this set, so that its gauges return to 0 when it uses nothing.
        let mut shown = HashSet::new();
        loop {
            let resources = self.resources();
            for (namespace, _) in resources.iter().flat_map(|resource| &resource.by_namespace) {
                if shown.len() < NAMESPACES_SHOWN {
                    shown.insert(namespace.clone());
                }
            }
            for namespace in &shown {
                let quotas = self.view.quotas(namespace);
                for resource in &resources {
                    let usage = resource.usage(namespace, &quotas);
                    let labels = [("namespace", namespace.to_string()), ("resource", usage.resource)];
                    gauge!(NAMESPACE_USED, &labels).set(usage.used as f64);
                    gauge!(NAMESPACE_LIMIT, &labels).set(usage.limit as f64);
                }
            }
            tokio::time::sleep(GAUGE_INTERVAL).await;
        }
    }

    fn resources(&self) -> [Resource; 6] {
        [
            Resource {
                name: "command_bytes",
                per_node: false,
                capacity: DEVICE_COMMAND_BYTES,
                quota: |quotas| quotas.command_bytes,
                by_namespace: self.view.device_command_bytes(),
            },
            Resource {
                name: "commands_in_flight",
                per_node: true,
                capacity: COMMANDS_IN_FLIGHT,
                quota: |quotas| quotas.commands_in_flight,
                by_namespace: self.commands.in_flight(),
            },
            Resource {
                name: "webhooks",
                per_node: false,
                capacity: WEBHOOKS as u64,
                quota: |quotas| quotas.webhooks,
                by_namespace: webhook::usage(&self.view),
            },
            Resource {
                name: "subscribers",
                per_node: true,
                capacity: SUBSCRIBERS as u64,
                quota: |quotas| quotas.subscribers,
                by_namespace: self.events.subscribers_by_namespace(),
            },
            Resource {
                name: "sample_bytes",
                per_node: true,
                capacity: SAMPLES_BYTES as u64,
                quota: |quotas| quotas.sample_bytes,
                by_namespace: self.policies.sample_usage(),
            },
            Resource {
                name: "policies",
                per_node: false,
                capacity: GROUP_POLICIES as u64,
                quota: |quotas| quotas.policies,
                by_namespace: self.policies.policy_usage(),
            },
        ]
    }
}
