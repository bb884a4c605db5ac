//! Sends a request to all other nodes concurrently, to collect node-local state that is not
//! replicated.

use std::{collections::HashMap, sync::Arc, time::Duration};

use compact_str::CompactString;
use futures::future::join_all;
use parking_lot::Mutex;
use rollcall_proto::{
    api::UnansweredNode,
    peer::{Receipt, TakeReceiptsRequest, status_service_client::StatusServiceClient},
};
use rollcall_registry::{
    Registrar, Registry,
    model::ids::{DeviceKey, NodeId},
    view::NodeView,
};
use rollcall_transport::Connector;
use tokio::time::timeout;
use tonic::{
    Request, Response, Status,
    transport::{Channel, Endpoint, Error},
};

use crate::{
    health::peers::with_distance,
    limits::{PEER_QUESTION, PEER_SCAN_TIMEOUT, SEARCH_RESPONSE_BYTES},
    security::request_to_peer,
};

/// A client for the `StatusService` of all other nodes. Cheap to clone.
#[derive(Clone)]
pub struct OtherNodes {
    cluster: Registry,
    connector: Connector,
    /// The cached channel to each node, with the address that it was created for.
    channels: Arc<Mutex<HashMap<NodeId, (String, Channel)>>>,
}

/// One node's response, or a human-readable reason why there is none.
pub(crate) struct NodeResponse<T> {
    pub(crate) node: CompactString,
    pub(crate) answer: Result<T, String>,
}

/// The results of [`OtherNodes::scan`].
pub(crate) struct Responses<T> {
    pub(crate) answers: Vec<(NodeId, T)>,
    pub(crate) unanswered: Vec<UnansweredNode>,
}

pub(crate) type StatusClient = StatusServiceClient<Channel>;

impl OtherNodes {
    pub fn new(cluster: Registry, connector: Connector) -> Self {
        Self { cluster, connector, channels: Arc::default() }
    }

    /// Sends `question` to every other node, and waits at most [`PEER_QUESTION`] for the responses,
    /// or longer for a distant node.
    pub(crate) async fn ask<Q, A, F>(
        &self,
        question: &Q,
        ask: impl Fn(StatusClient, Request<Q>) -> F,
    ) -> Vec<NodeResponse<A>>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let (nodes, ask) = (self.cluster.view().nodes(), &ask);
        let others = nodes.iter().filter(|node| node.id != self.cluster.node());
        let asked = others.map(|node| async move {
            let answer = self.query_one(node, question.clone(), PEER_QUESTION, ask).await;
            NodeResponse { node: node.name.clone(), answer }
        });
        join_all(asked).await
    }

    /// Collects the receipts of an MQTT device from the nodes that respond.
    pub(crate) async fn take_receipts(self, device: DeviceKey) -> Vec<Receipt> {
        let request =
            TakeReceiptsRequest { namespace: device.namespace.into(), device_id: device.device.into() };
        let responses =
            self.ask(&request, |mut node, request| async move { node.take_receipts(request).await }).await;
        responses.into_iter().flat_map(|response| response.answer).flat_map(|taken| taken.receipts).collect()
    }

    /// Sends a request that takes some work to the other nodes that are `selected`, and waits at most
    /// [`PEER_SCAN_TIMEOUT`] for the responses.
    pub(crate) async fn scan<Q, A, F>(
        &self,
        selected: impl Fn(&NodeView) -> bool,
        request: &Q,
        ask: impl Fn(StatusClient, Request<Q>) -> F,
    ) -> Responses<A>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut nodes = self.cluster.view().nodes();
        nodes.retain(|node| node.id != self.cluster.node() && selected(node));
        let asked = nodes.iter().map(|node| self.query_one(node, request.clone(), PEER_SCAN_TIMEOUT, &ask));
        let results = join_all(asked).await;
        let mut responses = Responses { answers: Vec::new(), unanswered: Vec::new() };
        for (node, result) in nodes.iter().zip(results) {
            match result {
                Ok(answer) => responses.answers.push((node.id, answer)),
                Err(problem) => {
                    responses.unanswered.push(UnansweredNode { node: node.name.to_string(), problem });
                }
            }
        }
        responses
    }

    /// Sends `request` to one node, and waits at most [`PEER_SCAN_TIMEOUT`] for the response.
    pub(crate) async fn query_node<Q, A, F>(
        &self,
        node: NodeId,
        request: Q,
        ask: impl Fn(StatusClient, Request<Q>) -> F,
    ) -> Result<A, String>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let node = self.cluster.view().node(node).ok_or("the node is no longer a member")?;
        self.query_one(&node, request, PEER_SCAN_TIMEOUT, ask).await
    }

    /// Sends `question` to `node`, and waits at most `within` for the response, or longer for a distant node.
    pub(crate) async fn query_one<Q, A, F>(
        &self,
        node: &NodeView,
        question: Q,
        within: Duration,
        ask: impl Fn(StatusClient, Request<Q>) -> F,
    ) -> Result<A, String>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        if !node.up {
            return Err(format!("{} is down", node.name));
        }
        let silent = format!("{} did not respond", node.name);
        let Ok(channel) = self.channel(node) else { return Err(silent) };
        let question = request_to_peer(&self.cluster, node.id, question);
        match timeout(
            with_distance(within, &self.cluster, node.id),
            ask(StatusServiceClient::new(channel).max_decoding_message_size(SEARCH_RESPONSE_BYTES), question),
        )
        .await
        {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                tracing::debug!(node = %node.name, %status, "status request to a node failed");
                Err(silent)
            }
            Err(_elapsed) => {
                // Discard the channel: if the host is gone, the connection might never close by
                // itself.
                self.channels.lock().remove(&node.id);
                Err(silent)
            }
        }
    }

    /// Returns the channel to `node`, which connects lazily.
    fn channel(&self, node: &NodeView) -> Result<Channel, Error> {
        let (address, mut channels) = (&node.addresses.peer, self.channels.lock());
        if let Some((known, channel)) = channels.get(&node.id)
            && known == address
        {
            return Ok(channel.clone());
        }
        let endpoint = Endpoint::from_shared(self.connector.url(address))?;
        let connect_timeout = with_distance(PEER_QUESTION, &self.cluster, node.id);
        let channel = endpoint.connect_with_connector_lazy(self.connector.clone().within(connect_timeout));
        channels.retain(|node, _| self.cluster.view().node(*node).is_some());
        channels.insert(node.id, (address.clone(), channel.clone()));
        Ok(channel)
    }
}
