//! Delivers a call that a peer forwarded to a local device.

use std::sync::Arc;

use bytes::Bytes;
use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
    model::ids::{Epoch, LogIndex},
    view::Route,
};
use rollcall_session::{Payload, stream};
use tokio::time::Instant;

use super::{
    frames::call::ForwardedCall,
    inbound::{AcceptedCall, InboundLink},
    wire,
};
use crate::{
    config::Isolation,
    model::{
        delivery::{Delivery, IdempotencyKey, OnLoss, Queueing, ReplyTo},
        outcome::{Failure, Reason},
    },
    placement::{affinity::KeyHash, group_load::GroupLoad},
    sessions::{
        connection::slot::DeliveryOptions, device_sessions::DeviceSessions, failures, ticket::Ticket,
    },
};

/// A call's encoded frame, borrowed from the packet that it arrived in.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ArrivedFrame<'a> {
    pub(crate) packet: &'a Bytes,
    pub(crate) contents: &'a [u8],
    /// The arrival time minus the estimated link delay. The call's remaining timeout is measured
    /// from this time.
    pub(crate) since: Instant,
}

impl ArrivedFrame<'_> {
    /// Returns an owned handle to the frame's contents, without copying.
    pub(crate) fn to_bytes(self) -> Bytes {
        self.packet.slice_ref(self.contents)
    }
}

/// A forwarded call with its complete payload.
pub(super) struct PeerCall<'a> {
    /// The call's ID on the link.
    pub(super) call_id: u64,
    pub(super) call: &'a ForwardedCall<'a>,
    pub(super) frame: ArrivedFrame<'a>,
    pub(super) payload: Payload,
    /// The group's load counter, set on delivery if this node picks the device.
    pub(super) load: Option<Arc<GroupLoad>>,
}

impl PeerCall<'_> {
    /// Delivers the call to a device. A task is spawned only if the call has to wait for the local
    /// registry replica to catch up.
    pub(super) fn start<R: Registrar>(
        mut self,
        sessions: &Arc<DeviceSessions<R>>,
        link: &Arc<InboundLink>,
        now: Instant,
    ) {
        match self.deliver(sessions, link, now) {
            Err((_, failure))
                if failure.reason == Reason::StaleRoute
                    && sessions.local_calls.may_catch_up(LogIndex(self.call.route_index)) =>
            {
                let (sessions, link, since) = (Arc::clone(sessions), Arc::clone(link), self.frame.since);
                let (call_id, contents) = (self.call_id, self.frame.to_bytes());
                link.postpone(call_id);
                tokio::spawn(start_later(sessions, link, call_id, contents, self.payload, since));
            }
            delivered => self.settle(link, delivered, now),
        }
    }

    /// Reports to the link whether the call was accepted.
    fn settle(self, link: &InboundLink, delivered: Result<Ticket, (ReplyTo, Failure)>, now: Instant) {
        let Self { call_id, call, load, .. } = self;
        match delivered {
            Ok(ticket) => {
                let token = wire::token_of(Some(call.token));
                link.started(AcceptedCall { call_id, token, ticket, load }, now);
            }
            Err((reply, failure)) => {
                link.refused(call_id, load);
                reply.send(Err(failure));
            }
        }
    }

    fn deliver<R: Registrar>(
        &mut self,
        sessions: &DeviceSessions<R>,
        link: &Arc<InboundLink>,
        now: Instant,
    ) -> Result<Ticket, (ReplyTo, Failure)> {
        let (call, payload) = (self.call, &mut self.payload);
        let reply = ReplyTo::Sink(Arc::clone(link) as _, self.call_id);
        let serves = sessions.table.context.config.isolation == Isolation::ServeAll;
        // A stopping node gives up its lease, but must still report that a device has moved. Delivery
        // checks the lease again.
        if !serves && !sessions.table.registry.lease_held() && !sessions.table.context.is_draining() {
            return Err((reply, failures::fenced()));
        }
        let name = call.idempotent.then(|| {
            IdempotencyKey::new(
                &rollcall_session::scoped_request_id(call.caller, call.request_id),
                call.action,
                payload.parts(),
            )
        });
        let elsewhere = call.idempotent && call.epoch == 0;
        let queueing = match call.may_queue {
            _ if call.action == stream::ACTION => Queueing::StreamRequest,
            true => Queueing::Allowed,
            false => Queueing::Forbidden,
        };
        let terms = DeliveryOptions {
            token: wire::token_of(Some(call.token)),
            on_loss: if elsewhere || queueing == Queueing::StreamRequest {
                OnLoss::End
            } else {
                OnLoss::Wait
            },
            deadline: self.frame.since + wire::from_proto(Some(call.remaining)),
            queueing,
            needs_streams: queueing == Queueing::StreamRequest || call.opens_tunnel(),
            name: name.as_ref(),
            now,
        };
        let delivery = || {
            Box::new(Delivery {
                token: terms.token,
                group: call.group.into(),
                action: call.action.into(),
                request_id: call.request_id.into(),
                caller: call.caller.into(),
                payload: std::mem::take(payload),
                headers: call.headers(),
                idempotent: call.idempotent,
                accept_gzip: call.accept_gzip,
                // Links do not carry handler start reports.
                report_start: false,
            })
        };
        if call.epoch != 0 {
            let epoch = if faults::is_on(Failpoint::EpochUnchecked) {
                newest_epoch(sessions, call)
            } else {
                Epoch(call.epoch)
            };
            let key = (call.affinity_hash != 0).then_some(KeyHash(call.affinity_hash));
            return sessions.local_calls.to_session(epoch, key, call.query(), delivery, terms, reply);
        }
        self.load = sessions.table.entries.groups.load_of(call.namespace, call.group);
        sessions.local_calls.to_group(call.query(), delivery, terms, reply)
    }
}

/// Waits briefly for the local registry replica to reach the call's route index, then makes one
/// more delivery attempt.
async fn start_later<R: Registrar>(
    sessions: Arc<DeviceSessions<R>>,
    link: Arc<InboundLink>,
    call_id: u64,
    contents: Bytes,
    payload: Payload,
    since: Instant,
) {
    // This cannot fail, because the frame has been parsed before.
    let Ok(call) = ForwardedCall::read(&contents) else { return };
    let is_missing = || match call.epoch {
        0 => sessions.local_calls.is_group_missing(call.query()),
        epoch => sessions.local_calls.is_session_missing(call.namespace, call.device_id, Epoch(epoch)),
    };
    // A group call, whose epoch is 0, may queue only at its last candidate.
    let has_alternative = call.epoch == 0 && !call.may_queue;
    sessions.local_calls.catch_up(LogIndex(call.route_index), has_alternative, is_missing).await;
    if !link.resume(call_id) {
        return;
    }
    let frame = ArrivedFrame { packet: &contents, contents: &contents, since };
    let mut late = PeerCall { call_id, call: &call, frame, payload, load: None };
    let now = Instant::now();
    let delivered = late.deliver(&sessions, &link, now);
    late.settle(&link, delivered, now);
}

/// Returns the device's current epoch, ignoring the one that the call was routed to. Used only by
/// the `EpochUnchecked` failpoint.
fn newest_epoch<R: Registrar>(sessions: &DeviceSessions<R>, call: &ForwardedCall<'_>) -> Epoch {
    match sessions.table.registry.view().route(call.namespace, call.device_id) {
        Route::Held { session, .. } => session.epoch,
        Route::NotConnected | Route::Disabled { .. } => Epoch(call.epoch),
    }
}
