//! Runs a [`Poster`] for each policy with a webhook, and applies policy changes.
//!
//! A poster and its queue live as long as the policy has any webhook. A changed URL or secret is
//! passed to the running poster, and a changed topic filter to the event hub.

use std::{
    collections::{BTreeMap, VecDeque},
    future::pending,
    time::Duration,
};

use compact_str::CompactString;
use rollcall_proto::api::Webhook;
use rollcall_registry::{
    Registrar, Registry,
    model::{
        ids::{GroupKey, LogIndex},
        policy::{GroupPolicies, GroupPolicy},
    },
};
use rollcall_transport::critical_task;
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    FailingWebhooks, WebhookTargets,
    poster::{Poster, PosterConfig},
    posts,
    sender::WebhookSender,
};
use crate::{
    events::{EventHub, Interest, Tap},
    limits::{STORED_RULES_POLL_INTERVAL, WEBHOOK_TIMEOUT, WEBHOOKS},
};

/// The minimum interval between reloads. Each reload decodes all policies, and one request can
/// store thousands.
const CHANGE_INTERVAL: Duration = Duration::from_millis(10);

/// The webhooks by policy, including those without a URL.
type StoredWebhooks = BTreeMap<GroupKey, Webhook>;

/// Extracts the webhooks from the stored policies.
pub(super) fn read(stored: &GroupPolicies) -> StoredWebhooks {
    let webhook = |(key, policy): (GroupKey, GroupPolicy)| {
        Some((key.clone(), policy.to_api(&key.namespace, &key.group).webhook?))
    };
    stored.iter().filter_map(webhook).collect()
}

/// Posts events according to the policies until `stop` delivers a deadline, and then flushes the
/// buffered events until that deadline.
pub(super) async fn keep_posting(
    targets: WebhookTargets,
    failing: FailingWebhooks,
    node: String,
    events: EventHub,
    cluster: Registry,
    stop: oneshot::Receiver<Instant>,
) {
    let mut posters = Posters {
        targets: targets.clone(),
        failing,
        sender: None,
        node,
        events,
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        unreported: VecDeque::new(),
    };
    let reloading = async {
        targets.keep_fresh().await;
        pending().await
    };
    let deadline = tokio::select! {
        deadline = stop => deadline.ok(),
        () = posters.follow_forever(&cluster) => None,
        () = reloading => None,
    };
    posters.apply(&StoredWebhooks::new(), deadline.unwrap_or_else(Instant::now));
    while posters.tasks.join_next().await.is_some() {}
}

/// The set of running posters.
struct Posters {
    targets: WebhookTargets,
    failing: FailingWebhooks,
    /// Created for the first webhook, because it loads the system's CAs.
    sender: Option<WebhookSender>,
    node: String,
    events: EventHub,
    running: BTreeMap<GroupKey, Running>,
    tasks: JoinSet<(GroupKey, u64)>,
    /// The numbers of lost events that recently removed webhooks could not report. The webhooks
    /// that replace them report these losses instead.
    unreported: VecDeque<(GroupKey, u64)>,
}

struct Running {
    tap: Tap,
    order: watch::Sender<PosterConfig>,
}

impl Posters {
    async fn follow_forever(&mut self, cluster: &Registry) {
        let (mut known, mut webhooks) = (GroupPolicies::default(), StoredWebhooks::new());
        loop {
            let next = LogIndex(cluster.view().applied_index().0 + 1);
            let changed = |stored: &GroupPolicies| (!stored.is_same(&known)).then(|| stored.clone());
            if let Some(stored) = cluster.view().all_group_policies(changed).flatten() {
                let before = std::mem::replace(&mut webhooks, read(&stored));
                known = stored;
                if before != webhooks {
                    // A removed webhook gets one request timeout to flush its events.
                    self.apply(&webhooks, Instant::now() + WEBHOOK_TIMEOUT);
                }
                sleep(CHANGE_INTERVAL).await;
            }
            self.pass_on_losses();
            // A timeout means that nothing has changed.
            let _ = cluster.wait_applied(next, STORED_RULES_POLL_INTERVAL).await;
        }
    }

    /// Passes the unreported loss count of each ended poster to its replacement: the poster of the
    /// same policy, or else the poster of the whole namespace.
    fn pass_on_losses(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            if let Ok(losses @ (_, 1..)) = ended {
                self.unreported.truncate(WEBHOOKS - 1);
                self.unreported.push_front(losses);
            }
        }
        self.unreported.retain(|(policy, lost)| {
            let of_namespace = || self.running.get(&GroupKey::new(&policy.namespace, ""));
            let Some(running) = self.running.get(policy).or_else(of_namespace) else { return true };
            running.order.send_modify(|order| order.inherited_losses += lost);
            false
        });
    }

    /// Starts, updates and stops posters to match `stored`. Stopped posters may flush until
    /// `deadline`.
    fn apply(&mut self, stored: &StoredWebhooks, deadline: Instant) {
        let mut previous = std::mem::take(&mut self.running);
        let mut taps = Vec::new();
        for (policy, webhook) in select(stored) {
            let known = previous.remove(policy);
            let is_new = known.as_ref().is_none_or(|known| known.order.borrow().webhook != *webhook);
            let running = known.unwrap_or_else(|| self.start(policy, webhook));
            if is_new {
                running.order.send_modify(|order| order.webhook = webhook.clone());
                if let Err(problem) = self.targets.resolve(&policy.namespace, webhook) {
                    warn_of_unused(policy, &problem.to_string());
                }
            }
            taps.push((interest(policy, webhook, stored), running.tap.clone()));
            self.running.insert(policy.clone(), running);
        }
        self.events.set_taps(taps);
        for ended in previous.into_values() {
            ended.order.send_modify(|order| order.deadline = Some(deadline));
        }
    }

    fn start(&mut self, policy: &GroupKey, webhook: &Webhook) -> Running {
        let (tap, events) = self.events.new_tap(&policy.namespace);
        let (order, orders) =
            watch::channel(PosterConfig { webhook: webhook.clone(), deadline: None, inherited_losses: 0 });
        let poster = Poster {
            policy: policy.clone(),
            orders,
            events,
            targets: self.targets.clone(),
            failing: self.failing.clone(),
            sender: self.sender.get_or_insert_with(WebhookSender::new).clone(),
            node: self.node.clone(),
        };
        self.tasks.spawn(critical_task(poster.run()));
        Running { tap, order }
    }
}

/// Selects the webhooks to serve. Concurrent requests to different nodes can store more than
/// [`WEBHOOKS`], in which case the namespaces with the most webhooks have some of theirs disabled.
fn select(stored: &StoredWebhooks) -> Vec<(&GroupKey, &Webhook)> {
    let mut counts: BTreeMap<&CompactString, usize> = BTreeMap::new();
    let mut posting: Vec<_> = stored.iter().filter(|(_, webhook)| posts(webhook)).collect();
    posting.sort_by_cached_key(|(policy, _)| {
        *counts.entry(&policy.namespace).and_modify(|count| *count += 1).or_default()
    });
    for (policy, _) in posting.drain(WEBHOOKS.min(posting.len())..) {
        warn_of_unused(policy, &format!("the cluster has reached its limit of {WEBHOOKS} webhooks"));
    }
    posting
}

/// Returns the event filter of a policy's webhook. A namespace-wide webhook excludes the groups
/// that have their own.
fn interest(policy: &GroupKey, webhook: &Webhook, stored: &StoredWebhooks) -> Interest {
    let GroupKey { namespace, group } = policy.clone();
    let groups = stored.range(policy..).skip(1).map(|(other, _)| other);
    let own = groups.take_while(|other| group.is_empty() && other.namespace == namespace);
    let except_groups = own.map(|other| other.group.clone()).collect();
    let topic = rollcall_proto::names::unescape_pattern(&webhook.topic).into();
    Interest { namespace, group, topic, except_groups, ..Interest::default() }
}

fn warn_of_unused(GroupKey { namespace, group }: &GroupKey, problem: &str) {
    tracing::warn!(%namespace, %group, problem, "the policy's webhook is disabled on this node");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(policies: impl IntoIterator<Item = (&'static str, String)>) -> StoredWebhooks {
        let webhook = Webhook { url: "https://hooks.test".into(), ..Webhook::default() };
        policies
            .into_iter()
            .map(|(namespace, group)| (GroupKey::new(namespace, &group), webhook.clone()))
            .collect()
    }

    #[test]
    fn excess_webhooks_of_one_namespace_do_not_displace_those_of_another() {
        let stored = stored((0..2 * WEBHOOKS).map(|at| ("a", at.to_string())).chain([("z", String::new())]));
        let selected = select(&stored);
        assert_eq!(selected.len(), WEBHOOKS);
        assert!(selected.iter().any(|(policy, _)| policy.namespace == "z"));
    }

    #[test]
    fn namespace_webhook_excludes_groups_with_dedicated_webhooks() {
        let stored = stored(
            [("a", ""), ("a", "x"), ("a", "y"), ("b", "z")]
                .map(|(namespace, group)| (namespace, group.into())),
        );
        let excepted =
            stored.iter().map(|(policy, webhook)| interest(policy, webhook, &stored).except_groups.join(","));
        assert_eq!(Vec::from_iter(excepted), ["x,y", "", "", ""]);
    }
}
