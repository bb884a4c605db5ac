//! The state machine for the calls of one session: admission, queueing, cancellation and
//! completion.
//!
//! A call moves through the [`Phase`]s `Queued` (skipped if the device has spare capacity), `Ready`
//! and `Written`. A written call that its caller abandons becomes `Cancelling`. The state machine
//! performs no I/O and maintains these invariants:
//!
//! - A call is sent only while the device has spare capacity.
//! - A sent call occupies capacity until the device reports a result, a refusal or a cancellation,
//!   or the session ends. An expired deadline alone does not free it, because the handler may still
//!   be running.
//! - Each call's waiter is returned exactly once.
//! - The outcome `NotExecuted` is reported only if the device never received the call.
//!
//! `detached` covers connection loss and resumption, `leaving` planned departures, and `streams` the
//! capacity that streams use.

pub(crate) mod calls;
mod detached;
#[cfg(test)]
mod golden;
mod handover;
mod leaving;
#[cfg(test)]
mod properties;
mod queue;
mod streams;

use std::time::Duration;

use compact_str::CompactString;
use rollcall_registry::model::ids::Epoch;
use rollcall_registry::rng::SeededMap;
use tokio::time::Instant;

use self::{
    calls::{CallInfo, CallTable, Entry, Phase, Tag},
    queue::{Queue, QueuedCall},
};
use crate::{
    model::{
        call_token::CallToken,
        delivery::{DeviceTimings, Queueing},
        outcome::{Outcome, Stage},
    },
    placement::slow_start::SlowStart,
};

/// The calls of one session. `W` is the type that receives a call's result, and `C` is the content
/// sent to the device.
#[derive(Debug)]
pub(crate) struct Device<W, C> {
    capacity: u32,
    occupied: u32,
    mode: SessionMode,
    slow_start: SlowStart,
    /// Exponential moving average of the time that a call spends on the device.
    pace: Option<Duration>,
    queue: Queue,
    calls: CallTable<W, C>,
    /// Tags of the calls that were sent on an earlier connection, by the token that the device uses
    /// for them.
    carried: SeededMap<CallToken, Tag>,
    /// The part of `occupied` taken by running calls that are not in `calls`, mostly those of
    /// previous sessions.
    previous: u32,
    /// The part of `occupied` taken by open streams, as reported by the device.
    streams: u32,
    /// The number of stream requests in `calls`.
    stream_requests: u32,
    /// The number of tunnels that the device serves in addition to `capacity`.
    tunnel_capacity: u16,
}

/// Whether a session accepts new calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionMode {
    /// New calls are accepted.
    Serving,
    /// The device failed a health probe. Sent calls continue, and new ones are refused.
    Ejected,
    /// The agent is stopping. Sent calls and streams continue, and new calls are refused.
    Stopping,
    /// The device is about to reconnect as a new session. Sent calls continue, and new ones are
    /// queued until that session supersedes this one.
    Moving,
    /// A newer session of the same agent process has taken over. Only results are accepted.
    Retiring,
    /// The connection is lost, and the session may be resumed.
    Detached,
}

/// The initial state of an accepted call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcceptedCall {
    /// The call can be sent immediately and must be scheduled on the transport.
    Ready(Tag),
    /// The call is waiting for capacity.
    Queued(Tag),
}

/// When a device would start a call that its session accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Start {
    /// The device has spare capacity.
    Immediately,
    /// The call has to wait for capacity.
    AfterQueueing,
}

/// Why a session refused a call. A refused call was not executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The device is at capacity, and the call may not be queued.
    Busy,
    /// The device is at capacity, and its queue is full.
    QueueFull,
    /// The device failed a health probe.
    Ejected,
    /// The agent is stopping.
    Stopping,
    /// A newer session has taken over.
    Superseded,
    /// The device's connection is lost.
    Detached,
}

/// The result of [`Device::take`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CallToWrite<W, C> {
    /// The content to send, and the time remaining until the deadline.
    Call(C, Duration),
    /// The deadline has passed, so the call was removed.
    Late(W),
    /// The call has already ended.
    Gone,
}

/// The result of [`Device::cancel`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CancelResult<W> {
    /// The call had already ended or been cancelled.
    Gone,
    /// The call was removed before it was sent.
    Unsent(W, Stage),
    /// The call was already sent, so the device must be told to cancel it.
    Sent(W),
}

/// A call that ended without a result from the device.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EndedCall<W> {
    pub(crate) waiter: W,
    /// The stage that the call had reached.
    pub(crate) stage: Stage,
    pub(crate) outcome: Outcome,
    /// Set if the device must be told to cancel the call.
    pub(crate) cancel: Option<Tag>,
}

impl<W, C> Device<W, C> {
    pub(crate) fn new(capacity: u32, queue_capacity: usize) -> Self {
        Self {
            capacity,
            occupied: 0,
            mode: SessionMode::Serving,
            slow_start: SlowStart::default(),
            pace: None,
            queue: Queue::new(queue_capacity),
            calls: CallTable::new(),
            carried: SeededMap::default(),
            previous: 0,
            streams: 0,
            stream_requests: 0,
            tunnel_capacity: 0,
        }
    }

    /// Returns the capacity in use, including cancelled calls that the device is still running.
    pub(crate) fn occupied(&self) -> u32 {
        self.occupied
    }

    /// Returns the number of calls waiting for capacity.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the number of calls in any phase.
    pub(crate) fn calls(&self) -> usize {
        self.calls.len()
    }

    /// Changes the capacity. Calls above a reduced capacity run to completion. After an increase,
    /// call [`Self::promote`].
    pub(crate) fn set_capacity(&mut self, capacity: u32) {
        self.capacity = capacity;
    }

    /// Begins a slow start, which ramps up the concurrency limit.
    pub(crate) fn start_slowly(&mut self, now: Instant) {
        self.slow_start = SlowStart::from(now);
    }

    /// Returns the current concurrency limit: the capacity, reduced during slow start.
    pub(crate) fn limit(&self, now: Instant) -> u32 {
        u32::try_from(self.slow_start.of(self.capacity as usize, now)).unwrap_or(u32::MAX)
    }

    fn has_capacity(&self, now: Instant) -> bool {
        self.occupied < self.limit(now) && self.mode != SessionMode::Moving
    }

    /// Returns the current slow start weight in percent.
    pub(crate) fn percent(&self, now: Instant) -> u32 {
        self.slow_start.percent(now)
    }

    /// Refuses new calls until [`Self::readmit`], and ends the unsent ones.
    pub(crate) fn eject(&mut self, ended: &mut Vec<EndedCall<W>>) {
        if self.mode == SessionMode::Serving {
            self.mode = SessionMode::Ejected;
            self.end_unsent(ended);
        }
    }

    /// Accepts calls again after an ejection, with slow start.
    pub(crate) fn readmit(&mut self, now: Instant) {
        if self.mode == SessionMode::Ejected {
            self.mode = SessionMode::Serving;
            self.start_slowly(now);
        }
    }

    /// Estimates how long a new call would wait for capacity. Returns `None` until the device has
    /// completed a call.
    pub(crate) fn backlog(&self) -> Option<Duration> {
        let ahead = u32::try_from(self.queue.len()).unwrap_or(u32::MAX).saturating_add(1);
        Some(self.pace?.saturating_mul(ahead) / self.capacity.max(1))
    }

    /// Returns the time of the oldest cancellation that the device has not acknowledged.
    pub(crate) fn unreturned(&self) -> Option<Instant> {
        self.calls.unreturned()
    }

    /// Admits a new call. `content` is evaluated only if the call is accepted.
    ///
    /// # Errors
    /// Returns the waiter with the [`Refusal`].
    pub(crate) fn admit(
        &mut self,
        waiter: W,
        content: impl FnOnce() -> C,
        named: CallInfo,
        queueing: Queueing,
        now: Instant,
    ) -> Result<AcceptedCall, (W, Refusal)> {
        if queueing == Queueing::StreamRequest {
            return self.admit_stream_request(waiter, content, named, now);
        }
        match self.admission(queueing, now) {
            Err(refusal) => Err((waiter, refusal)),
            Ok(Start::Immediately) => {
                let phase = Phase::Ready { content: content(), queued: Duration::ZERO, since: now };
                self.occupied += 1;
                Ok(AcceptedCall::Ready(self.calls.insert(waiter, named, phase)))
            }
            Ok(Start::AfterQueueing) => {
                let tag = self.calls.insert(waiter, named, Phase::Queued { content: content(), since: now });
                self.queue.push(tag, named.deadline);
                Ok(AcceptedCall::Queued(tag))
            }
        }
    }

    /// Returns how [`Self::admit`] would treat a call.
    pub(crate) fn admission(&self, queueing: Queueing, now: Instant) -> Result<Start, Refusal> {
        match self.mode {
            SessionMode::Serving | SessionMode::Moving => {}
            SessionMode::Ejected => return Err(Refusal::Ejected),
            SessionMode::Stopping => return Err(Refusal::Stopping),
            SessionMode::Retiring => return Err(Refusal::Superseded),
            SessionMode::Detached => return Err(Refusal::Detached),
        }
        if self.has_capacity(now) && self.queue.len() == 0 {
            return Ok(Start::Immediately);
        }
        if queueing != Queueing::Reserved {
            if queueing == Queueing::Forbidden || self.queue.capacity() == 0 {
                return Err(Refusal::Busy);
            }
            // Slow start delays calls, but refuses none that the device could otherwise take.
            let withheld = (self.capacity - self.limit(now)) as usize;
            if self.queue.len() >= self.queue.capacity() + withheld {
                return Err(Refusal::QueueFull);
            }
        }
        Ok(Start::AfterQueueing)
    }

    /// Makes the next queued call ready if there is capacity for it. Expired calls are moved to
    /// `ended`.
    ///
    /// After any input that may have freed capacity, call this until it returns `None`.
    pub(crate) fn promote(&mut self, now: Instant, ended: &mut Vec<EndedCall<W>>) -> Option<Tag> {
        while self.has_capacity(now) {
            match self.queue.pop(now)? {
                QueuedCall::Late(tag) => self.end_late(tag, ended),
                QueuedCall::Due(tag) => {
                    let Some(entry) = self.calls.get_mut(tag) else { continue };
                    let phase = std::mem::replace(&mut entry.phase, Phase::Cancelling { since: now });
                    let Phase::Queued { content, since } = phase else { continue };
                    entry.phase =
                        Phase::Ready { content, queued: now.saturating_duration_since(since), since: now };
                    self.occupied += 1;
                    return Some(tag);
                }
            }
        }
        None
    }

    fn end_late(&mut self, tag: Tag, ended: &mut Vec<EndedCall<W>>) {
        if let Some(waiter) = self.calls.remove(tag).and_then(|entry| entry.waiter) {
            ended.push(EndedCall {
                waiter,
                stage: Stage::Queue,
                outcome: Outcome::NotExecuted,
                cancel: None,
            });
        }
    }

    /// Returns the token of the call `tag`, or `None` if the call has ended.
    pub(crate) fn token(&self, tag: Tag) -> Option<CallToken> {
        self.calls.get(tag).map(|entry| entry.token)
    }

    /// Returns the content of a call that is waiting for the transport, since when it has been waiting,
    /// and its deadline.
    pub(crate) fn ready(&self, tag: Tag) -> Option<(&C, Instant, Instant)> {
        let entry = self.calls.get(tag)?;
        let Phase::Ready { content, since, .. } = &entry.phase else { return None };
        Some((content, *since, entry.deadline))
    }

    /// Marks a ready call as written and returns its content for the transport.
    pub(crate) fn take(&mut self, tag: Tag, now: Instant) -> CallToWrite<W, C> {
        let Some(entry) = self.calls.get_mut(tag) else { return CallToWrite::Gone };
        let Phase::Ready { queued, since, .. } = entry.phase else { return CallToWrite::Gone };
        let remaining = entry.deadline.saturating_duration_since(now);
        if remaining.is_zero() {
            let waiter = self.remove(tag).and_then(|entry| entry.waiter);
            return waiter.map_or(CallToWrite::Gone, CallToWrite::Late);
        }
        let written = Phase::Written { queued, write: now.saturating_duration_since(since), since: now };
        match std::mem::replace(&mut entry.phase, written) {
            Phase::Ready { content, .. } => CallToWrite::Call(content, remaining),
            Phase::Queued { .. } | Phase::Written { .. } | Phase::Cancelling { .. } => CallToWrite::Gone,
        }
    }

    /// Stores the action and epoch of a call whose content has gone to the transport.
    pub(crate) fn set_written(&mut self, tag: Tag, action: &CompactString, epoch: Epoch) {
        if let Some(entry) = self.calls.get_mut(tag) {
            entry.action = action.clone();
            entry.epoch = epoch;
        }
    }

    /// Returns the epoch with which a call was written. The session may have a newer one by now.
    pub(crate) fn epoch(&self, tag: Tag) -> Option<Epoch> {
        self.calls.get(tag).map(|entry| entry.epoch)
    }

    /// Returns since when the device has been running a call that has not been cancelled.
    pub(crate) fn running_since(&self, tag: Tag) -> Option<Instant> {
        let Phase::Written { since, .. } = self.calls.get(tag)?.phase else { return None };
        Some(since)
    }

    /// Returns the action of a written call, unless it is a stream request.
    pub(crate) fn action(&self, tag: Tag) -> Option<&str> {
        self.calls.get(tag).filter(|entry| !entry.is_stream_request).map(|entry| entry.action.as_str())
    }

    /// Completes a call after a result, refusal or cancellation acknowledgement, and frees its
    /// capacity. Returns `None` if the call is unknown or no longer has a waiter.
    pub(crate) fn finish(&mut self, tag: Tag, now: Instant) -> Option<(W, DeviceTimings)> {
        // Ignore a call that has not been written yet, because the device cannot have received its
        // tag.
        let entry = self
            .calls
            .get(tag)
            .filter(|entry| matches!(entry.phase, Phase::Written { .. } | Phase::Cancelling { .. }));
        entry?;
        let entry = self.remove(tag)?;
        let Phase::Written { queued, write, since } = entry.phase else { return None };
        let device = now.saturating_duration_since(since);
        if !entry.is_stream_request {
            self.pace = Some(self.pace.map_or(device, |pace| (pace * 7 + device) / 8));
        }
        entry.waiter.map(|waiter| (waiter, DeviceTimings { queue: queued, write, device }))
    }

    /// Returns `true` if the call was sent to the device and has not completed.
    pub(crate) fn expects(&self, tag: Tag) -> bool {
        self.calls
            .get(tag)
            .is_some_and(|entry| matches!(entry.phase, Phase::Written { .. } | Phase::Cancelling { .. }))
    }

    /// Returns the waiter of a call that was sent and has not been cancelled.
    pub(crate) fn waiter(&self, tag: Tag) -> Option<&W> {
        let entry = self.calls.get(tag).filter(|entry| matches!(entry.phase, Phase::Written { .. }));
        entry?.waiter.as_ref()
    }

    /// Cancels a call because its caller gave up or its deadline passed.
    pub(crate) fn cancel(&mut self, tag: Tag, now: Instant) -> CancelResult<W> {
        let Some(entry) = self.calls.get_mut(tag) else { return CancelResult::Gone };
        if let Phase::Written { .. } = entry.phase {
            entry.phase = Phase::Cancelling { since: now };
        }
        if let Phase::Cancelling { .. } = entry.phase {
            return entry.waiter.take().map_or(CancelResult::Gone, CancelResult::Sent);
        }
        let Some(entry) = self.remove(tag) else { return CancelResult::Gone };
        let stage = if entry.phase.occupies() { Stage::Write } else { Stage::Queue };
        self.queue.remove(tag);
        entry.waiter.map_or(CancelResult::Gone, |waiter| CancelResult::Unsent(waiter, stage))
    }

    /// Ends the calls whose deadline has passed. This is a fallback, because callers normally
    /// cancel on time.
    pub(crate) fn expire(&mut self, now: Instant, ended: &mut Vec<EndedCall<W>>) {
        let overdue = self.calls.overdue(now);
        self.cancel_all(overdue, now, ended);
    }

    /// Cancels the stream requests that were sent to the device.
    pub(crate) fn cancel_stream_requests(&mut self, now: Instant, ended: &mut Vec<EndedCall<W>>) {
        let tags = self.calls.sent().filter(|entry| entry.is_stream_request).map(Entry::tag).collect();
        self.cancel_all(tags, now, ended);
    }

    /// Returns whether a caller waits for a call that was sent. Stream requests do not count.
    pub(crate) fn has_awaited_calls(&self) -> bool {
        self.calls.sent().any(|entry| entry.waiter.is_some() && !entry.is_stream_request)
    }

    fn cancel_all(&mut self, tags: Vec<Tag>, now: Instant, ended: &mut Vec<EndedCall<W>>) {
        for tag in tags {
            match self.cancel(tag, now) {
                CancelResult::Gone => {}
                CancelResult::Unsent(waiter, stage) => {
                    ended.push(EndedCall { waiter, stage, outcome: Outcome::NotExecuted, cancel: None });
                }
                CancelResult::Sent(waiter) => ended.push(EndedCall {
                    waiter,
                    stage: Stage::Device,
                    outcome: Outcome::Unknown,
                    cancel: Some(tag),
                }),
            }
        }
    }

    /// Refuses new calls and ends the unsent ones. Calls that were sent can still complete.
    pub(crate) fn retire(&mut self, ended: &mut Vec<EndedCall<W>>) {
        self.mode = SessionMode::Retiring;
        self.end_unsent(ended);
    }

    /// Ends all calls that the transport has not taken yet, without changing the mode.
    pub(crate) fn end_unsent(&mut self, ended: &mut Vec<EndedCall<W>>) {
        self.queue.take_all();
        for tag in self.calls.unsent() {
            let Some(entry) = self.remove(tag) else { continue };
            let stage = if entry.phase.occupies() { Stage::Write } else { Stage::Queue };
            let outcome = Outcome::NotExecuted;
            ended.extend(entry.waiter.map(|waiter| EndedCall { waiter, stage, outcome, cancel: None }));
        }
    }

    /// Ends the session and all its calls.
    pub(crate) fn end(&mut self, ended: &mut Vec<EndedCall<W>>) {
        self.mode = SessionMode::Retiring;
        self.occupied = 0;
        self.previous = 0;
        self.streams = 0;
        self.stream_requests = 0;
        self.carried.clear();
        self.queue.take_all();
        for entry in self.calls.drain() {
            let (stage, outcome) = match entry.phase {
                Phase::Queued { .. } => (Stage::Queue, Outcome::NotExecuted),
                Phase::Ready { .. } => (Stage::Write, Outcome::NotExecuted),
                Phase::Written { .. } | Phase::Cancelling { .. } => (Stage::Device, Outcome::Unknown),
            };
            ended.extend(entry.waiter.map(|waiter| EndedCall { waiter, stage, outcome, cancel: None }));
        }
    }

    fn remove(&mut self, tag: Tag) -> Option<Entry<W, C>> {
        let entry = self.calls.remove(tag)?;
        self.occupied -= u32::from(entry.occupies());
        self.stream_requests -= u32::from(entry.is_stream_request);
        Some(entry)
    }
}
