//! Runs a [`Poster`] for each policy with a webhook, and applies policy changes.
//!
//! A poster and its queue live as long as the policy has any webhook. A changed URL or secret is
//! passed to the running poster, and a changed topic filter to the event hub.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use futures::{FutureExt, future::pending};
use rollcall_proto::{api::Webhook, peer::HandOverRequest};
use rollcall_registry::{
    Registrar, Registry,
    model::{
        ids::{GroupKey, LogIndex},
        policy::{GroupPolicies, GroupPolicy},
    },
};
use rollcall_transport::{Connector, critical_task};
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    FailingWebhooks, Request, WebhookTargets,
    handover::Successors,
    poster::{Adopted, Backlog, Poster, PosterConfig},
    posts,
    sender::WebhookSender,
};
use crate::{
    events::{EventHub, Interest, Tap},
    limits::{
        STORED_RULES_POLL_INTERVAL, WEBHOOK_ADOPTED_BATCHES, WEBHOOK_BATCH_BYTES, WEBHOOK_FLUSH,
        WEBHOOK_TIMEOUT, WEBHOOKS, WEBHOOKS_ADOPTED_BATCHES,
    },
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

/// The set of running posters.
pub(super) struct Posters {
    targets: WebhookTargets,
    failing: FailingWebhooks,
    /// Created for the first webhook, because it loads the system's CAs.
    sender: Option<WebhookSender>,
    node: String,
    events: EventHub,
    policies: GroupPolicies,
    webhooks: StoredWebhooks,
    running: BTreeMap<GroupKey, Running>,
    tasks: JoinSet<Backlog>,
    /// The losses that recently removed webhooks could not report. The webhooks that replace them report
    /// these losses instead.
    unreported: VecDeque<HandOverRequest>,
    /// One permit for each adopted request that may wait.
    capacity: Arc<Semaphore>,
}

struct Running {
    tap: Tap,
    order: watch::Sender<PosterConfig>,
    adopted: mpsc::Sender<Adopted>,
}

impl Posters {
    pub(super) fn new(
        targets: WebhookTargets,
        failing: FailingWebhooks,
        node: String,
        events: EventHub,
    ) -> Self {
        let batches = events.memory().limit() as usize / 8 / WEBHOOK_BATCH_BYTES;
        Self {
            targets,
            failing,
            sender: None,
            node,
            events,
            policies: GroupPolicies::default(),
            webhooks: StoredWebhooks::new(),
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            unreported: VecDeque::new(),
            capacity: Arc::new(Semaphore::new(batches.min(WEBHOOKS_ADOPTED_BATCHES))),
        }
    }

    /// Posts events according to the policies, and serves `requests` until one is `Finish`.
    pub(super) async fn run(
        mut self,
        cluster: Registry,
        connector: Connector,
        mut requests: mpsc::Receiver<(Request, oneshot::Sender<bool>)>,
    ) {
        let targets = self.targets.clone();
        let mut reloading = pin!(targets.keep_fresh().then(|_| pending::<()>()));
        let mut is_stopping = false;
        loop {
            let request = tokio::select! {
                request = requests.recv() => request,
                () = self.follow_forever(&cluster) => None,
                () = &mut reloading => None,
            };
            let Some((request, respond)) = request else { return };
            self.review(&cluster);
            let has_succeeded = match request {
                Request::ApplyPolicies => true,
                Request::Adopt(batch) => {
                    !is_stopping && self.adopt(&GroupKey::new(&batch.namespace, &batch.group), &batch)
                }
                Request::HandOver(deadline) => {
                    is_stopping = true;
                    match Successors::of(&cluster, &connector) {
                        Some(successors) => self.hand_over(&cluster, successors, deadline).await,
                        None => true,
                    }
                }
                Request::Finish(deadline) => {
                    self.apply(&StoredWebhooks::new(), deadline);
                    while let Some(ended) = self.tasks.join_next().await {
                        drop(ended.map(Backlog::abandon));
                    }
                    return;
                }
            };
            // The requester may have timed out.
            let _ = respond.send(has_succeeded);
        }
    }

    async fn follow_forever(&mut self, cluster: &Registry) {
        loop {
            let next = LogIndex(cluster.view().applied_index().0 + 1);
            if self.review(cluster) {
                sleep(CHANGE_INTERVAL).await;
            }
            self.pass_on_losses();
            // A timeout means that nothing has changed.
            let _ = cluster.wait_applied(next, STORED_RULES_POLL_INTERVAL).await;
        }
    }

    /// Applies the stored policies. Returns whether they have changed.
    fn review(&mut self, cluster: &Registry) -> bool {
        let changed = |stored: &GroupPolicies| (!stored.is_same(&self.policies)).then(|| stored.clone());
        let Some(stored) = cluster.view().all_group_policies(changed).flatten() else { return false };
        let webhooks = read(&stored);
        self.policies = stored;
        if self.webhooks != webhooks {
            // A removed webhook gets one request timeout to flush its events.
            self.apply(&webhooks, Instant::now() + WEBHOOK_TIMEOUT);
            self.webhooks = webhooks;
        }
        true
    }

    /// Queues `request` for the poster of `policy`. Returns `false` if there is none, or no capacity.
    fn adopt(&self, policy: &GroupKey, request: &HandOverRequest) -> bool {
        let permit = Arc::clone(&self.capacity).try_acquire_owned().ok();
        let queue = self.running.get(policy).zip(permit);
        queue.is_some_and(|(running, permit)| running.adopted.try_send((request.clone(), permit)).is_ok())
    }

    /// Ends all posters, and hands their backlogs to `successors`. New posters take over later events, and
    /// any request that no other node has taken. Returns whether there was none.
    async fn hand_over(&mut self, cluster: &Registry, mut successors: Successors, deadline: Instant) -> bool {
        let (ending, mut tasks) = (mem::take(&mut self.running), mem::take(&mut self.tasks));
        self.apply(&self.webhooks.clone(), deadline);
        let deadline = deadline.min(Instant::now() + WEBHOOK_FLUSH);
        ending
            .values()
            .for_each(|running| running.order.send_modify(|order| order.deadline = Some(deadline)));
        let mut is_complete = true;
        while let Some(Ok(mut backlog)) = tasks.join_next().await {
            let has_webhook = self.running.contains_key(&backlog.policy);
            for request in mem::take(&mut backlog.requests) {
                if !has_webhook || !successors.take(cluster, &request).await {
                    is_complete = false;
                    if !self.adopt(&backlog.policy, &request) {
                        backlog.requests.push(request);
                    }
                }
            }
            backlog.abandon();
        }
        is_complete
    }

    /// Passes the unreported losses of each ended poster to its replacement: the poster of the
    /// same policy, or else the poster of the whole namespace.
    fn pass_on_losses(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            if let Some(report) = ended.ok().and_then(Backlog::abandon) {
                self.unreported.truncate(WEBHOOKS - 1);
                self.unreported.push_front(report);
            }
        }
        let mut unreported = mem::take(&mut self.unreported);
        unreported.retain(|report| {
            let adopts = |group: &str| self.adopt(&GroupKey::new(&report.namespace, group), report);
            !adopts(&report.group) && !adopts("")
        });
        self.unreported = unreported;
    }

    /// Starts, updates and stops posters to match `stored`. Stopped posters may flush until
    /// `deadline`.
    fn apply(&mut self, stored: &StoredWebhooks, deadline: Instant) {
        let mut previous = mem::take(&mut self.running);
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
        let (order, orders) = watch::channel(PosterConfig { webhook: webhook.clone(), deadline: None });
        let (adopt, adopted) = mpsc::channel(WEBHOOK_ADOPTED_BATCHES);
        let poster = Poster {
            policy: policy.clone(),
            orders,
            events,
            adopted,
            targets: self.targets.clone(),
            failing: self.failing.clone(),
            sender: self.sender.get_or_insert_with(WebhookSender::new).clone(),
            node: self.node.clone(),
        };
        self.tasks.spawn(critical_task(poster.run()));
        Running { tap, order, adopted: adopt }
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
