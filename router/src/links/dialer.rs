//! The task that keeps one outbound link open.
//!
//! It dials the peer, reads reply packets and drives the heartbeats until the link breaks. It then
//! redials with jittered exponential backoff. A change to a node in the registry resets the
//! backoff.

use std::{future::poll_fn, sync::Arc, time::Duration};

use compact_str::CompactString;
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
        Service, StdError,
        http::{HeaderValue, Method, Request, StatusCode, Uri, Version, header},
    },
    metadata::GRPC_CONTENT_TYPE,
};

use super::{
    channel,
    outbound::OutboundLink,
    packets::{CallPackets, IncomingPackets},
    wire,
};
use crate::{context::RouterContext, limits};

/// The reason reported when the `LinksCut` failpoint closes a link.
pub(super) const CUT_OFF: &str = "link cut by fault injection";

/// The peer to dial.
pub(crate) struct Target {
    pub(crate) id: NodeId,
    pub(crate) name: CompactString,
    pub(crate) address: String,
}

pub(crate) struct Dialer<R> {
    pub(crate) registry: Arc<R>,
    pub(crate) context: Arc<RouterContext>,
    pub(crate) link: Arc<OutboundLink>,
    pub(crate) redial: Arc<Notify>,
    pub(crate) target: Target,
}

impl<R: Registrar> Dialer<R> {
    /// Dials and serves the link in a loop until the task is aborted.
    pub(crate) async fn run(self) {
        let outage = Mutex::new(Outage::after(Duration::ZERO));
        keep_dialling(&self.redial, || self.dial_and_serve(&outage)).await;
    }

    async fn dial_and_serve(&self, outage: &Mutex<Outage>) -> Attempt {
        let began = Instant::now();
        let timeout = outage.lock().dial_timeout;
        let error = match tokio::time::timeout(timeout, self.dial()).await.unwrap_or(Err(DialError::TimedOut))
        {
            Ok(answers) => {
                let dial_time = began.elapsed();
                let reason = self.serve_link(answers).await;
                self.link.broken(Instant::now() + self.context.config.resume_window);
                self.context.metrics.link_broke(&self.target.name);
                tracing::info!(peer = %self.target.name, reason, "lost link to peer; reconnecting");
                *outage.lock() = Outage::after(dial_time);
                return Attempt::Served;
            }
            Err(error) => error,
        };
        let mut outage = outage.lock();
        if matches!(error, DialError::TimedOut) {
            outage.dial_timeout = (timeout * 2).min(limits::DIAL_TIMEOUT_MAX);
        }
        if outage.warn_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!(
                peer = %self.target.name, address = self.target.address, ?error,
                "the link to a peer stays down, so no calls can be forwarded to it"
            );
        } else {
            tracing::debug!(peer = %self.target.name, %error, "failed to connect to peer");
        }
        Attempt::Failed
    }

    async fn dial(&self) -> Result<IncomingPackets, DialError> {
        if faults::is_on(Failpoint::LinksCut) {
            return Err(DialError::CutOff);
        }
        let cluster = self.registry.view().cluster_id().ok_or(DialError::NoCluster)?;
        let mut channel = channel::dial(&self.context.config.connector, &self.target.address).await?;
        let session = self.link.next_session();
        let traffic = self.context.metrics.traffic(&self.target.name);
        let mut request = Request::new(Body::new(CallPackets::new(Arc::clone(&self.link), session, traffic)));
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        *request.uri_mut() = Uri::from_static(wire::LINK_METHOD);
        let headers = request.headers_mut();
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
        for (name, value) in [
            (wire::CLUSTER_ID, cluster.to_string()),
            (wire::SOURCE_ID, self.registry.node().to_string()),
            (wire::TARGET_ID, self.target.id.to_string()),
        ] {
            headers.insert(name, HeaderValue::try_from(value)?);
        }
        poll_fn(|cx| channel.poll_ready(cx)).await.map_err(DialError::failed)?;
        let response = channel.call(request).await.map_err(DialError::failed)?;
        // A gRPC status in the headers is a trailers-only response, which ends the stream even if
        // the status is OK.
        if let Some(status) = Status::from_header_map(response.headers()) {
            return Err(DialError::Refused(Box::new(status)));
        }
        if response.status() != StatusCode::OK {
            return Err(DialError::NoNode(response.status()));
        }
        self.link.opened();
        tracing::debug!(peer = %self.target.name, "connected to peer");
        Ok(IncomingPackets::new(response.into_body()))
    }

    /// Reads reply packets and sends heartbeats until the link breaks. Returns the reason.
    async fn serve_link(&self, mut answers: IncomingPackets) -> &'static str {
        let traffic = self.context.metrics.traffic(&self.target.name);
        let mut ticks = tokio::time::interval(limits::LINK_HEARTBEAT / 2);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                // Poll the ticks first, so that a continuous stream of packets cannot starve them.
                biased;
                due = ticks.tick() => {
                    if faults::is_on(Failpoint::LinksCut) {
                        return CUT_OFF;
                    }
                    if !self.link.tick(wire::beat(&self.context), due.elapsed()) {
                        return "heartbeat timeout";
                    }
                }
                packet = answers.next() => match packet {
                    Ok(packet) => {
                        traffic.received.increment(packet.len() as u64);
                        match self.link.received(&packet, Instant::now()) {
                            Ok(received) => {
                                self.context.metrics.late.increment(received.late);
                                self.context.metrics.picked.increment(received.picked);
                            }
                            Err(broken) => return broken,
                        }
                    }
                    Err(ended) => return ended,
                },
            }
        }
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
    Transport(#[from] tonic::transport::Error),
    #[error(transparent)]
    Header(#[from] header::InvalidHeaderValue),
    #[error("{0}")]
    Failed(StdError),
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error("unexpected HTTP status {0}; check that the peer address points to a Rollcall node")]
    NoNode(StatusCode),
}

impl DialError {
    fn failed(error: impl Into<StdError>) -> Self {
        Self::Failed(error.into())
    }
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
