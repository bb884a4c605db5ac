//! The `watch` request, with which the caller of an idle tunnel waits for output without polling.

use std::time::Duration;

use rollcall_session::{
    limits::{STREAM_IDLE, STREAM_WAIT},
    stream::Status,
};

use super::{CallId, Calls, Effect, Phase, status};

/// A held `watch` request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Watch {
    pub(super) request: CallId,
    until: Duration,
    next_check: Duration,
}

impl Watch {
    /// Holds `request` for half of the time that its caller waits.
    pub(super) fn new(request: CallId, remaining: Option<Duration>, now: Duration) -> Self {
        let until = now + remaining.map_or(STREAM_WAIT, |remaining| remaining / 2);
        Self { request, until, next_check: now + STREAM_WAIT }
    }

    pub(super) fn wake_at(self) -> Duration {
        self.until.min(self.next_check)
    }
}

impl Calls {
    /// Keeps the stream `id` from expiring while its `watch` is held. Ends the `watch` when its time is
    /// up, or if it would delay a move or a node's drain.
    pub(super) fn check_watch(&mut self, id: CallId, is_steady: bool, now: Duration, out: &mut Vec<Effect>) {
        let Some(stream) = self.streams.records.get_mut(&id) else { return };
        let Some(watch) = stream.watch.take_if(|watch| watch.wake_at() <= now) else { return };
        // The request was cancelled, or its connection was lost.
        if !self.table.contains_key(&watch.request) {
            return;
        }
        if let Phase::Open { expires, .. } = &mut stream.phase {
            *expires = now + STREAM_IDLE;
        }
        if is_steady && now < watch.until {
            stream.watch = Some(Watch { next_check: now + STREAM_WAIT, ..watch });
        } else {
            self.respond(watch.request, status(Status::Wait), out);
        }
    }
}
