//! Receives the events of other nodes for this node's subscribers.
//!
//! While there are subscribers, the node keeps one bidirectional stream to each other node that is
//! up. It sends its versioned list of subscriptions whenever that changes, and receives the
//! matching events, counts of dropped events, and acknowledgements of the list's version. A failed
//! stream is reopened with exponential backoff.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream};
use rollcall_proto::peer::{
    EventInterest, RelayRequest, RelayResponse, event_relay_service_client::EventRelayServiceClient,
};
use rollcall_registry::{
    Registrar, Registry,
    limits::PEER_CONNECT_TIMEOUT,
    model::ids::{Incarnation, NodeId},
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
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{
    events::{
        Acknowledged, Claim, EventHub, InterestId, WantedEvents,
        presence::{Presence, another_node_serves},
    },
    health::peers::with_distance,
    limits::{
        KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, RELAY_BACKOFF_MAX, RELAY_BACKOFF_MIN, RELAY_DIAL_TIMEOUT,
        RELAY_REVIEW,
    },
    security::request_to_peer,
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
    let presence = Presence::observe(hub.clone(), cluster, router.clone());
    let following = follow_nodes(hub.clone(), cluster.clone(), connector.clone());
    tokio::spawn(critical_task(async move {
        let _presence = presence;
        tokio::join!(following, hub.run());
    }))
}

/// Waits, until `deadline` at the latest, for a stopping node's subscribers to move to other nodes
/// and for its last events to be relayed.
pub(super) async fn hand_over(hub: &EventHub, cluster: &Registry, deadline: Instant) {
    if another_node_serves(cluster.view(), cluster.node()) {
        // The streams of any remaining subscribers end once the node has drained.
        let _ = timeout_at(deadline.min(Instant::now() + SUBSCRIBERS_MOVE), hub.subscribers_gone()).await;
    }
    if timeout_at(deadline, hub.flushed()).await.is_err() {
        tracing::warn!("`drain_grace` ended before all events were sent to the subscribers of other nodes");
    }
}

async fn follow_nodes(hub: EventHub, cluster: Registry, connector: Connector) {
    let mut followed = Followed { hub, tasks: HashMap::new() };
    loop {
        let mut nodes = cluster.view().nodes();
        nodes.retain(|node| node.up && node.id != cluster.node() && !node.addresses.peer.is_empty());
        // Wait until this node has an ID, which it needs to exclude itself from the list of nodes.
        if cluster.node() != NodeId(0) {
            followed.review(&nodes, &cluster, &connector);
        }
        let _ = timeout(RELAY_REVIEW, followed.hub.next_change_of_nodes()).await;
    }
}

/// The [`Follower`] tasks, each of which receives the events of one other node.
struct Followed {
    hub: EventHub,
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
    connector: Connector,
    node: Arc<NodeView>,
    /// Cancelled when this incarnation of the node has ended.
    gone: CancellationToken,
}

impl Follower {
    async fn run_until_gone(self) {
        let last_events = async {
            self.gone.cancelled().await;
            sleep(LAST_EVENTS).await;
        };
        tokio::select! {
            () = self.run() => {}
            () = last_events => {}
        }
    }

    /// Records the node's reachability, unless this incarnation has ended. The follower of a newer
    /// incarnation may have recorded its own state by then.
    fn reached(&self, reach: Acknowledged) {
        self.hub.reached_unless(&self.gone, self.node.id, reach);
    }

    async fn run(&self) {
        let Ok(endpoint) = Endpoint::from_shared(self.connector.url(&self.node.addresses.peer)) else {
            return;
        };
        let endpoint = endpoint
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let channel =
            endpoint.connect_with_connector_lazy(self.connector.clone().within(PEER_CONNECT_TIMEOUT));
        let (mut wanted, mut failures) = (self.hub.wanted(), 0);
        // `wait_for` cannot fail, because `self` keeps the hub alive.
        while wanted.wait_for(|wanted| !wanted.claims.is_empty()).await.is_ok() && !self.gone.is_cancelled() {
            let Err(status) = self.follow(channel.clone(), wanted.clone(), &mut failures).await else {
                // After a clean end the node is still reachable, so new subscribers wait for the
                // next stream.
                sleep(RELAY_BACKOFF_MIN).await;
                continue;
            };
            self.reached(Acknowledged::Unreachable);
            tracing::debug!(node = %self.node.name, %status, "event stream from a peer failed");
            sleep(BACKOFF.pause(failures, rand::random())).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Runs one stream. It ends cleanly when there are no more subscribers or the node is gone.
    async fn follow(
        &self,
        channel: Channel,
        wanted: watch::Receiver<Arc<WantedEvents>>,
        failures: &mut u32,
    ) -> Result<(), Status> {
        let lists = lists(wanted).take_until(self.gone.clone().cancelled_owned());
        let request = request_to_peer(&self.cluster, lists);
        let mut client = EventRelayServiceClient::new(channel);
        let within = with_distance(RELAY_DIAL_TIMEOUT, &self.cluster, self.node.id);
        let opened = timeout(within, client.relay(request)).await;
        let mut responses = opened
            .map_err(|_| Status::deadline_exceeded("timed out opening the event stream"))??
            .into_inner();
        while let Some(response) = responses.message().await? {
            *failures = 0;
            self.take(response);
        }
        Ok(())
    }

    fn take(&self, RelayResponse { version, events, lost }: RelayResponse) {
        if version > 0 {
            self.reached(Acknowledged::Knows(version));
        }
        for lost in lost {
            self.hub.lost(InterestId(lost.interest), lost.count);
        }
        for relayed in events {
            self.hub.relayed(relayed.interests.into_iter().map(InterestId), relayed.event);
        }
    }
}

/// Yields the latest list of subscriptions after each change, and ends when the list is empty.
fn lists(mut wanted: watch::Receiver<Arc<WantedEvents>>) -> impl Stream<Item = RelayRequest> + Send {
    wanted.mark_changed();
    stream::unfold(wanted, |mut wanted| async move {
        wanted.changed().await.ok()?;
        let newest = Arc::clone(&wanted.borrow_and_update());
        let interests = newest.claims.iter().map(interest).collect();
        let list = RelayRequest { version: newest.version, interests };
        (!newest.claims.is_empty()).then_some((list, wanted))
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
