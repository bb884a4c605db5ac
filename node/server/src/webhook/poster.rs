//! The task that posts the events of one policy's webhook.

use futures::FutureExt;
use metrics::{Counter, counter};
use rollcall_proto::api::Webhook;
use rollcall_registry::model::ids::GroupKey;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{FailingWebhooks, WebhookTargets, batch::Batch, sender::WebhookSender};
use crate::{
    config::WebhookUrl,
    events::{Delivery, EncodedEvent, Subscription},
    telemetry::metric_names::{WEBHOOK_BATCHES, WEBHOOK_EVENTS_LOST},
};

/// A poster's current configuration.
#[derive(Debug, Clone)]
pub(super) struct PosterConfig {
    pub(super) webhook: Webhook,
    /// Set once no more events will arrive. The poster then ends when it has flushed its events, or
    /// at this time.
    pub(super) deadline: Option<Instant>,
    /// The total number of events that the policy's earlier webhooks lost and could not report.
    pub(super) inherited_losses: u64,
}

/// Posts events of one policy.
pub(super) struct Poster {
    /// The policy's key. An empty group stands for all groups of the namespace.
    pub(super) policy: GroupKey,
    pub(super) orders: watch::Receiver<PosterConfig>,
    pub(super) events: Subscription,
    pub(super) targets: WebhookTargets,
    pub(super) failing: FailingWebhooks,
    pub(super) sender: WebhookSender,
    /// This node's name.
    pub(super) node: String,
}

impl Poster {
    /// Posts events until the configuration sets a deadline, and then flushes the remaining events.
    /// Returns the policy's key, and the number of lost events that were not reported to the
    /// server.
    pub(super) async fn run(mut self) -> (GroupKey, u64) {
        let (mut batch, counters) = (Batch::default(), Counters::new());
        let mut orders = self.orders.clone();
        let out_of_time = async {
            let deadline =
                orders.wait_for(|order| order.deadline.is_some()).await.map(|order| order.deadline);
            sleep_until(deadline.ok().flatten().unwrap_or_else(Instant::now)).await;
        };
        tokio::select! {
            () = self.post(&mut batch, &counters) => {}
            () = out_of_time => {}
        }
        self.failing.clear(&self.policy);
        let lost = batch.count() + self.events.discard();
        if lost > 0 {
            counters.lost.increment(lost);
            let (GroupKey { namespace, group }, server) =
                (&self.policy, server(&self.orders.borrow().webhook));
            tracing::warn!(%namespace, %group, server, lost, "webhook stopped with undelivered events");
        }
        (self.policy, lost + batch.lost())
    }

    /// Sends batches as they become due. Returns once a deadline is set and nothing more can be
    /// posted before it.
    async fn post(&mut self, batch: &mut Batch, counters: &Counters) {
        let mut order = PosterConfig {
            webhook: self.orders.borrow().webhook.clone(),
            deadline: None,
            inherited_losses: 0,
        };
        let mut id = String::new();
        loop {
            self.follow(&mut order, batch);
            while batch.takes_more()
                && let Some(delivery) = self.events.next().now_or_never()
            {
                take(&delivery, batch, counters);
            }
            let due = batch.due();
            if due.is_some_and(|due| due <= Instant::now()) {
                if batch.begin_request() {
                    id = new_id();
                }
                self.send(&order.webhook, batch, &id, counters).await;
                continue;
            }
            if let Some(deadline) = order.deadline {
                // Do not delay shutdown just to report a loss count, or for a webhook that this
                // node's configuration does not allow.
                let is_worthwhile =
                    batch.count() > 0 && self.targets.resolve(&self.policy.namespace, &order.webhook).is_ok();
                let Some(due) = due.filter(|due| is_worthwhile && *due < deadline) else { return };
                sleep_until(due).await;
                continue;
            }
            tokio::select! {
                delivery = self.events.next(), if batch.takes_more() => take(&delivery, batch, counters),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                Ok(()) = self.orders.changed() => {}
                else => return,
            }
        }
    }

    /// Applies the latest configuration. This runs only between requests, so a batch that the
    /// previous URL accepted is not sent again.
    fn follow(&mut self, order: &mut PosterConfig, batch: &mut Batch) {
        let newest = self.orders.borrow_and_update();
        let (old, new) = (&order.webhook, &newest.webhook);
        if old.url != new.url || old.authorization_secret != new.authorization_secret {
            order.webhook = new.clone();
            batch.change_server();
            self.failing.clear(&self.policy);
        }
        if order.inherited_losses < newest.inherited_losses && batch.takes_more() {
            batch.add(None, newest.inherited_losses - order.inherited_losses, Instant::now());
            order.inherited_losses = newest.inherited_losses;
        }
        if order.deadline != newest.deadline {
            order.deadline = newest.deadline;
            batch.prepare_for_shutdown();
        }
    }

    /// Sends the batch's current request once, and records the result.
    async fn send(&self, webhook: &Webhook, batch: &mut Batch, id: &str, counters: &Counters) {
        let GroupKey { namespace, group } = &self.policy;
        let sent = match self.targets.resolve(namespace, webhook) {
            Ok(target) => self.sender.send(&target, id, batch.body(&self.node, (namespace, group))).await,
            Err(refused) => Err(refused.to_string().into()),
        };
        let Err(rejection) = sent else {
            counters.delivered.increment(1);
            self.failing.clear(&self.policy);
            return batch.delivered(Instant::now());
        };
        self.failing.set(&self.policy, &rejection.problem);
        let given_up = batch.failed(&rejection, Instant::now(), rand::random());
        let (counter, next_step) = match given_up {
            None if rejection.is_too_large => (&counters.failed, "sending smaller batches"),
            None => (&counters.failed, "retrying"),
            Some(_) => (&counters.given_up, "dropping these events"),
        };
        counter.increment(1);
        counters.lost.increment(given_up.unwrap_or_default());
        let (server, problem) = (server(webhook), rejection.problem);
        tracing::warn!(
            %namespace, %group, server, problem,
            "failed to post events to a webhook: {next_step}"
        );
    }
}

/// Adds a delivery to the batch.
fn take(delivery: &Delivery, batch: &mut Batch, counters: &Counters) {
    counters.lost.increment(delivery.lost);
    // The conversion to JSON cannot fail, because this node encoded the event.
    batch.add(delivery.event.as_ref().and_then(EncodedEvent::json), delivery.lost, Instant::now());
}

/// A webhook's host and port, for the log.
fn server(webhook: &Webhook) -> String {
    WebhookUrl::parse(&webhook.url).map(|url| url.server().to_owned()).unwrap_or_default()
}

/// Generates a unique `webhook-id`.
fn new_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// The metrics of batches and lost events.
struct Counters {
    delivered: Counter,
    failed: Counter,
    given_up: Counter,
    lost: Counter,
}

impl Counters {
    fn new() -> Self {
        let batches = |result: &'static str| counter!(WEBHOOK_BATCHES, "result" => result);
        Self {
            delivered: batches("delivered"),
            failed: batches("failed"),
            given_up: batches("given up"),
            lost: counter!(WEBHOOK_EVENTS_LOST),
        }
    }
}
