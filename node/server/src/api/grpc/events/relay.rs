//! `rollcall.peer.v1.EventRelayService`: relays events of this node's devices to subscribers on
//! other nodes.
//!
//! A subscribing node streams versioned lists of its interests, which are the event filters of its
//! subscribers. Each list replaces the previous one and is acknowledged with its version. Matching
//! events flow back on the same stream.

use std::{future::poll_fn, pin::Pin, sync::Arc};

use futures::{FutureExt, Stream, stream};
use rollcall_proto::peer::{
    EventInterest, LostEvents, RelayRequest, RelayResponse, RelayedEvent,
    event_relay_service_server::EventRelayService,
};
use rollcall_registry::{
    Registry,
    model::{ids::NodeId, profile::canonical_labels},
};
use tonic::{Request, Response, Status, Streaming, metadata::MetadataMap};

use crate::{
    events::{Claim, EventHub, Interest, InterestId, NodeOutbox, Relayed},
    limits::SUBSCRIBERS,
    security::{SOURCE_ID, check_cluster},
};

/// Implements `rollcall.peer.v1.EventRelayService`.
pub struct EventRelayApi {
    pub cluster: Registry,
    pub hub: EventHub,
}

impl EventRelayApi {
    /// Returns the ID of the calling node, after checking that it belongs to this cluster.
    #[allow(clippy::result_large_err)]
    fn sender(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        check_cluster(&self.cluster, metadata)?;
        let id = metadata.get(SOURCE_ID).and_then(|id| id.to_str().ok()?.parse().ok());
        id.map(NodeId).ok_or_else(|| Status::invalid_argument("the request has no valid source node ID"))
    }
}

/// The relay stream of one subscribing node. Dropping it removes the node's interests.
struct Follower {
    node: NodeId,
    hub: EventHub,
    /// The incoming interest lists, or `None` once the node has closed its side of the stream.
    lists: Option<Streaming<RelayRequest>>,
    outbox: Arc<NodeOutbox>,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.hub.node_left(self.node, &self.outbox);
    }
}

#[tonic::async_trait]
impl EventRelayService for EventRelayApi {
    type RelayStream = Pin<Box<dyn Stream<Item = Result<RelayResponse, Status>> + Send>>;

    async fn relay(
        &self,
        request: Request<Streaming<RelayRequest>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let node = self.sender(request.metadata())?;
        let (lists, outbox) = (Some(request.into_inner()), Arc::new(NodeOutbox::new()));
        let follower = Follower { node, hub: self.hub.clone(), lists, outbox };
        let responses = stream::try_unfold(follower, |mut follower| async move {
            let next = follower.next().await;
            next.map(|next| next.map(|response| (response, follower)))
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

impl Follower {
    /// Returns the next response, or `None` once the node has closed its side and its outbox is
    /// empty.
    async fn next(&mut self) -> Result<Option<RelayResponse>, Status> {
        let mut relayed = poll_fn(|cx| self.outbox.poll_next(cx)).map(response);
        if let Some(lists) = &mut self.lists {
            let list = tokio::select! {
                list = lists.message() => list?,
                response = &mut relayed => return Ok(Some(response)),
            };
            if let Some(list) = list {
                let claims = list.interests.into_iter().take(SUBSCRIBERS).map(claim).collect();
                self.hub.node_wants(self.node, &self.outbox, claims);
                return Ok(Some(RelayResponse { version: list.version, ..RelayResponse::default() }));
            }
            self.lists = None;
            self.hub.node_left(self.node, &self.outbox);
        }
        Ok(relayed.now_or_never())
    }
}

fn claim(interest: EventInterest) -> Claim {
    let EventInterest { id, namespace, group, labels, topic, queue, subscribers } = interest;
    Claim {
        id: InterestId(id),
        interest: Interest {
            namespace: namespace.into(),
            group: group.into(),
            labels: canonical_labels(labels),
            topic: topic.into(),
            queue: queue.into(),
            ..Interest::default()
        },
        subscribers,
    }
}

fn response(Relayed { events, lost }: Relayed) -> RelayResponse {
    let event = |(interests, event): (Vec<InterestId>, _)| RelayedEvent {
        interests: interests.into_iter().map(|interest| interest.0).collect(),
        event,
    };
    let lost = lost.into_iter().map(|(interest, count)| LostEvents { interest: interest.0, count });
    RelayResponse { version: 0, events: events.into_iter().map(event).collect(), lost: lost.collect() }
}
