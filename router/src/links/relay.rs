//! Carries a link through a third node while the path between its two ends is broken or lossy.
//!
//! Each peer has one *detour* link, which is dialled only while it is needed. Its request
//! goes to a *relay*, which opens the same request to the holder and pipes both bodies without
//! parsing them. Heartbeats, credit and outcomes therefore stay between the origin and the holder,
//! and the holder needs no support for detours. A relayed link is never relayed again.

use std::sync::{Arc, Weak, atomic::Ordering};

use rollcall_registry::{Registrar, model::ids::NodeId, rng};
use rollcall_transport::Connector;
use tokio::time::{sleep, timeout};
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response},
};

use super::{channel, dialer::Target, peer::Peer, peers::Peers, wire};
use crate::limits;

/// Decides when the detour link to one peer is needed.
pub(crate) struct Detour<R> {
    pub(super) peers: Weak<Peers<R>>,
    pub(super) to: NodeId,
}

impl<R: Registrar> Detour<R> {
    /// Waits until two consecutive checks find that the detour is needed, and returns a relay.
    pub(super) async fn relay(&self, registry: &R) -> Target {
        let mut was_needed = false;
        loop {
            let is_needed =
                self.review(registry, None) && registry.view().node(self.to).is_some_and(|node| node.up);
            if was_needed
                && is_needed
                && let Some(relay) = self.random_relay(&registry.relays_to(self.to))
            {
                return Target::of(&relay);
            }
            was_needed = is_needed;
            sleep(limits::DETOUR_CHECK).await;
        }
    }

    /// Decides whether calls prefer the detour through `relay`, or through any relay if that is `None`.
    /// Returns whether the detour is needed.
    pub(super) fn review(&self, registry: &R, relay: Option<NodeId>) -> bool {
        let Some(peer) = self.peers.upgrade().and_then(|peers| peers.get(self.to)) else { return true };
        let is_preferred =
            registry.relays_to(self.to).iter().any(|it| relay.is_none_or(|relay| relay == *it));
        peer.prefers_detour.store(is_preferred, Ordering::Relaxed);
        is_preferred || !peer.has_direct_link()
    }

    fn random_relay(&self, preferred: &[NodeId]) -> Option<Arc<Peer>> {
        let peers = self.peers.upgrade()?.all().into_iter();
        peers
            .filter(|peer| peer.id != self.to && peer.has_direct_link())
            .max_by_key(|peer| (preferred.contains(&peer.id), rng::random::<u32>()))
    }
}

/// Passes a link's `request` on to the holder at `address`, and returns the holder's response. The relay
/// `me` becomes the request's source, because the holder compares that with the certificate.
pub(super) async fn pass_on(
    connector: Connector,
    me: NodeId,
    address: String,
    request: Request<Body>,
) -> Response<Body> {
    let (head, packets) = request.into_parts();
    let kept = [wire::CLUSTER_ID, wire::TARGET_ID, wire::PROBES, wire::MAIN_LANE, wire::BULK_LANE];
    let headers = kept.into_iter().map(|name| (name, name)).chain([(wire::ORIGIN_ID, wire::SOURCE_ID)]);
    let headers = headers.filter_map(|(name, from)| Some((name, head.headers.get(from)?.clone())));
    let headers = headers.chain([(wire::SOURCE_ID, me.0.into())]).collect();
    let opened =
        timeout(limits::DIAL_TIMEOUT_MAX, channel::open(&connector, &address, headers, packets)).await;
    opened.unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(|error| {
        Status::unavailable(format!("link refused: the relay cannot reach {address}: {error}")).into_http()
    })
}
