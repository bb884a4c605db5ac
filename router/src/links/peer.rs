//! A peer node and the outbound links to it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use compact_str::CompactString;
use rollcall_registry::model::ids::NodeId;
use tokio::{sync::Notify, task::AbortHandle};

use super::{hints::LoadHints, outbound::OutboundLink, view::LinkView};
use crate::config::RouterConfig;
use crate::limits;

/// A peer node. Dropping it stops its dialers and fails all calls on its links.
pub(crate) struct Peer {
    pub(crate) name: CompactString,
    /// The peer address, as `host:port`.
    pub(crate) address: String,
    pub(crate) id: NodeId,
    /// The direct links, followed by the detour (see [`super::relay`]).
    pub(crate) links: Vec<Arc<OutboundLink>>,
    /// Notified to make the dialers skip their backoff.
    pub(crate) redial: Arc<Notify>,
    pub(crate) hints: LoadHints,
    /// Whether the peer is in this node's zone.
    pub(super) near: AtomicBool,
    /// Whether the direct links lose packets and a detour would not.
    pub(super) prefers_detour: AtomicBool,
    pub(super) dialers: Vec<AbortHandle>,
}

impl Peer {
    pub(crate) fn new(
        me: NodeId,
        id: NodeId,
        name: CompactString,
        address: String,
        config: &RouterConfig,
    ) -> Self {
        Self {
            name,
            address,
            id,
            links: (0..=config.links_per_peer.max(1))
                .map(|_| Arc::new(OutboundLink::new(me, config.memory.clone())))
                .collect(),
            redial: Arc::new(Notify::new()),
            hints: LoadHints::default(),
            near: AtomicBool::new(false),
            prefers_detour: AtomicBool::new(false),
            dialers: Vec::new(),
        }
    }

    /// Returns a link that is up, for a small frame.
    pub(crate) fn link(&self) -> Option<&Arc<OutboundLink>> {
        self.link_for(0)
    }

    /// Returns a link that is up. The same link is used until it gets busy, so that calls and their
    /// replies are batched into fewer packets.
    ///
    /// Large payloads prefer the last link, so that they do not fill the send queue of small ones.
    /// Those prefer the first link that is not congested. Both avoid a link with a silent lane, which
    /// the reply may need.
    pub(crate) fn link_for(&self, payload_bytes: usize) -> Option<&Arc<OutboundLink>> {
        let (detour, direct) = self.links.split_last()?;
        if self.prefers_detour.load(Ordering::Relaxed) && detour.is_up() {
            return Some(detour);
        }
        let up = direct.iter().filter(|link| link.is_up());
        let fastest = up.clone().map(|link| link.delay_ms()).min().unwrap_or(0);
        let is_congested =
            |link: &OutboundLink| link.delay_ms().saturating_sub(fastest) > limits::LINK_CONGESTED_MS;
        let load = |link: &OutboundLink| link.load() / limits::LINK_SHARED_FRAMES;
        let best = if payload_bytes > limits::CHUNK_BYTES {
            up.rev().min_by_key(|link| (link.has_silent_lane(), load(link)))
        } else {
            up.min_by_key(|link| (is_congested(link), link.has_silent_lane(), load(link)))
        };
        best.or_else(|| detour.is_up().then_some(detour))
    }

    pub(super) fn direct_links(&self) -> &[Arc<OutboundLink>] {
        &self.links[..self.links.len() - 1]
    }

    /// Returns whether calls pass through another node.
    pub(crate) fn takes_detour(&self) -> bool {
        self.links.last().is_some_and(|detour| detour.is_up())
            && (self.prefers_detour.load(Ordering::Relaxed) || !self.has_direct_link())
    }

    pub(crate) fn has_direct_link(&self) -> bool {
        self.direct_links().iter().any(|link| link.is_up())
    }

    /// Returns `true` if at least one link is up.
    pub(crate) fn is_up(&self) -> bool {
        self.links.iter().any(|link| link.is_up())
    }

    /// Returns `true` if the peer is overloaded: its last reported load (pressure) is at least
    /// `limits::PRESSED_PERCENT`.
    pub(crate) fn is_pressed(&self) -> bool {
        self.links.iter().any(|link| link.is_up() && link.pressure() >= limits::PRESSED_PERCENT)
    }

    /// Returns `true` if the peer is in this node's zone.
    pub(crate) fn is_near(&self) -> bool {
        self.near.load(Ordering::Relaxed)
    }

    /// Returns a summary of the links for the cluster API.
    pub(crate) fn view(&self) -> LinkView {
        LinkView {
            up: self.is_up(),
            round_trip: self.links.iter().filter_map(|link| link.round_trip()).min(),
            picked: self.links.iter().map(|link| link.picked()).sum(),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.dialers.iter().for_each(AbortHandle::abort);
        self.links.iter().for_each(|link| link.removed());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_registry::model::ids::{DeviceKey, Epoch};

    use super::*;

    #[tokio::test]
    async fn first_link_is_used_until_busy() {
        let peer = Peer::new(NodeId(1), NodeId(2), "n2".into(), String::new(), &RouterConfig::default());
        let chosen = || peer.link().and_then(|link| peer.links.iter().position(|it| Arc::ptr_eq(it, link)));
        assert_eq!(chosen(), None);
        for link in &peer.links {
            link.opened();
        }
        let device = DeviceKey::new("", "d");
        for _ in 0..limits::LINK_SHARED_FRAMES {
            assert_eq!(chosen(), Some(0));
            peer.links[0].check_session(&device, Epoch(1));
        }
        assert_eq!(chosen(), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn small_calls_avoid_large_payloads_and_congestion() {
        let peer = Peer::new(NodeId(1), NodeId(2), "n2".into(), String::new(), &RouterConfig::default());
        let position = |link| peer.links.iter().position(|it| Arc::ptr_eq(it, link));
        let chosen = || [0, limits::CHUNK_BYTES + 1].map(|bytes| peer.link_for(bytes).and_then(position));
        for link in &peer.links {
            link.opened();
        }
        assert_eq!(chosen(), [Some(0), Some(1)]);

        // The first link gets no response to its heartbeat, so it is congested or has stalled.
        peer.links[0].tick(Default::default(), Duration::ZERO);
        tokio::time::advance(Duration::from_millis(limits::LINK_CONGESTED_MS + 1)).await;
        peer.links[0].tick(Default::default(), Duration::ZERO);
        assert_eq!(chosen(), [Some(1), Some(1)]);
    }
}
