//! Webhooks: posts device events in signed batches to the URL in a group's policy.
//!
//! Each node posts the events of its own devices. `follow` runs a `poster` for each policy with a
//! webhook. `batch` decides what is sent and when, and `sender` makes the HTTP requests.
//!
//! The allowed URLs and the secrets come from the node's configuration (`targets`). The author of a
//! policy therefore cannot reach arbitrary hosts or forge signatures.

mod batch;
mod failing;
mod follow;
mod namespaces;
mod poster;
mod quota;
mod sender;
mod signature;
mod targets;

use std::collections::BTreeMap;

use compact_str::CompactString;
use rollcall_proto::api::{GroupPolicy, Webhook};
use rollcall_registry::{Registry, RegistryView};
use rollcall_transport::critical_task;
use tokio::{sync::oneshot, task::JoinHandle, time::Instant};

use crate::events::EventHub;

pub use failing::FailingWebhooks;
pub(crate) use quota::{WebhookChange, check_count};
pub use signature::InvalidSecret;
pub use targets::WebhookTargets;

/// A handle to the task that posts webhook events.
pub(crate) struct Posting {
    /// Sends the deadline for flushing buffered events.
    stop: oneshot::Sender<Instant>,
    task: JoinHandle<()>,
}

impl Posting {
    /// Starts posting the events of this node's devices. `node` is this node's name.
    pub(crate) fn start(
        targets: WebhookTargets,
        failing: FailingWebhooks,
        node: String,
        events: EventHub,
        cluster: Registry,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let posting = follow::keep_posting(targets, failing, node, events, cluster, stopped);
        Self { stop, task: tokio::spawn(critical_task(posting)) }
    }

    /// Flushes buffered events until `deadline` at the latest, and logs how many were not
    /// delivered.
    pub(crate) async fn finish(self, deadline: Instant) {
        // Errors can be ignored: the task ends only after this signal, or by a panic that ends the
        // process.
        let _ = self.stop.send(deadline);
        let _ = self.task.await;
    }
}

/// Returns whether `webhook` is enabled, that is, has a URL.
fn posts(webhook: &Webhook) -> bool {
    !webhook.url.is_empty()
}

/// Returns the number of enabled webhooks by namespace. This decodes all policies.
pub fn usage(view: &RegistryView) -> Vec<(CompactString, u64)> {
    let mut usage = BTreeMap::new();
    let stored = view.all_group_policies(follow::read).unwrap_or_default();
    for (policy, _) in stored.into_iter().filter(|(_, webhook)| posts(webhook)) {
        *usage.entry(policy.namespace).or_default() += 1;
    }
    usage.into_iter().collect()
}

/// Removes everything that may be a secret from a policy's webhook, for a caller that may only read
/// the policy.
pub(crate) fn redact(policy: &mut GroupPolicy) {
    if let Some(webhook) = &mut policy.webhook {
        webhook.url = crate::config::webhook_address::redacted(&webhook.url);
    }
}
