//! The event hub: publishes events, and registers subscribers and other nodes.

use std::{
    fmt, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use compact_str::CompactString;
use metrics::{Counter, counter};
use parking_lot::{Mutex, RwLock};
use rollcall_registry::model::ids::NodeId;
use rollcall_router::{DeviceEvent, DroppedEvents, EventSink};
use rollcall_transport::MemoryBudget;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Acknowledged, Claim, EncodedEvent, Interest, InterestId, Loss, NodeOutbox, Scope, Subscription, Tap,
    TooManySubscribers, WantedEvents,
    budget::Budget,
    directory::Directory,
    mailbox::{HubHandles, Mailbox},
    occurrence::Occurrence,
    reach::ReachedNodes,
    registrations::Registrations,
    subscription::Registered,
    wakeups::Wakeups,
};
use crate::{
    limits::SUBSCRIBE_TIMEOUT,
    telemetry::metric_names::{EVENTS_LOST, EVENTS_SENT},
};

/// The minimum interval between updates of which queue members can accept more events. Each update
/// rebuilds the directory and is sent to all nodes.
const AVAILABILITY_INTERVAL: Duration = Duration::from_millis(20);
/// How often a stopping node checks whether its events have been flushed.
const STOP_CHECK: Duration = Duration::from_millis(10);

/// Routes device events to local subscribers and to other nodes. Cheap to clone.
#[derive(Clone)]
pub struct EventHub {
    inner: Arc<Inner>,
}

struct Inner {
    /// This node's name.
    node: String,
    /// The snapshot that events are routed by, rebuilt whenever `registrations` changes.
    ///
    /// A publisher holds the read lock until its event is buffered. Once a mailbox or an outbox has
    /// been unregistered, it therefore receives nothing more, and its owner can account for all of
    /// its contents. A reader must not lock `registrations`, or lock the directory a second time.
    directory: RwLock<Directory>,
    registrations: Mutex<Registrations>,
    wanted: watch::Sender<Arc<WantedEvents>>,
    reached: watch::Sender<ReachedNodes>,
    /// Notified when a node joins, leaves, comes up or goes down.
    nodes: Notify,
    /// Notified when a member of a queue has become available or unavailable.
    availability: Arc<Notify>,
    budget: Mutex<Budget>,
    memory: MemoryBudget,
    wakeups: Arc<Wakeups>,
    /// Each subscriber holds a clone, so the reference count tracks the open subscriptions.
    open_subscriptions: Arc<()>,
    /// Each task with events left to publish holds a clone, so that shutdown can wait for those
    /// tasks.
    publishers: Arc<()>,
    has_published: AtomicBool,
    /// Cancelled once a stopping node has passed on all of its events.
    finished: CancellationToken,
    sent: Counter,
    lost_by_subscribers: Counter,
    lost_by_nodes: Counter,
}

impl fmt::Debug for EventHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventHub").field("directory", &self.inner.directory).finish_non_exhaustive()
    }
}

impl EventHub {
    /// Creates the hub of the node named `node`, whose buffers may use a quarter of `memory`. The metrics
    /// recorder must already be installed.
    pub fn new(node: &str, memory: MemoryBudget) -> Self {
        let memory = memory.part(memory.limit() / 4);
        let lost = |cause: &'static str| counter!(EVENTS_LOST, "cause" => cause);
        Self {
            inner: Arc::new(Inner {
                node: node.to_owned(),
                directory: RwLock::default(),
                registrations: Mutex::default(),
                wanted: watch::Sender::new(Arc::new(WantedEvents { version: 1, claims: Vec::new() })),
                reached: watch::Sender::default(),
                nodes: Notify::new(),
                availability: Arc::default(),
                budget: Mutex::new(Budget::new(memory.clone())),
                memory,
                wakeups: Arc::default(),
                open_subscriptions: Arc::default(),
                publishers: Arc::default(),
                has_published: AtomicBool::new(false),
                finished: CancellationToken::new(),
                sent: counter!(EVENTS_SENT),
                lost_by_subscribers: lost("slow subscriber"),
                lost_by_nodes: lost("slow node"),
            }),
        }
    }

    pub(crate) fn memory(&self) -> &MemoryBudget {
        &self.inner.memory
    }

    /// Runs the hub's background work. Never returns.
    pub(crate) async fn run(&self) {
        let update_queues = async {
            loop {
                self.inner.availability.notified().await;
                self.change(|_| ());
                sleep(AVAILABILITY_INTERVAL).await;
            }
        };
        tokio::join!(self.inner.wakeups.run(), update_queues);
    }

    /// Subscribes to future events from all nodes. Use [`Subscription::in_force`] to wait until the
    /// other nodes have acknowledged the subscription. `quota` is the namespace's
    /// `quotas.subscribers`.
    ///
    /// # Errors
    /// Fails if the node or the namespace has too many subscribers.
    pub fn subscribe(
        &self,
        interest: Interest,
        quota: Option<u64>,
    ) -> Result<Subscription, TooManySubscribers> {
        let mailbox = Arc::new(Mailbox::new(HubHandles {
            account: self.inner.budget.lock().account(&interest.namespace),
            wakeups: Some(Arc::clone(&self.inner.wakeups)),
            availability: (!interest.queue.is_empty()).then(|| Arc::clone(&self.inner.availability)),
        }));
        self.change(|all| all.add(interest.clone(), Arc::clone(&mailbox), quota))?;
        let registered =
            Registered { interest, has_ended: false, _open: Arc::clone(&self.inner.open_subscriptions) };
        Ok(Subscription { hub: self.clone(), registered: Some(registered), mailbox })
    }

    /// Creates a tap, which is a subscription to local events only, and its reader. The tap
    /// receives events once [`Self::set_taps`] has given it an interest.
    pub(crate) fn new_tap(&self, namespace: &str) -> (Tap, Subscription) {
        let account = self.inner.budget.lock().account(namespace);
        let mailbox = Arc::new(Mailbox::new(HubHandles { account, ..HubHandles::default() }));
        (Tap(Arc::clone(&mailbox)), Subscription { hub: self.clone(), registered: None, mailbox })
    }

    /// Replaces the interests of all taps atomically, so that each event is routed entirely by the
    /// old or by the new ones.
    ///
    /// A tap receives only the events that enter the cluster through this node. If every node has
    /// the same tap, each event reaches exactly one of them.
    pub(crate) fn set_taps(&self, taps: impl IntoIterator<Item = (Interest, Tap)>) {
        self.change(|all| all.set_taps(taps.into_iter().map(|(interest, tap)| (interest, tap.0))));
    }

    /// The number of subscribers on this node, by namespace.
    pub fn subscribers_by_namespace(&self) -> Vec<(CompactString, u64)> {
        let mut usage: Vec<(CompactString, u64)> = Vec::new();
        for (namespace, count) in self.inner.registrations.lock().subscribers() {
            match usage.last_mut() {
                Some((last, sum)) if last == namespace => *sum += count,
                _ => usage.push((namespace.clone(), count)),
            }
        }
        usage
    }

    pub(super) fn unsubscribe(&self, interest: &Interest, mailbox: &Arc<Mailbox>) {
        self.change(|all| all.remove(interest, mailbox));
    }

    /// Replaces the interests of another node. Matching local events are added to `outbox`.
    pub(crate) fn node_wants(&self, node: NodeId, outbox: &Arc<NodeOutbox>, claims: Vec<Claim>) {
        self.change(|all| all.set_node(node, Arc::clone(outbox), claims));
    }

    /// Removes the interests of another node after its relay stream has ended.
    pub(crate) fn node_left(&self, node: NodeId, outbox: &Arc<NodeOutbox>) {
        self.change(|all| all.remove_node(node, outbox));
    }

    /// Applies `change` to the registrations, then rebuilds the directory and the interest list
    /// sent to other nodes.
    fn change<T>(&self, change: impl FnOnce(&mut Registrations) -> T) -> T {
        let mut registrations = self.inner.registrations.lock();
        let value = change(&mut registrations);
        let directory = registrations.directory();
        let previous = mem::replace(&mut *self.inner.directory.write(), directory);
        // Free the previous directory without blocking publishers.
        drop(previous);
        self.inner
            .wakeups
            .set_subscribers(registrations.subscribers().map(|(_, count)| count as usize).sum());
        let claims = registrations.wanted();
        self.inner.wanted.send_if_modified(|wanted| {
            let is_new = wanted.claims != claims;
            if is_new {
                *wanted = Arc::new(WantedEvents { version: wanted.version + 1, claims });
            }
            is_new
        });
        value
    }

    /// Publishes an event of a local device to all matching subscribers. Never blocks.
    pub(super) fn publish(&self, event: Occurrence) {
        self.publish_of(event, &self.inner.node);
    }

    /// Like [`Self::publish`], for a device that is or was attached to the node named `node`.
    pub(super) fn publish_of(&self, event: Occurrence, node: &str) {
        let directory = self.inner.directory.read();
        // Load first, so that publishers do not contend for the cache line.
        if !self.has_published() {
            self.inner.has_published.store(true, Relaxed);
        }
        let is_backlogged = |node| directory.is_backlogged(node);
        let listeners =
            directory.routes.listeners(&event.device.namespace, &event.topic, &event.profile, is_backlogged);
        if listeners.is_empty() {
            return;
        }
        let event = event.encode(node);
        for (node, interests) in listeners.nodes {
            let outbox = directory.nodes.get(&node);
            if outbox.is_some_and(|outbox| !outbox.add(interests, &event)) {
                self.inner.lost_by_nodes.increment(1);
            }
        }
        if !listeners.local.is_empty() {
            self.deliver(&directory, listeners.local, event);
        }
    }

    fn deliver(&self, directory: &Directory, interests: impl IntoIterator<Item = InterestId>, event: Bytes) {
        let mut event = EncodedEvent::from(event);
        let mut interests = interests.into_iter().peekable();
        while let Some(interest) = interests.next() {
            let Some(subscribers) = directory.local.get(&interest) else {
                directory.lose_for_departed(interest, Loss::of(1));
                continue;
            };
            if subscribers.fans_out() || interests.peek().is_some() {
                event.share_json();
            }
            let lost = subscribers.deliver(&event);
            if lost > 0 {
                self.inner.lost_by_subscribers.increment(lost);
            }
        }
    }

    /// Delivers an event relayed from another node to the subscribers with `interests`.
    pub(crate) fn relayed(&self, interests: impl IntoIterator<Item = InterestId>, event: Bytes) {
        self.deliver(&self.inner.directory.read(), interests, event);
    }

    /// Reports a loss on another node to the subscribers with `interest`.
    pub(crate) fn lost(&self, interest: InterestId, loss: Loss) {
        let directory = self.inner.directory.read();
        match directory.local.get(&interest) {
            Some(subscribers) => {
                subscribers.lose(loss);
            }
            None => directory.lose_for_departed(interest, loss),
        }
    }

    /// Sends a gap notice to all local subscribers, or with [`Scope::Node`] to all taps.
    pub(crate) fn report_gap(&self, scope: Scope) {
        self.inner.registrations.lock().mailboxes(scope).for_each(|mailbox| mailbox.lose(Loss::GAP));
    }

    /// Returns whether this process has published any event.
    pub(crate) fn has_published(&self) -> bool {
        self.inner.has_published.load(Relaxed)
    }

    /// The token that a stopping node cancels once it has passed on all of its events. If its relay
    /// streams end before that, the other nodes report a gap.
    pub(crate) fn finished(&self) -> &CancellationToken {
        &self.inner.finished
    }

    /// Returns whether this node and `node` have exchanged their interests, or have failed to.
    pub(crate) fn has_met(&self, node: NodeId) -> bool {
        let reach = self.inner.reached.borrow().get(node);
        match reach {
            None | Some(Acknowledged::Knows(0)) => false,
            Some(Acknowledged::Knows(_)) => self.inner.directory.read().nodes.contains_key(&node),
            Some(Acknowledged::Unreachable) => true,
        }
    }

    /// Reports the events lost by a departed queue member to a remaining member, on any node.
    pub(super) fn lose_in_queue(&self, queue: &Interest, loss: Loss) {
        self.inner.directory.read().lose_in_queue(queue, loss);
    }

    /// Returns a guard for a task that will publish events. [`Self::published`] waits until it is
    /// dropped.
    pub(super) fn publisher(&self) -> Arc<()> {
        Arc::clone(&self.inner.publishers)
    }

    /// Resolves once no task has events left to publish.
    pub(crate) async fn published(&self) {
        while Arc::strong_count(&self.inner.publishers) > 1 {
            sleep(STOP_CHECK).await;
        }
    }

    /// Resolves once all events are published and all node outboxes are empty.
    pub(crate) async fn flushed(&self) {
        self.published().await;
        while self.inner.directory.read().nodes.values().any(|outbox| !outbox.is_empty()) {
            sleep(STOP_CHECK).await;
        }
    }

    /// Resolves once this node has no subscriber.
    pub(crate) async fn subscribers_gone(&self) {
        while Arc::strong_count(&self.inner.open_subscriptions) > 1 {
            sleep(STOP_CHECK).await;
        }
    }

    /// Watches the interest list that this node sends to other nodes.
    pub(crate) fn wanted(&self) -> watch::Receiver<Arc<WantedEvents>> {
        self.inner.wanted.subscribe()
    }

    /// Records which version of the interest list `node` has acknowledged. `None` removes the node.
    pub(crate) fn reached(&self, node: NodeId, reach: Option<Acknowledged>) {
        self.inner.reached.send_modify(|nodes| match reach {
            Some(reach) => nodes.set(node, reach),
            None => nodes.remove(node),
        });
    }

    /// Like [`Self::reached`], but does nothing once `gone` is cancelled. The check and the update
    /// are atomic, so an update cannot undo a call to `reached` that follows the cancellation.
    pub(crate) fn reached_unless(&self, gone: &CancellationToken, node: NodeId, reach: Acknowledged) {
        self.inner.reached.send_modify(|nodes| {
            if !gone.is_cancelled() {
                nodes.set(node, reach);
            }
        });
    }

    /// Waits for the reachable nodes to acknowledge the current interests. Returns whether all nodes have.
    pub(super) async fn in_force(&self) -> bool {
        let version = self.inner.wanted.borrow().version;
        let mut reached = self.inner.reached.subscribe();
        let known = timeout(SUBSCRIBE_TIMEOUT, reached.wait_for(|nodes| nodes.know(version))).await;
        matches!(known, Ok(Ok(nodes)) if nodes.are_all_reachable())
    }

    /// Returns whether any interest matches connect or disconnect events.
    pub(super) fn wants_presence(&self) -> bool {
        self.inner.directory.read().wants_presence
    }

    pub(super) fn count_sent(&self) {
        self.inner.sent.increment(1);
    }

    /// Signals that the set of live nodes may have changed.
    pub(super) fn nodes_changed(&self) {
        self.inner.nodes.notify_one();
    }

    /// Resolves when the set of live nodes may have changed. Only one task may wait on this.
    pub(crate) async fn next_change_of_nodes(&self) {
        self.inner.nodes.notified().await;
    }
}

impl EventSink for EventHub {
    fn event(&self, event: DeviceEvent) {
        self.publish(event.into());
    }

    fn dropped(&self, events: DroppedEvents) {
        let directory = self.inner.directory.read();
        for (loser, loss) in directory.routes.losers(&events, |node| directory.is_backlogged(node)) {
            directory.lose(loser, loss);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn acknowledgement_that_races_with_departure_of_node_is_ignored() {
        let hub = EventHub::new("n1", Default::default());
        let gone = CancellationToken::new();
        thread::scope(|scope| {
            let _locked = hub.inner.reached.borrow();
            scope.spawn(|| hub.reached_unless(&gone, NodeId(2), Acknowledged::Knows(1)));
            // Let the thread reach the lock.
            thread::sleep(Duration::from_millis(100));
            gone.cancel();
        });
        assert!(hub.inner.reached.borrow().know(2), "subscriptions should not wait for the departed node");
    }
}
