//! The task that posts the events of one policy's webhook.

use std::task::{Context, Poll, Waker};

use metrics::{Counter, counter};
use rollcall_proto::{api::Webhook, peer::HandOverRequest};
use rollcall_registry::model::ids::GroupKey;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, watch},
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
}

/// A request that another poster could not send, with its share of the node's capacity for those.
pub(super) type Adopted = (HandOverRequest, OwnedSemaphorePermit);

/// The requests that an ended poster has not delivered, oldest first.
pub(super) struct Backlog {
    pub(super) policy: GroupKey,
    /// The webhook's host and port.
    server: String,
    pub(super) requests: Vec<HandOverRequest>,
}

impl Backlog {
    /// Drops and logs the events. Returns a request that reports the loss, if there is any.
    pub(super) fn abandon(self) -> Option<HandOverRequest> {
        let Self { policy: GroupKey { namespace, group }, server, requests } = self;
        let dropped: u64 = requests.iter().map(|request| request.events.len() as u64).sum();
        let lost = requests.iter().fold(dropped, |sum, request| sum.saturating_add(request.lost));
        let gap = requests.iter().any(|request| request.gap);
        if dropped > 0 {
            counter!(WEBHOOK_EVENTS_LOST).increment(dropped);
            tracing::warn!(%namespace, %group, server, lost, "webhook stopped with undelivered events");
        }
        let report =
            HandOverRequest { id: new_id(), events: Vec::new(), lost, gap, ..requests.into_iter().next()? };
        Some(report)
    }
}

/// Posts events of one policy.
pub(super) struct Poster {
    /// The policy's key. An empty group stands for all groups of the namespace.
    pub(super) policy: GroupKey,
    pub(super) orders: watch::Receiver<PosterConfig>,
    pub(super) events: Subscription,
    pub(super) adopted: mpsc::Receiver<Adopted>,
    pub(super) targets: WebhookTargets,
    pub(super) failing: FailingWebhooks,
    pub(super) sender: WebhookSender,
    /// This node's name.
    pub(super) node: String,
}

impl Poster {
    /// Posts events until the configuration sets a deadline, and then flushes the remaining events.
    pub(super) async fn run(mut self) -> Backlog {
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
        let mut requests = Vec::new();
        self.fill(&mut batch, &counters);
        while batch.due().is_some() {
            begin_request(&mut batch);
            requests.push(batch.give_away((&self.policy.namespace, &self.policy.group), Instant::now()));
            self.fill(&mut batch, &counters);
        }
        let server = server(&self.orders.borrow().webhook);
        Backlog { policy: self.policy, server, requests }
    }

    /// Adds waiting events to `batch`. Adopted requests come first, because they are usually older.
    fn fill(&mut self, batch: &mut Batch, counters: &Counters) {
        if batch.due().is_none()
            && let Ok((request, _permit)) = self.adopted.try_recv()
        {
            batch.adopt(request, Instant::now());
        }
        while batch.takes_more()
            && let Poll::Ready(delivery) = self.events.poll_next(&Context::from_waker(Waker::noop()))
        {
            take(&delivery, batch, counters);
        }
    }

    /// Sends batches as they become due. Returns once a deadline is set and nothing more can be
    /// posted before it.
    async fn post(&mut self, batch: &mut Batch, counters: &Counters) {
        let mut order = PosterConfig { webhook: self.orders.borrow().webhook.clone(), deadline: None };
        loop {
            self.follow(&mut order, batch);
            self.fill(batch, counters);
            let due = batch.due();
            if due.is_some_and(|due| due <= Instant::now()) {
                begin_request(batch);
                self.send(&order.webhook, batch, counters).await;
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
                Some((request, _permit)) = self.adopted.recv(), if due.is_none() => batch.adopt(request, Instant::now()),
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
        if order.deadline != newest.deadline {
            order.deadline = newest.deadline;
            batch.prepare_for_shutdown();
        }
    }

    /// Sends the batch's current request once, and records the result.
    async fn send(&self, webhook: &Webhook, batch: &mut Batch, counters: &Counters) {
        let GroupKey { namespace, group } = &self.policy;
        let sent = match self.targets.resolve(namespace, webhook) {
            Ok(target) => {
                self.sender.send(&target, &batch.id, batch.body(&self.node, (namespace, group))).await
            }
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
    batch.add(delivery.event.as_ref().and_then(EncodedEvent::json), delivery.loss(), Instant::now());
}

/// A webhook's host and port, for the log.
fn server(webhook: &Webhook) -> String {
    WebhookUrl::parse(&webhook.url).map(|url| url.server().to_owned()).unwrap_or_default()
}

/// Fixes the content and the ID of the next request, unless one is being retried.
fn begin_request(batch: &mut Batch) {
    if batch.begin_request() {
        batch.id = new_id();
    }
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
