//! `rollcall.peer.v1.EventRelayService`: relays events of this node's devices to subscribers on
//! other nodes.
//!
//! A subscribing node streams versioned lists of its interests, which are the event filters of its
//! subscribers. Each list replaces the previous one and is acknowledged with its version. Matching
//! events flow back on the same stream.
//!
//! Only one stream per node receives events. If two overlap, the one that sends its first list last
//! takes over, and the other one ends. Lists can arrive out of order, so the stream that ends may be
//! the one that the node still uses, in which case the node opens another.

use std::{future::poll_fn, pin::Pin, sync::Arc};

use futures::{FutureExt, Stream, StreamExt, stream, stream::BoxStream};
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
    /// The incoming interest lists, or `None` once the node has closed its side of the stream or
    /// another stream has taken over.
    lists: Option<BoxStream<'static, Result<RelayRequest, Status>>>,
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
        let (lists, outbox) = (Some(request.into_inner().boxed()), Arc::new(NodeOutbox::new()));
        let follower = Follower { node, hub: self.hub.clone(), lists, outbox };
        let responses = stream::try_unfold(follower, |mut follower| async move {
            let next = follower.next().await;
            next.map(|next| next.map(|response| (response, follower)))
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

impl Follower {
    /// Returns the next response, or `None` once `lists` has ended and the outbox is empty.
    async fn next(&mut self) -> Result<Option<RelayResponse>, Status> {
        let mut relayed = poll_fn(|cx| self.outbox.poll_next(cx)).map(response);
        if let Some(lists) = &mut self.lists {
            let list = tokio::select! {
                list = lists.next() => list.transpose()?,
                () = self.outbox.replaced.cancelled() => None,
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

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Returns an open stream of node 2 whose first list has arrived, but has not been read.
    fn follower(hub: &EventHub) -> Follower {
        let list = RelayRequest { version: 1, interests: vec![EventInterest::default()] };
        let lists = stream::once(ready(Ok(list))).chain(stream::pending()).boxed();
        Follower {
            node: NodeId(2),
            hub: hub.clone(),
            lists: Some(lists),
            outbox: Arc::new(NodeOutbox::new()),
        }
    }

    #[tokio::test]
    async fn stream_ends_when_late_list_of_abandoned_stream_displaces_it() {
        let hub = EventHub::new("n1");
        let mut abandoned = follower(&hub);
        let mut current = follower(&hub);
        assert!(matches!(current.next().await, Ok(Some(_))));
        assert!(current.next().now_or_never().is_none());
        assert!(matches!(abandoned.next().await, Ok(Some(_))));
        drop(abandoned);
        let next = current.next().now_or_never();
        assert!(matches!(next, Some(Ok(None))), "a stream that receives no events should end: {next:?}");
    }
}
