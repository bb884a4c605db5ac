//! The deliver stage: hands a call to a local device or a link, and converts the result for the
//! caller.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use compact_str::CompactString;
use rollcall_registry::{Registrar, model::ids::DeviceKey};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{active_call::ActiveCall, choose::Target, engine::Engine};
use crate::{
    limits,
    links::{
        frames::call::RoutedCall,
        outbound::{LinkTicket, unreachable},
        peer::Peer,
        pending,
    },
    model::{
        call::{Call, CallKind, Reply, Timings},
        call_token::CallToken,
        delivery::{Delivery, DeliveryResult, IdempotencyKey, OnLoss, Queueing, ReplyTo},
        group_query::GroupQuery,
        outcome::{Failure, Outcome, Reason, Stage},
    },
    sessions::{connection::slot::DeliveryOptions, failures::CancelReason, ticket::Ticket},
};

/// An attempt that a local device or a link has accepted. Dropping it before the result arrives
/// cancels the call.
pub(super) struct SentAttempt {
    pub(super) target: Target,
    /// The local device or link that has the call. `None` once the result has arrived.
    carrier: Option<Carrier>,
    /// See [`Call::abandoned_at_device`].
    abandoned_at_device: Option<Arc<AtomicBool>>,
}

enum Carrier {
    Device(Ticket),
    Link(Arc<Peer>, LinkTicket),
}

impl SentAttempt {
    /// Cancels the attempt. After [`CancelReason::Deadline`], a remote holder may still report the
    /// stage in which the deadline expired.
    pub(super) fn cancel(&self, why: CancelReason) {
        match &self.carrier {
            Some(Carrier::Device(ticket)) => ticket.cancel(why),
            Some(Carrier::Link(_, ticket)) => ticket.cancel(why),
            None => {}
        }
    }

    fn is_at_device(&self) -> bool {
        match &self.carrier {
            Some(Carrier::Device(ticket)) => ticket.is_at_device(),
            Some(Carrier::Link(_, ticket)) => ticket.is_at_device(),
            None => false,
        }
    }

    /// Stops waiting for an overdue result and returns the call's `DEADLINE` failure.
    pub(super) fn give_up(&self) -> Failure {
        match &self.carrier {
            Some(Carrier::Link(_, ticket)) => ticket.give_up(),
            Some(Carrier::Device(_)) | None => Failure::deadline(Stage::Device, Outcome::Unknown),
        }
    }

    /// Returns when to cancel the attempt if it has no result. Check again at that time, because the
    /// link may have become faster.
    pub(super) fn cancel_at(&self, began: Instant, deadline: Instant) -> Instant {
        let Some(Carrier::Link(_, ticket)) = &self.carrier else { return deadline };
        ticket.cancel_lead().map_or(deadline, |lead| early_cancel_at(began, deadline, lead))
    }

    /// Waits for the result until [`Self::cancel_at`], then cancels the attempt. The holder has until
    /// `limits::STAGE_REPORT_TIMEOUT` after `deadline` to report the stage that the call had reached.
    ///
    /// Wakes the task once after `limits::LONG_CALL`; see [`crate::Router::invoke`].
    pub(super) async fn answer(
        &self,
        mut answer: oneshot::Receiver<DeliveryResult>,
        began: Instant,
        deadline: Instant,
    ) -> DeliveryResult {
        let cancel_at = || self.cancel_at(began, deadline);
        let mut answered = timeout_at(cancel_at().min(began + limits::LONG_CALL), &mut answer).await;
        while answered.is_err() && Instant::now() < cancel_at() {
            answered = timeout_at(cancel_at(), &mut answer).await;
        }
        if answered.is_err() {
            self.cancel(CancelReason::Deadline);
            answered = timeout_at(deadline + limits::STAGE_REPORT_TIMEOUT, &mut answer).await;
        }
        match answered {
            Ok(Ok(answer)) => answer,
            Ok(Err(_lost)) => Err(Failure::new(
                Reason::Internal,
                Outcome::Unknown,
                "the call's result was lost inside the node",
            )),
            Err(_elapsed) => Err(self.give_up()),
        }
    }
}

impl Drop for SentAttempt {
    fn drop(&mut self) {
        if let Some(abandoned) = &self.abandoned_at_device {
            abandoned.store(self.is_at_device(), Ordering::Relaxed);
        }
        self.cancel(CancelReason::Cancelled);
    }
}

impl<R: Registrar> Engine<R> {
    /// Hands the call to `target` without waiting. The result will be sent to `reply`.
    ///
    /// # Errors
    /// Fails if the device or link refuses the call, in which case it was not executed.
    pub(super) fn deliver(
        &self,
        active: &ActiveCall,
        target: Target,
        reply: ReplyTo,
    ) -> Result<SentAttempt, Failure> {
        let carrier = if target.node == self.registry.node() {
            Carrier::Device(self.to_device(active, target, reply)?)
        } else {
            let peer = self.peers.get(target.node).ok_or_else(unreachable)?;
            let ticket = self.to_link(active, target, &peer, reply);
            let ticket = ticket.map_err(|failure| failure.on_node(peer.name.clone()))?;
            Carrier::Link(peer, ticket)
        };
        let abandoned_at_device = active.call.abandoned_at_device.clone();
        Ok(SentAttempt { target, carrier: Some(carrier), abandoned_at_device })
    }

    fn to_device(&self, active: &ActiveCall, target: Target, reply: ReplyTo) -> Result<Ticket, Failure> {
        let call = &active.call;
        let name = call.idempotent.then(|| {
            IdempotencyKey::new(
                &rollcall_session::scoped_request_id(&call.caller, &call.request_id),
                &call.action,
                std::iter::once(&call.payload[..]),
            )
        });
        let (on_loss, queueing) = match call.kind {
            CallKind::StreamRequest => (OnLoss::End, Queueing::StreamRequest),
            _ if call.idempotent && target.session.is_none() => (OnLoss::End, target.queueing),
            CallKind::Plain | CallKind::OpensTunnel => (OnLoss::Wait, target.queueing),
        };
        let token = self.token();
        let terms = DeliveryOptions {
            token: call
                .handler_start
                .as_ref()
                .and_then(|start| start.mark)
                .map_or(token, |mark| token.marked(mark)),
            on_loss,
            deadline: call.deadline,
            queueing,
            needs_streams: call.kind != CallKind::Plain,
            name: name.as_ref(),
            now: active.route.began,
        };
        let reply = reply.with_start(call.handler_start.as_ref());
        let (devices, delivery) = (&self.sessions.local_calls, || delivery(call, terms.token));
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let query = call.query(&labels);
        let accepted = match target.session {
            Some((epoch, _)) => devices.to_session(epoch, active.key(), query, delivery, terms, reply),
            None => {
                let avoided = active.search.out().avoided(target.node);
                devices.to_group(GroupQuery { avoided: &avoided, ..query }, delivery, terms, reply)
            }
        };
        accepted.map_err(|(_, failure)| failure)
    }

    fn to_link(
        &self,
        active: &ActiveCall,
        target: Target,
        peer: &Peer,
        reply: ReplyTo,
    ) -> Result<LinkTicket, Failure> {
        let call = &active.call;
        let link = peer.link_for(call.payload.len()).ok_or_else(unreachable)?;
        let token = self.token();
        let device = active.device().filter(|_| target.session.is_some()).unwrap_or_default();
        let is_repeatable = call.idempotent || call.kind == CallKind::StreamRequest;
        let sent = pending::SentCall {
            incarnation: token.incarnation,
            target: pending::CallTarget {
                device: DeviceKey { namespace: call.namespace.clone(), device: device.into() },
                session: target.session,
            },
            // A repeatable call is retried immediately instead of waiting for a late result.
            on_loss: if is_repeatable { OnLoss::End } else { OnLoss::Wait },
            hint: target.session.is_none().then(|| peer.hints.sent(&call.namespace, &call.group)),
        };
        let routed = RoutedCall {
            call,
            token,
            device,
            epoch: active.route.epoch,
            index: active.route.index,
            attempt: active.route.attempts,
            queueing: target.queueing,
            affinity: active.key(),
            avoided: &active.search.out().avoided(target.node),
        };
        link.send(&routed, reply, sent)
    }

    fn token(&self) -> CallToken {
        CallToken {
            origin: self.registry.node(),
            incarnation: self.registry.incarnation(),
            // The increment is 2^64 divided by the golden ratio. It is odd, so the sequence visits
            // every 64-bit value in a pseudo-random order, and the upper 32 bits do not repeat for
            // a billion steps.
            call: self.next_token.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed),
        }
    }

    /// Converts the result of an attempt, received at `now`, into the caller's result. A reply gets
    /// its timing breakdown, and a remote failure gets the holder's name.
    pub(super) fn reply(
        &self,
        active: &ActiveCall,
        sent: &mut SentAttempt,
        answer: DeliveryResult,
        now: Instant,
    ) -> Result<Reply, Failure> {
        let (node, to_node_and_back) = match sent.carrier.take() {
            Some(Carrier::Link(peer, _)) => {
                (peer.name.clone(), Some(now.saturating_duration_since(active.route.began)))
            }
            Some(Carrier::Device(_)) | None => {
                (CompactString::from(self.context.config.node_name.as_str()), None)
            }
        };
        let reply = match answer {
            Ok(reply) => reply,
            // `Engine::end` adds the local node's name.
            Err(failure) if to_node_and_back.is_none() => return Err(failure),
            Err(failure) => return Err(failure.on_node(node)),
        };
        let there = reply.timings;
        let timings = Timings {
            queue: Some(there.queue),
            forward: to_node_and_back
                .map(|time| time.saturating_sub(there.queue + there.write + there.device)),
            write: Some(there.write),
            device: Some(there.device),
            total: Some(now.saturating_duration_since(active.call.arrived)),
        };
        Ok(Reply {
            payload: reply.payload.into_bytes(),
            headers: reply.headers,
            device_id: reply.device_id,
            epoch: reply.epoch,
            node: reply.through.unwrap_or(node),
            attempts: active.route.attempts,
            index: active.route.index,
            timings,
        })
    }
}

fn delivery(call: &Call, token: CallToken) -> Box<Delivery> {
    Box::new(Delivery {
        token,
        group: call.group.clone(),
        action: call.device_action().clone(),
        request_id: call.request_id.clone(),
        caller: call.caller.clone(),
        payload: call.payload.clone().into(),
        headers: call.headers.clone(),
        idempotent: call.idempotent,
        accept_gzip: call.accept_gzip,
        report_start: call.handler_start.is_some(),
    })
}

/// Returns when to cancel a call to a distant holder, whose report takes `lead` to obtain.
///
/// Any reply that the cancellation prevents would have been too late. A call with less time than `lead`
/// keeps its deadline: no report could arrive in time, and the link may have become faster.
fn early_cancel_at(began: Instant, deadline: Instant, lead: Duration) -> Instant {
    if began + lead < deadline { deadline - lead } else { deadline }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_is_cancelled_early_whenever_the_report_can_arrive_in_time() {
        let began = Instant::now();
        let at = |millis| began + Duration::from_millis(millis);
        for (deadline, expected) in [(1_000, 700), (500, 200), (310, 10), (300, 300), (100, 100)] {
            assert_eq!(early_cancel_at(began, at(deadline), Duration::from_millis(300)), at(expected));
        }
    }
}
