//! The response stream of `SubscribeEvents`, which ends without losing events.
//!
//! When its connection is about to close, the stream stays subscribed for a short handover period.
//! During that time, other nodes stop routing events to it if it is a member of a queue (a set of
//! subscribers that share events), and the client can open a new subscription. The stream then
//! unsubscribes, flushes its buffered events and ends with a status.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, Stream, future::BoxFuture};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::codec::EventMessage;
use crate::{
    api::grpc::connection_end::ConnectionEnd,
    events::{Delivery, Subscription},
};

/// The number of events sent between checks for the end of the current phase.
const EVENTS_PER_CHECK: u32 = 64;
/// The time between the `ending` message and the end of the stream. It allows for a TLS handshake
/// and a new subscription.
const HANDOVER: Duration = Duration::from_secs(2);
/// Replaces [`HANDOVER`] when a token expires, which can happen every few minutes and delays no drain.
/// It is enough for a poor mobile link, and ends before the token is rejected.
const TOKEN_HANDOVER: Duration = Duration::from_secs(10);
/// The time that other nodes need to stop routing a queue's events to a departing member.
const QUEUE_HANDOVER: Duration = Duration::from_millis(250);

/// The party that must be notified before a stream ends. It determines the handover period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndNotice {
    None,
    /// The other nodes, because the subscriber is a queue member.
    ToQueue,
    /// The client, which set `announce_end` to receive an `ending` message.
    Announced,
}

/// Yields an empty message that confirms the subscription, followed by events.
pub(super) struct EventStream {
    subscription: Subscription,
    notice: EndNotice,
    drained: CancellationToken,
    phase: Phase,
    /// Resolves at the end of [`Phase::Open`] and of [`Phase::Leaving`].
    phase_end: BoxFuture<'static, ConnectionEnd>,
    sent_since_check: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    Open,
    /// The handover period: the stream has left its queue but is still subscribed.
    Leaving,
    /// The stream has unsubscribed and is sending its buffered events.
    Flushing(ConnectionEnd),
    Ended,
}

impl EventStream {
    /// Creates a stream that starts its handover when `end` resolves. The handover is cut short
    /// once the node has `drained`.
    pub(super) fn new(
        subscription: Subscription,
        end: impl Future<Output = ConnectionEnd> + Send + 'static,
        notice: EndNotice,
        drained: CancellationToken,
    ) -> Self {
        let phase_end = until_drained(end, drained.clone());
        Self { subscription, notice, drained, phase: Phase::New, phase_end, sent_since_check: 0 }
    }

    fn leave(&mut self, why: ConnectionEnd) {
        let delay = match self.notice {
            EndNotice::None => Duration::ZERO,
            EndNotice::ToQueue => QUEUE_HANDOVER,
            EndNotice::Announced if why == ConnectionEnd::Token => TOKEN_HANDOVER,
            EndNotice::Announced => HANDOVER,
        };
        self.subscription.leave_queue();
        self.phase = Phase::Leaving;
        self.phase_end = until_drained(sleep(delay).map(move |()| why), self.drained.clone());
    }
}

fn until_drained(
    end: impl Future<Output = ConnectionEnd> + Send + 'static,
    drained: CancellationToken,
) -> BoxFuture<'static, ConnectionEnd> {
    Box::pin(async move { drained.run_until_cancelled(end).await.unwrap_or(ConnectionEnd::Drain) })
}

impl Stream for EventStream {
    type Item = Result<EventMessage, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let message = |delivery| Some(Ok(EventMessage::Delivery(delivery)));
        loop {
            match self.phase {
                Phase::New => {
                    self.phase = Phase::Open;
                    return Poll::Ready(message(Delivery::default()));
                }
                Phase::Open | Phase::Leaving => {}
                Phase::Flushing(why) => {
                    if let Poll::Ready(next) = self.subscription.poll_next(cx) {
                        return Poll::Ready(message(next));
                    }
                    self.phase = Phase::Ended;
                    return Poll::Ready(Some(Err(why.refusal().into())));
                }
                Phase::Ended => return Poll::Ready(None),
            }
            if self.sent_since_check < EVENTS_PER_CHECK
                && let Poll::Ready(next) = self.subscription.poll_next(cx)
            {
                self.sent_since_check += 1;
                return Poll::Ready(message(next));
            }
            self.sent_since_check = 0;
            let Poll::Ready(why) = self.phase_end.as_mut().poll(cx) else {
                return self.subscription.poll_next(cx).map(message);
            };
            if self.phase == Phase::Leaving {
                self.subscription.end();
                self.phase = Phase::Flushing(why);
                continue;
            }
            self.leave(why);
            if self.notice == EndNotice::Announced {
                return Poll::Ready(Some(Ok(EventMessage::Ending)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, sync::Arc};

    use futures::StreamExt;
    use rollcall_registry::model::{
        ids::{DeviceKey, Epoch},
        profile::Profile,
    };
    use rollcall_router::{DeviceEvent, EventSink};

    use super::*;
    use crate::events::{EventHub, Interest};

    #[tokio::test(start_paused = true)]
    async fn buffered_events_are_sent_before_final_status() {
        for (notice, announcements) in [(EndNotice::None, 0), (EndNotice::Announced, 1)] {
            let hub = EventHub::new("n1", Default::default());
            let interest = Interest { namespace: "default".into(), ..Interest::default() };
            let subscription = hub.subscribe(interest, None).expect("subscription should be accepted");
            for _ in 0..1_000 {
                hub.event(DeviceEvent {
                    device: DeviceKey::new("", "d"),
                    epoch: Epoch(1),
                    profile: Arc::new(Profile::unknown()),
                    topic: "door".into(),
                    payload: "open".into(),
                    content_type: String::new(),
                    metadata: Default::default(),
                });
            }
            let drained = CancellationToken::new();
            drained.cancel();
            let all: Vec<_> =
                EventStream::new(subscription, ready(ConnectionEnd::Age), notice, drained).collect().await;
            let events =
                all.iter().filter(|it| matches!(it, Ok(EventMessage::Delivery(it)) if it.event.is_some()));
            let endings = all.iter().filter(|it| matches!(it, Ok(EventMessage::Ending)));
            assert_eq!((events.count(), endings.count()), (1_000, announcements));
            assert!(all.last().is_some_and(Result::is_err));
        }
    }
}
