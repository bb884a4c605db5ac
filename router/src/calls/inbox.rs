//! Collects the results for a [`super::pipeline::Pipeline`] so that its task can process many of
//! them per wakeup.

use std::{
    collections::VecDeque,
    task::{Context, Waker},
};

use parking_lot::Mutex;

use crate::model::delivery::{DeliveryResult, ResultSink};

/// A queue of results, tagged with call IDs. Its length is bounded by the number of calls in
/// flight.
#[derive(Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    answers: VecDeque<(u64, DeliveryResult)>,
    waker: Option<Waker>,
}

impl Inbox {
    /// Moves all queued results to `into`, which must be empty. If there are none, registers the
    /// task to be woken by the next result.
    pub(crate) fn take(&self, into: &mut VecDeque<(u64, DeliveryResult)>, cx: &Context<'_>) {
        let mut state = self.state.lock();
        if state.answers.is_empty() {
            if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                state.waker = Some(cx.waker().clone());
            }
        } else {
            std::mem::swap(&mut state.answers, into);
        }
    }
}

impl ResultSink for Inbox {
    fn answer(&self, call_id: u64, answer: DeliveryResult) {
        let waker = {
            let mut state = self.state.lock();
            state.answers.push_back((call_id, answer));
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
