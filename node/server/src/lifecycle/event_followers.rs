//! Receives the events of other nodes for this node's subscribers.
//!
//! The node keeps one bidirectional stream to each other node that is up. It sends its versioned list
//! of subscriptions whenever that changes, and receives the matching events, reports of losses, and
//! acknowledgements of the list's version. A stream takes the same detour as calls while the direct
//! path is faulty, and is reopened with exponential backoff if it fails.
//!
//! A stream loses nothing while it lasts. Subscribers therefore get a gap notice unless it began before
//! the other node's first event, and ends with `finished` or is continued by another stream.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{Stream, stream};
use rollcall_proto::peer::{EventInterest, RelayRequest, RelayResponse};
use rollcall_registry::{
    Registrar, Registry,
    model::{
        feature_level::FeatureLevel,
        ids::{Incarnation, NodeId},
    },
    view::NodeView,
};
use rollcall_router::Router;
use rollcall_session::Backoff;
use rollcall_transport::{Connector, critical_task};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Status, Streaming};

use crate::{
    events::{
        Acknowledged, Claim, EventHub, InterestId, Loss, Scope, WantedEvents,
        presence::{Presence, another_node_serves},
    },
    health::peers::with_distance,
    limits::{RELAY_BACKOFF_MAX, RELAY_BACKOFF_MIN, RELAY_DIAL_TIMEOUT, RELAY_REVIEW, SUBSCRIBE_TIMEOUT},
    security::{RELAY_ID, relay_client, request_to_peer},
    webhook::Posting,
};

/// The backoff for reopening a failed stream.
const BACKOFF: Backoff =
    Backoff { min: RELAY_BACKOFF_MIN, max: RELAY_BACKOFF_MAX, jitter: Backoff::HALF_RANDOM };

/// How long a stream is still read after its node is marked down. The node's last events may arrive
/// after the Raft entry that marks it down.
const LAST_EVENTS: Duration = Duration::from_secs(2);
/// How long a stopping node waits for its subscribers to move to other nodes. Their streams end
/// within 2.5 s unless they have stopped reading.
const SUBSCRIBERS_MOVE: Duration = Duration::from_secs(4);

/// How often a starting node checks whether it has exchanged interests with the other nodes.
const MEETING_CHECK: Duration = Duration::from_millis(2);
/// The failed attempts to open a node's first stream after which subscribers get a gap notice.
const FIRST_ATTEMPTS: u32 = 3;

/// Identifies one incarnation of another node, with its peer address.
type NodeIncarnation = (NodeId, Incarnation, String);

/// Spawns the task that publishes local events and receives remote ones until it is aborted. Must
/// be called before the node joins its cluster.
pub(super) fn start(
    hub: EventHub,
    cluster: &Registry,
    router: &Router<Registry>,
    connector: &Connector,
) -> JoinHandle<()> {
    let presence = Presence::observe(hub.clone(), cluster);
    let following = follow_nodes(hub.clone(), cluster.clone(), router.clone(), connector.clone());
    tokio::spawn(critical_task(async move {
        let _presence = presence;
        tokio::join!(following, hub.run());
    }))
}

/// Waits until all subscribers and webhooks would receive the events of a node that has just joined,
/// for at most [`SUBSCRIBE_TIMEOUT`].
pub(super) async fn prepare(hub: &EventHub, cluster: &Registry, posting: &Posting) {
    posting.apply_policies().await;
    if other_nodes(cluster).is_empty() {
        // The last node to stop had no other to take over its unposted events.
        hub.report_gap(Scope::Node);
    }
    let deadline = Instant::now() + SUBSCRIBE_TIMEOUT;
    while Instant::now() < deadline && !other_nodes(cluster).iter().all(|node| hub.has_met(node.id)) {
        sleep(MEETING_CHECK).await;
    }
}

/// Waits, until `deadline` at the latest, for a stopping node's subscribers to move to other nodes
/// and for its last events to be relayed. Then hands its unposted events to another node.
pub(super) async fn hand_over(hub: &EventHub, cluster: &Registry, posting: &Posting, deadline: Instant) {
    if another_node_serves(cluster.view(), cluster.node()) {
        // The streams of any remaining subscribers end once the node has drained.
        let _ = timeout_at(deadline.min(Instant::now() + SUBSCRIBERS_MOVE), hub.subscribers_gone()).await;
    }
    if timeout_at(deadline, hub.flushed()).await.is_err() {
        tracing::warn!("`drain_grace` ended before all events were sent to the subscribers of other nodes");
    }
    if posting.hand_over(deadline).await {
        hub.finished().cancel();
    }
}

/// Returns the other nodes that are up.
fn other_nodes(cluster: &Registry) -> Vec<Arc<NodeView>> {
    let mut nodes = cluster.view().nodes();
    nodes.retain(|node| node.up && node.id != cluster.node() && !node.addresses.peer.is_empty());
    nodes
}

fn is_up(cluster: &Registry, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.view().node(node).is_some_and(|node| node.up && node.incarnation == incarnation)
}

async fn follow_nodes(hub: EventHub, cluster: Registry, router: Router<Registry>, connector: Connector) {
    let mut followed = Followed { hub, router, tasks: HashMap::new() };
    // Until this node has registered, its replica may list incarnations that ended long ago.
    while !is_up(&cluster, cluster.node(), cluster.incarnation()) {
        let _ = timeout(RELAY_BACKOFF_MIN, followed.hub.next_change_of_nodes()).await;
    }
    loop {
        followed.review(&other_nodes(&cluster), &cluster, &connector);
        let _ = timeout(RELAY_REVIEW, followed.hub.next_change_of_nodes()).await;
    }
}

/// The [`Follower`] tasks, each of which receives the events of one other node.
struct Followed {
    hub: EventHub,
    router: Router<Registry>,
    /// Dropping a guard ends its task.
    tasks: HashMap<NodeIncarnation, DropGuard>,
}

impl Followed {
    /// Starts a follower for each new node incarnation, and stops those of incarnations that ended.
    fn review(&mut self, nodes: &[Arc<NodeView>], cluster: &Registry, connector: &Connector) {
        let incarnation_of = |node: &NodeView| (node.id, node.incarnation, node.addresses.peer.clone());
        let (hub, mut gone) = (self.hub.clone(), Vec::new());
        self.tasks.retain(|known, _| {
            let stays = nodes.iter().any(|node| incarnation_of(node) == *known);
            if !stays {
                gone.push(known.0);
            }
            stays
        });
        gone.into_iter().for_each(|node| hub.reached(node, None));
        for node in nodes {
            self.tasks.entry(incarnation_of(node)).or_insert_with(|| {
                hub.reached(node.id, Some(Acknowledged::Knows(0)));
                let follower = Follower {
                    hub: hub.clone(),
                    cluster: cluster.clone(),
                    router: self.router.clone(),
                    connector: connector.clone(),
                    node: Arc::clone(node),
                    gone: CancellationToken::new(),
                };
                let guard = follower.gone.clone().drop_guard();
                tokio::spawn(follower.run_until_gone());
                guard
            });
        }
    }
}

/// Maintains the event stream from one node.
struct Follower {
    hub: EventHub,
    cluster: Registry,
    router: Router<Registry>,
    connector: Connector,
    node: Arc<NodeView>,
    /// Cancelled when this incarnation of the node has ended.
    gone: CancellationToken,
}

/// How the events of a node, or of one stream, have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The node is stopping, and has passed on all of its events.
    Finished,
    /// There may be further events.
    Cut,
}

impl Follower {
    async fn run_until_gone(self) {
        let last_events = async {
            self.gone.cancelled().await;
            sleep(LAST_EVENTS).await;
        };
        let end = tokio::select! {
            end = self.run() => end,
            () = last_events => End::Cut,
        };
        // The other node is still up if it is this one that stops.
        if end != End::Finished && !is_up(&self.cluster, self.node.id, self.node.incarnation) {
            self.hub.report_gap(Scope::Cluster);
            self.hub.report_gap(Scope::Node);
        }
    }

    /// Records the node's reachability, unless this incarnation has ended. The follower of a newer
    /// incarnation may have recorded its own state by then.
    fn reached(&self, reach: Acknowledged) {
        self.hub.reached_unless(&self.gone, self.node.id, reach);
    }

    /// Receives events until the node has finished or is gone.
    async fn run(&self) -> End {
        let (mut failures, mut was_open) = (0_u32, false);
        while !self.gone.is_cancelled() {
            let relay = self.relay(None);
            let followed = match self.open(relay).await {
                Ok((first, responses)) => {
                    if was_open || first.has_published {
                        self.hub.report_gap(Scope::Cluster);
                    }
                    (failures, was_open) = (0, true);
                    self.take(first);
                    self.follow(relay, responses).await
                }
                Err(status) => Err(status),
            };
            match followed {
                Ok(End::Finished) => {
                    self.reached(Acknowledged::Knows(u64::MAX));
                    return End::Finished;
                }
                Ok(End::Cut) => {}
                Err(status) => {
                    tracing::debug!(node = %self.node.name, %status, "event stream from a peer failed")
                }
            }
            self.reached(Acknowledged::Unreachable);
            let pause = BACKOFF.pause(failures, rand::random());
            failures = failures.saturating_add(1);
            if failures == if was_open { 1 } else { FIRST_ATTEMPTS } {
                self.hub.report_gap(Scope::Cluster);
            }
            sleep(pause).await;
        }
        End::Cut
    }

    /// Returns the node through which the stream should run, if any. Prefers `current`.
    fn relay(&self, current: Option<NodeId>) -> Option<NodeId> {
        let mut relays = self.router.relays_to(self.node.id);
        let relay = current.filter(|current| relays.contains(current)).or_else(|| relays.pop());
        relay.filter(|_| self.cluster.view().feature_level() >= FeatureLevel::V0_4)
    }

    /// Opens a stream, and waits for the acknowledgement of its first list.
    async fn open(&self, relay: Option<NodeId>) -> Result<(RelayResponse, Streaming<RelayResponse>), Status> {
        let mut request = request_to_peer(&self.cluster, self.node.id, lists(self.hub.wanted()));
        let mut within = with_distance(RELAY_DIAL_TIMEOUT, &self.cluster, self.node.id);
        let relay = relay.and_then(|relay| self.cluster.view().node(relay));
        if let Some(relay) = &relay {
            request.metadata_mut().insert(RELAY_ID, relay.id.0.into());
            within += with_distance(RELAY_DIAL_TIMEOUT, &self.cluster, relay.id);
        }
        let mut client = relay_client(&self.connector, relay.as_ref().unwrap_or(&self.node))?;
        let timed_out = |_| Status::deadline_exceeded("timed out opening the event stream");
        let mut responses = timeout(within, client.relay(request)).await.map_err(timed_out)??.into_inner();
        let first = responses.message().await?;
        Ok((first.ok_or_else(|| Status::unavailable("the event stream is empty"))?, responses))
    }

    /// Reads a stream that runs through `relay`, and replaces it whenever another path is better.
    async fn follow(
        &self,
        mut relay: Option<NodeId>,
        mut responses: Streaming<RelayResponse>,
    ) -> Result<End, Status> {
        loop {
            if let Ok(end) = timeout(RELAY_REVIEW, self.read(&mut responses)).await {
                return end;
            }
            let better = self.relay(relay);
            if better == relay {
                continue;
            }
            // The other node ends the previous stream after its last event, unless that path is broken.
            let (first, next) = self.open(better).await?;
            match timeout(LAST_EVENTS, self.read(&mut responses)).await {
                Ok(Ok(End::Finished)) => return Ok(End::Finished),
                Ok(Ok(End::Cut)) => {}
                Ok(Err(_)) | Err(_) => self.hub.report_gap(Scope::Cluster),
            }
            self.take(first);
            (relay, responses) = (better, next);
        }
    }

    /// Reads a stream to its end. Dropping the future loses no message.
    async fn read(&self, responses: &mut Streaming<RelayResponse>) -> Result<End, Status> {
        while let Some(response) = responses.message().await? {
            if response.finished {
                return Ok(End::Finished);
            }
            self.take(response);
        }
        Ok(End::Cut)
    }

    fn take(&self, RelayResponse { version, events, lost, .. }: RelayResponse) {
        if version > 0 {
            self.reached(Acknowledged::Knows(version));
        }
        for lost in lost {
            self.hub.lost(InterestId(lost.interest), Loss { events: lost.count, has_gap: lost.gap });
        }
        for relayed in events {
            self.hub.relayed(relayed.interests.into_iter().map(InterestId), relayed.event);
        }
    }
}

/// Yields the current list of subscriptions, and the latest one after each change.
fn lists(mut wanted: watch::Receiver<Arc<WantedEvents>>) -> impl Stream<Item = RelayRequest> + Send {
    wanted.mark_changed();
    stream::unfold(wanted, |mut wanted| async move {
        wanted.changed().await.ok()?;
        let newest = Arc::clone(&wanted.borrow_and_update());
        let interests = newest.claims.iter().map(interest).collect();
        Some((RelayRequest { version: newest.version, interests }, wanted))
    })
}

fn interest(Claim { id, interest, subscribers }: &Claim) -> EventInterest {
    EventInterest {
        id: id.0,
        namespace: interest.namespace.to_string(),
        group: interest.group.to_string(),
        labels: interest.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        topic: interest.topic.to_string(),
        queue: interest.queue.to_string(),
        subscribers: *subscribers,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_reconnect_uses_backoff_with_jitter() {
        let [soonest, latest] = [0.0, 1.0].map(|random| BACKOFF.pause(3, random));
        assert!(soonest < latest && latest <= RELAY_BACKOFF_MAX, "{soonest:?}, {latest:?}");
        assert!(BACKOFF.pause(0, 1.0) < soonest, "backoff should grow with the number of failures");
    }
}
