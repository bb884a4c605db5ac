//! The `LinkService` gRPC server, which validates and accepts links from peers.
//!
//! It is wire-compatible with the generated server but works on raw packets to avoid copying them.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use rollcall_proto::peer::link_service_server::SERVICE_NAME;
use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
    model::ids::NodeId,
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{HeaderMap, Request, Response, header::CONTENT_TYPE},
    },
    metadata::GRPC_CONTENT_TYPE,
    server::NamedService,
};

use super::{
    dialer::CUT_OFF,
    inbound::InboundLink,
    lanes::Lane,
    late_results::LateResults,
    packets::{IncomingPackets, ReplyPackets},
    pairing::Pairing,
    peers::Peers,
    reader::LinkReader,
    relay, wire,
};
use crate::sessions::{device_sessions::DeviceSessions, other_nodes::OtherNodes};

/// The gRPC service that accepts links from peers.
pub struct LinkServer<R> {
    pub(crate) sessions: Arc<DeviceSessions<R>>,
    pub(crate) late_results: Arc<LateResults<R>>,
    pub(crate) peers: Arc<Peers<R>>,
    pub(crate) pairing: Arc<Pairing>,
}

impl<R> Clone for LinkServer<R> {
    fn clone(&self) -> Self {
        Self {
            sessions: Arc::clone(&self.sessions),
            late_results: Arc::clone(&self.late_results),
            peers: Arc::clone(&self.peers),
            pairing: Arc::clone(&self.pairing),
        }
    }
}

impl<R> NamedService for LinkServer<R> {
    const NAME: &'static str = SERVICE_NAME;
}

impl<R: Registrar> Service<Request<Body>> for LinkServer<R> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.route(&request) {
            Ok(Route::Local) => ready(Ok(self.link(request))).boxed(),
            Ok(Route::Onward(address)) => {
                let connector = self.sessions.table.context.config.connector.clone();
                relay::pass_on(connector, self.sessions.table.registry.node(), address, request)
                    .map(Ok)
                    .boxed()
            }
            Err(refusal) => ready(Ok(refusal.into_http())).boxed(),
        }
    }
}

/// Where an accepted link ends.
enum Route {
    Local,
    /// At the peer with this address, for which this node is the relay.
    Onward(String),
}

impl<R: Registrar> LinkServer<R> {
    fn link(&self, request: Request<Body>) -> Response<Body> {
        let (head, packets) = request.into_parts();
        let source = node_id(&head.headers, wire::SOURCE_ID);
        let lane = if head.headers.contains_key(wire::BULK_LANE) { Lane::Bulk } else { Lane::Main };
        let Some(id) = number(&head.headers, wire::lane_header(lane)) else {
            let refusal =
                format!("link refused: the {} header is missing or invalid", wire::lane_header(lane));
            return Status::failed_precondition(refusal).into_http();
        };
        let origin = number(&head.headers, wire::ORIGIN_ID).map_or(source, NodeId);
        let key = (source, id);
        let link = self.pairing.join(key, lane, || self.new_link());
        let reader = LinkReader { server: self.clone(), link: Arc::clone(&link), origin, source, lane, key };
        tokio::spawn(reader.run(IncomingPackets::new(packets)));
        let mut response = Response::new(Body::new(ReplyPackets::new(link, lane)));
        response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        response.headers_mut().insert(wire::PROBES, 1.into());
        response.headers_mut().insert(wire::lane_header(lane), id.into());
        response
    }

    fn new_link(&self) -> Arc<InboundLink> {
        let config = &self.sessions.table.context.config;
        let late = Arc::clone(&self.late_results) as Arc<dyn OtherNodes>;
        let link = Arc::new(InboundLink::new(
            config.node_name.clone(),
            config.max_payload_bytes,
            config.memory.clone(),
            late,
        ));
        self.peers.add_inbound(&link);
        link
    }

    /// Checks that the request comes from a node of this cluster and is addressed to this node.
    fn route(&self, request: &Request<Body>) -> Result<Route, Status> {
        if request.uri().path() != wire::LINK_METHOD {
            return Err(Status::unimplemented("unknown gRPC method"));
        }
        if faults::is_on(Failpoint::LinksCut) {
            return Err(Status::unavailable(CUT_OFF));
        }
        let metadata = request.headers();
        let registry = &self.sessions.table.registry;
        let given = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let Some(cluster) = registry.view().cluster_id() else {
            return Err(Status::failed_precondition("link refused: this node is still joining its cluster"));
        };
        if cluster.to_string() != given(wire::CLUSTER_ID) {
            return Err(Status::failed_precondition(
                "link refused: the dialling node belongs to another cluster",
            ));
        }
        let is_relayed = metadata.contains_key(wire::RELAY_ID);
        if given(if is_relayed { wire::RELAY_ID } else { wire::TARGET_ID }) != registry.node().to_string() {
            return Err(Status::failed_precondition(
                "link refused: it is addressed to another node; check the peer address",
            ));
        }
        if node_id(metadata, wire::SOURCE_ID) == NodeId(0) {
            return Err(Status::failed_precondition(
                "link refused: the rollcall-source-id header is missing or invalid",
            ));
        }
        if !is_relayed {
            return Ok(Route::Local);
        }
        let target = self.peers.get(node_id(metadata, wire::TARGET_ID)).filter(|peer| peer.has_direct_link());
        let target =
            target.ok_or_else(|| Status::unavailable("link refused: the relay has no link to the target"))?;
        Ok(Route::Onward(target.address.clone()))
    }
}

/// Returns the node ID in the header `name`, or 0 if the header is missing or invalid.
fn node_id(metadata: &HeaderMap, name: &str) -> NodeId {
    NodeId(number(metadata, name).unwrap_or_default())
}

fn number(metadata: &HeaderMap, name: &str) -> Option<u64> {
    metadata.get(name)?.to_str().ok()?.parse().ok()
}
