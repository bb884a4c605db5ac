//! Webhooks: posts device events in signed batches to the URL in a group's policy.
//!
//! Each node posts the events of its own devices. `follow` runs a `poster` for each policy with a
//! webhook. `batch` decides what is sent and when, and `sender` makes the HTTP requests. A stopping
//! node hands the batches that it cannot post to another node (`handover`).
//!
//! The allowed URLs and the secrets come from the node's configuration (`targets`). The author of a
//! policy therefore cannot reach arbitrary hosts or forge signatures.

mod batch;
mod failing;
mod follow;
mod handover;
mod namespaces;
mod poster;
mod quota;
mod sender;
mod signature;
mod targets;

use std::collections::BTreeMap;

use compact_str::CompactString;
use rollcall_proto::{
    api::{GroupPolicy, Webhook},
    peer::HandOverRequest,
};
use rollcall_registry::{Registry, RegistryView};
use rollcall_transport::{Connector, critical_task};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::events::EventHub;

pub use failing::FailingWebhooks;
pub(crate) use quota::{WebhookChange, check_count};
pub use signature::InvalidSecret;
pub use targets::WebhookTargets;

/// A handle to the task that posts webhook events.
#[derive(Clone)]
pub(crate) struct Posting(mpsc::Sender<(Request, oneshot::Sender<bool>)>);

/// A request to that task, which responds whether it has succeeded. See the methods of [`Posting`].
enum Request {
    ApplyPolicies,
    Adopt(HandOverRequest),
    HandOver(Instant),
    Finish(Instant),
}

impl Posting {
    /// Starts posting the events of this node's devices. `node` is this node's name.
    pub(crate) fn start(
        targets: WebhookTargets,
        failing: FailingWebhooks,
        node: String,
        events: EventHub,
        cluster: Registry,
        connector: Connector,
    ) -> Self {
        let (sender, requests) = mpsc::channel(1);
        let posters = follow::Posters::new(targets, failing, node, events);
        tokio::spawn(critical_task(posters.run(cluster, connector, requests)));
        Self(sender)
    }

    async fn request(&self, request: Request) -> bool {
        let (respond, response) = oneshot::channel();
        self.0.send((request, respond)).await.is_ok() && response.await.unwrap_or(false)
    }

    /// Waits until the webhooks of the currently stored policies receive events.
    pub(crate) async fn apply_policies(&self) {
        self.request(Request::ApplyPolicies).await;
    }

    /// Queues a batch of a stopping node. Returns `false` if this node cannot post it.
    pub(crate) async fn adopt(&self, batch: HandOverRequest) -> bool {
        self.request(Request::Adopt(batch)).await
    }

    /// Flushes buffered events briefly, until `deadline` at the latest, and hands the rest to other nodes
    /// if any remain in service. Returns `false` if those did not take everything.
    pub(crate) async fn hand_over(&self, deadline: Instant) -> bool {
        self.request(Request::HandOver(deadline)).await
    }

    /// Flushes buffered events until `deadline` at the latest, and logs how many were not
    /// delivered.
    pub(crate) async fn finish(self, deadline: Instant) {
        self.request(Request::Finish(deadline)).await;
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
