//! Side effects that are deferred until a connection's lock has been released.

use std::{sync::Arc, task::Waker};

use rollcall_registry::model::ids::Epoch;

use super::host::Request;
use crate::{
    model::{
        delivery::{DeliveryResult, ReplyTo},
        handler_start::HandlerStart,
    },
    sessions::table::SessionEvent,
};

/// The results, wakeups and host requests produced by one step. The common case of a single result
/// does not allocate.
#[derive(Default)]
pub(crate) struct Effects {
    first: Option<(ReplyTo, DeliveryResult)>,
    more: Vec<(ReplyTo, DeliveryResult)>,
    /// Trackers to notify that their handler has started. They are notified before any result is
    /// sent.
    pub(crate) starts: Vec<Arc<HandlerStart>>,
    /// Wakes the transport's writer.
    pub(crate) waker: Option<Waker>,
    pub(crate) requests: Vec<Request>,
    /// Changes to the session table. Unlike the other effects, they are applied under the lock.
    pub(crate) changes: Vec<(Epoch, SessionEvent)>,
}

impl Effects {
    /// Reserves space for `answers` results.
    pub(crate) fn reserve(&mut self, answers: usize) {
        self.more.reserve(answers.saturating_sub(1));
    }

    pub(crate) fn answer(&mut self, reply: ReplyTo, answer: DeliveryResult) {
        if self.first.is_none() {
            self.first = Some((reply, answer));
        } else {
            self.more.push((reply, answer));
        }
    }

    /// Wakes the writer and sends the results. Returns the requests, which the caller must pass to
    /// the host.
    pub(crate) fn run(&mut self) -> Vec<Request> {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        self.starts.drain(..).for_each(|start| start.report());
        if let Some((reply, answer)) = self.first.take() {
            reply.send(answer);
            self.more.drain(..).for_each(|(reply, answer)| reply.send(answer));
        }
        std::mem::take(&mut self.requests)
    }
}
