//! The task that keeps one outbound link open.
//!
//! It dials the peer, reads reply packets and drives the heartbeats until the link breaks. It then
//! redials with jittered exponential backoff. A change to a node in the registry resets the
//! backoff.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;
use futures::future::try_join;
use parking_lot::Mutex;
use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
    model::ids::NodeId,
    rng,
};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior},
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        StdError,
        http::{HeaderValue, Response, StatusCode, header},
    },
};

use super::{
    channel,
    lanes::Lane,
    outbound::OutboundLink,
    packets::{CallPackets, IncomingLanes, IncomingPackets},
    peer::Peer,
    relay::Detour,
    wire,
};
use crate::{context::RouterContext, limits, metrics::Traffic};

/// The reason reported when the `LinksCut` failpoint closes a link.
pub(super) const CUT_OFF: &str = "link cut by fault injection";

/// The reason reported when a detour is closed.
const DETOUR_UNUSED: &str = "a direct link is usable again";

/// The peer to dial.
pub(crate) struct Target {
    pub(crate) id: NodeId,
    pub(crate) name: CompactString,
    pub(crate) address: String,
}

impl Target {
    pub(super) fn of(peer: &Peer) -> Self {
        Self { id: peer.id, name: peer.name.clone(), address: peer.address.clone() }
    }
}

pub(crate) struct Dialer<R> {
    pub(crate) registry: Arc<R>,
    pub(crate) context: Arc<RouterContext>,
    pub(crate) link: Arc<OutboundLink>,
    pub(crate) redial: Arc<Notify>,
    pub(crate) target: Target,
    /// Set if the link goes through a relay.
    pub(crate) detour: Option<Detour<R>>,
}

impl<R: Registrar> Dialer<R> {
    /// Dials and serves the link in a loop until the task is aborted.
    pub(crate) async fn run(self) {
        let outage = Mutex::new(Outage::after(Duration::ZERO));
        keep_dialling(&self.redial, || self.dial_and_serve(&outage)).await;
    }

    async fn dial_and_serve(&self, outage: &Mutex<Outage>) -> Attempt {
        let relay = match &self.detour {
            Some(detour) => Some(detour.relay(&self.registry).await),
            None => None,
        };
        let began = Instant::now();
        // A detour needs two connections, one after the other.
        let timeout = if relay.is_some() { limits::DIAL_TIMEOUT_MAX } else { outage.lock().dial_timeout };
        let error = match tokio::time::timeout(timeout, self.dial(relay.as_ref()))
            .await
            .unwrap_or(Err(DialError::TimedOut))
        {
            Ok(answers) => {
                let dial_time = began.elapsed();
                if let Some(relay) = &relay {
                    tracing::warn!(
                        peer = %self.target.name, relay = %relay.name,
                        "the direct links to a peer are down or lose packets; forwarding calls through another node"
                    );
                }
                let reason = self.serve_link(answers, relay.as_ref().map(|relay| relay.id)).await;
                self.link.broken(Instant::now() + self.context.config.resume_window);
                if relay.is_some() {
                    tracing::info!(peer = %self.target.name, reason, "the relayed link to a peer has ended");
                } else {
                    self.context.metrics.link_broke(&self.target.name);
                    tracing::info!(peer = %self.target.name, reason, "lost link to peer; reconnecting");
                }
                *outage.lock() = Outage::after(dial_time);
                return Attempt::Served;
            }
            Err(error) => error,
        };
        self.link.dial_failed();
        let mut outage = outage.lock();
        if matches!(error, DialError::TimedOut) {
            outage.dial_timeout = (timeout * 2).min(limits::DIAL_TIMEOUT_MAX);
        }
        if relay.is_none() && outage.warn_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!(
                peer = %self.target.name, address = self.target.address, ?error,
                "the link to a peer stays down, so calls reach it only if another node relays them"
            );
        } else {
            tracing::debug!(peer = %self.target.name, %error, "failed to connect to peer");
        }
        Attempt::Failed
    }

    /// Opens both lanes concurrently, so that the second one adds no round trips.
    async fn dial(&self, relay: Option<&Target>) -> Result<IncomingLanes, DialError> {
        if faults::is_on(Failpoint::LinksCut) {
            return Err(DialError::CutOff);
        }
        let id = rng::random::<u64>();
        let (main, bulk) =
            try_join(self.dial_lane(Lane::Main, id, relay), self.dial_lane(Lane::Bulk, id, relay)).await?;
        self.link.opened();
        tracing::debug!(peer = %self.target.name, "connected to peer");
        Ok(IncomingLanes::new(IncomingPackets::new(main.into_body()), IncomingPackets::new(bulk.into_body())))
    }

    async fn dial_lane(
        &self,
        lane: Lane,
        id: u64,
        relay: Option<&Target>,
    ) -> Result<Response<Body>, DialError> {
        let cluster = self.registry.view().cluster_id().ok_or(DialError::NoCluster)?;
        let session = self.link.next_session();
        let traffic = self.context.metrics.traffic(&self.target.name);
        let packets = Body::new(CallPackets::new(Arc::clone(&self.link), session, lane, traffic));
        let mut metadata = vec![
            (wire::CLUSTER_ID, HeaderValue::try_from(cluster.to_string())?),
            (wire::SOURCE_ID, self.registry.node().0.into()),
            (wire::TARGET_ID, self.target.id.0.into()),
            (wire::PROBES, 1.into()),
            (wire::lane_header(lane), id.into()),
        ];
        metadata.extend(relay.map(|relay| (wire::RELAY_ID, relay.id.0.into())));
        let address = &relay.unwrap_or(&self.target).address;
        let opened = channel::open(&self.context.config.connector, address, metadata, packets).await;
        let response = opened.map_err(DialError::Failed)?;
        // A gRPC status in the headers is a trailers-only response, which ends the stream even if
        // the status is OK.
        if let Some(status) = Status::from_header_map(response.headers()) {
            return Err(DialError::Refused(Box::new(status)));
        }
        if response.status() != StatusCode::OK {
            return Err(DialError::NoNode(response.status()));
        }
        Ok(response)
    }

    /// Reads reply packets and sends heartbeats until the link breaks. Returns the reason.
    async fn serve_link(&self, mut lanes: IncomingLanes, relay: Option<NodeId>) -> &'static str {
        let traffic = self.context.metrics.traffic(&self.target.name);
        let mut ticks = tokio::time::interval(limits::LINK_HEARTBEAT / 2);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut needed_at = Instant::now();
        loop {
            tokio::select! {
                // Poll the ticks first, so that a continuous stream of packets cannot starve them.
                biased;
                due = ticks.tick() => {
                    if faults::is_on(Failpoint::LinksCut) {
                        return CUT_OFF;
                    }
                    if let Some(detour) = &self.detour {
                        if detour.review(&self.registry, relay) || !self.link.is_idle() {
                            needed_at = due;
                        } else if due > needed_at + limits::DETOUR_IDLE_TIMEOUT {
                            return DETOUR_UNUSED;
                        }
                    }
                    self.registry.record_transfer(self.link.take_transferred(due));
                    if !self.link.tick(wire::beat(&self.context), due.elapsed()) {
                        return "heartbeat timeout";
                    }
                }
                (lane, packet) = lanes.next() => match packet {
                    Ok(packet) => if let Err(broken) = self.receive(lane, packet, &traffic) {
                        return broken;
                    },
                    Err(ended) => {
                        self.drain(lanes, &traffic).await;
                        return ended;
                    }
                },
            }
        }
    }

    /// Reads the replies that are still in transit on one lane after the other has ended.
    async fn drain(&self, mut lanes: IncomingLanes, traffic: &Traffic) {
        self.link.stop_accepting();
        while lanes.is_open()
            && let Ok((lane, Ok(packet))) = tokio::time::timeout(limits::LINK_DEAD, lanes.next()).await
            && self.receive(lane, packet, traffic).is_ok()
        {}
    }

    /// Processes a packet, or records progress if only a part of one has arrived.
    fn receive(&self, lane: Lane, packet: Option<Bytes>, traffic: &Traffic) -> Result<(), &'static str> {
        let Some(packet) = packet else {
            self.link.note_progress(lane, Instant::now());
            return Ok(());
        };
        traffic.received.increment(packet.len() as u64);
        let received = self.link.received(lane, &packet, Instant::now())?;
        self.context.metrics.late.increment(received.late);
        self.context.metrics.picked.increment(received.picked);
        Ok(())
    }
}

/// The state of a period in which the link is down.
struct Outage {
    /// Grows with each dial that times out, because the peer may be distant.
    dial_timeout: Duration,
    /// When to warn about the outage, unless that has been done.
    warn_at: Option<Instant>,
}

impl Outage {
    /// Starts an outage of a link whose last successful dial took `dial_time`.
    fn after(dial_time: Duration) -> Self {
        let dial_timeout = (dial_time * 2).clamp(limits::DIAL_TIMEOUT, limits::DIAL_TIMEOUT_MAX);
        Self { dial_timeout, warn_at: Some(Instant::now() + limits::LINK_DOWN_WARNING) }
    }
}

/// How one dial ended.
enum Attempt {
    /// The link was open until it broke.
    Served,
    Failed,
}

/// Repeats `attempt` forever, with a backoff that `redial` skips and resets.
async fn keep_dialling<F: Future<Output = Attempt>>(redial: &Notify, attempt: impl Fn() -> F) {
    let mut backoff = limits::DIAL_BACKOFF_MIN;
    loop {
        // Subscribe before dialling, because the peer may come up while a dial is timing out.
        let mut notified = redial.notified();
        if let Attempt::Served = attempt().await {
            backoff = limits::DIAL_BACKOFF_MIN;
            notified = redial.notified();
        }
        let jittered = backoff.mul_f64((1.0 + rng::random::<f64>()) / 2.0);
        tokio::select! {
            biased;
            () = notified => backoff = limits::DIAL_BACKOFF_MIN,
            () = tokio::time::sleep(jittered) => backoff = (backoff * 2).min(limits::DIAL_BACKOFF_MAX),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("{}", CUT_OFF)]
    CutOff,
    #[error("timed out")]
    TimedOut,
    #[error("this node has not joined a cluster yet")]
    NoCluster,
    #[error(transparent)]
    Header(#[from] header::InvalidHeaderValue),
    #[error("{0}")]
    Failed(StdError),
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error("unexpected HTTP status {0}; check that the peer address points to a Rollcall node")]
    NoNode(StatusCode),
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn node_change_during_failed_dial_skips_backoff() {
        let redial = Notify::new();
        let dials = Cell::new(0);
        let dial = || async {
            dials.set(dials.get() + 1);
            if dials.get() == 1 {
                redial.notify_waiters();
            }
            Attempt::Failed
        };
        assert!(keep_dialling(&redial, dial).now_or_never().is_none());
        assert_eq!(dials.get(), 2, "only the first backoff should be skipped");
    }
}
