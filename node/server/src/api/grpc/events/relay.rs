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
//!
//! If the path between two nodes is broken, a third one passes their stream on. The service also takes
//! over the webhook batches of stopping nodes.

use std::{future::poll_fn, mem, pin::Pin, sync::Arc};

use futures::{FutureExt, Stream, StreamExt, stream, stream::BoxStream};
use rollcall_proto::peer::{
    EventInterest, HandOverRequest, HandOverResponse, LostEvents, RelayRequest, RelayResponse, RelayedEvent,
    event_relay_service_server::EventRelayService,
};
use rollcall_registry::{
    Registrar, Registry,
    model::{ids::NodeId, profile::canonical_labels},
};
use rollcall_transport::Connector;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataMap};

use crate::{
    events::{Claim, EventHub, Interest, InterestId, NodeOutbox, Relayed},
    limits::SUBSCRIBERS,
    security::{ORIGIN_ID, RELAY_ID, SOURCE_ID, TARGET_ID, check_cluster, relay_client, request_to_peer},
    webhook::Posting,
};

/// Implements `rollcall.peer.v1.EventRelayService`.
pub struct EventRelayApi {
    pub cluster: Registry,
    pub hub: EventHub,
    pub(crate) connector: Connector,
    pub(crate) posting: Posting,
}

impl EventRelayApi {
    /// Returns the ID of the calling node, after checking that it belongs to this cluster.
    #[allow(clippy::result_large_err)]
    fn sender(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        check_cluster(&self.cluster, metadata)?;
        node_id(metadata, SOURCE_ID)
            .ok_or_else(|| Status::invalid_argument("the request has no valid source node ID"))
    }

    /// Passes the stream of the node `origin` on to `target`, and returns the responses.
    async fn pass_on(
        &self,
        lists: Streaming<RelayRequest>,
        origin: NodeId,
        target: NodeId,
    ) -> Result<Streaming<RelayResponse>, Status> {
        let node = self.cluster.view().node(target);
        let node = node.ok_or_else(|| Status::not_found(format!("node {target} is not a member")))?;
        let mut request = request_to_peer(&self.cluster, target, until_error(lists));
        request.metadata_mut().insert(ORIGIN_ID, origin.0.into());
        let mut client = relay_client(&self.connector, &node)?;
        Ok(client.relay(request).await?.into_inner())
    }
}

fn until_error(lists: Streaming<RelayRequest>) -> impl Stream<Item = RelayRequest> + Send {
    stream::unfold(lists, |mut lists| async move { Some((lists.message().await.ok()??, lists)) })
}

fn node_id(metadata: &MetadataMap, header: &str) -> Option<NodeId> {
    metadata.get(header)?.to_str().ok()?.parse().ok().map(NodeId)
}

/// The relay stream of one subscribing node. Dropping it removes the node's interests.
struct Follower {
    node: NodeId,
    hub: EventHub,
    /// The incoming interest lists, or `None` once the node has closed its side of the stream or
    /// another stream has taken over.
    lists: Option<BoxStream<'static, Result<RelayRequest, Status>>>,
    outbox: Arc<NodeOutbox>,
    /// Whether the first list has arrived.
    is_registered: bool,
    /// Whether the stream ends with `finished`.
    is_finishing: bool,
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
        let sender = self.sender(request.metadata())?;
        if request.metadata().contains_key(RELAY_ID)
            && let Some(target) = node_id(request.metadata(), TARGET_ID)
        {
            return Ok(Response::new(Box::pin(self.pass_on(request.into_inner(), sender, target).await?)));
        }
        let node = node_id(request.metadata(), ORIGIN_ID).unwrap_or(sender);
        let follower = Follower::new(node, self.hub.clone(), request.into_inner().boxed());
        let responses = stream::try_unfold(follower, |mut follower| async move {
            let next = follower.next().await;
            next.map(|next| next.map(|response| (response, follower)))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn hand_over(
        &self,
        request: Request<HandOverRequest>,
    ) -> Result<Response<HandOverResponse>, Status> {
        self.sender(request.metadata())?;
        match self.posting.adopt(request.into_inner()).await {
            true => Ok(Response::new(HandOverResponse {})),
            false => {
                Err(Status::unavailable("this node is stopping, or has no capacity for the webhook's batch"))
            }
        }
    }
}

impl Follower {
    fn new(node: NodeId, hub: EventHub, lists: BoxStream<'static, Result<RelayRequest, Status>>) -> Self {
        let outbox = Arc::new(NodeOutbox::new(hub.memory()));
        Self { node, hub, lists: Some(lists), outbox, is_registered: false, is_finishing: false }
    }

    /// Returns the next response, or `None` once `lists` has ended and the outbox is empty.
    async fn next(&mut self) -> Result<Option<RelayResponse>, Status> {
        let mut relayed = poll_fn(|cx| self.outbox.poll_next(cx)).map(response);
        if let Some(lists) = &mut self.lists {
            let list = tokio::select! {
                list = lists.next() => list.transpose()?,
                () = self.outbox.replaced.cancelled() => None,
                () = self.hub.finished().cancelled(), if self.is_registered => {
                    self.is_finishing = !self.outbox.replaced.is_cancelled();
                    None
                }
                response = &mut relayed => return Ok(Some(response)),
            };
            if let Some(list) = list {
                let claims = list.interests.into_iter().take(SUBSCRIBERS).map(claim).collect();
                self.hub.node_wants(self.node, &self.outbox, claims);
                self.is_registered = true;
                let has_published = self.hub.has_published();
                return Ok(Some(RelayResponse {
                    version: list.version,
                    has_published,
                    ..RelayResponse::default()
                }));
            }
            self.lists = None;
            self.hub.node_left(self.node, &self.outbox);
        }
        let finished = RelayResponse { finished: true, ..RelayResponse::default() };
        Ok(relayed.now_or_never().or_else(|| mem::take(&mut self.is_finishing).then_some(finished)))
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
    let lost = lost.into_iter().map(|(interest, loss)| LostEvents {
        interest: interest.0,
        count: loss.events,
        gap: loss.has_gap,
    });
    RelayResponse {
        events: events.into_iter().map(event).collect(),
        lost: lost.collect(),
        ..RelayResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Returns an open stream of node 2 whose first list has arrived, but has not been read.
    fn follower(hub: &EventHub) -> Follower {
        let list = RelayRequest { version: 1, interests: vec![EventInterest::default()] };
        let lists = stream::once(ready(Ok(list))).chain(stream::pending()).boxed();
        Follower::new(NodeId(2), hub.clone(), lists)
    }

    #[tokio::test]
    async fn stream_of_a_stopping_node_ends_with_finished() {
        let hub = EventHub::new("n1", Default::default());
        let mut stream = follower(&hub);
        hub.finished().cancel();
        assert!(matches!(stream.next().await, Ok(Some(first)) if first.version == 1 && !first.finished));
        assert!(matches!(stream.next().await, Ok(Some(last)) if last.finished));
        assert!(matches!(stream.next().await, Ok(None)));
    }

    #[tokio::test]
    async fn stream_ends_when_late_list_of_abandoned_stream_displaces_it() {
        let hub = EventHub::new("n1", Default::default());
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
