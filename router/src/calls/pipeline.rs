//! Runs many calls of one caller in a single task.
//!
//! On the fast path, a call is only an entry in a slab and needs no future, timer or channel:
//! results arrive through a shared [`Inbox`], and all deadlines share one [`DeadlineTimer`]. A call
//! that has to wait before its first attempt, or needs another attempt, moves into a boxed future
//! that the pipeline polls.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll},
};

use compact_str::CompactString;
use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture},
    stream::FuturesUnordered,
};
use hashbrown::{HashMap, HashSet};
use rollcall_registry::Registrar;
use slab::Slab;
use tokio::time::Instant;

use super::{
    active_call::ActiveCall,
    choose::{GroupCache, Next},
    deadline_timer::DeadlineTimer,
    deliver::SentAttempt,
    engine::Engine,
    inbox::Inbox,
};
use crate::{
    limits,
    model::{
        broadcast::Broadcast,
        call::{Call, CallKind, Reply},
        delivery::{DeliveryResult, ReplyTo},
        outcome::{Failure, Outcome, Reason},
    },
    sessions::failures::CancelReason,
};

/// A completed call, as returned by [`Pipeline::poll_ended`].
#[derive(Debug)]
pub struct FinishedCall {
    /// The tag passed to [`Pipeline::start`].
    pub tag: u64,
    pub call: CallMetadata,
    pub result: Result<Reply, Failure>,
}

/// The metadata of a call that is still needed after it ends, for logging, tracing and accounting.
#[derive(Debug, Clone)]
pub struct CallMetadata {
    pub request_id: CompactString,
    pub namespace: CompactString,
    /// May be empty if the call names a device.
    pub group: CompactString,
    pub action: CompactString,
    /// When the call arrived at this node.
    pub arrived: Instant,
    /// The length of the request payload.
    pub payload_bytes: u32,
    /// Whether a compressed reply must be decompressed for the caller. This applies to an
    /// idempotent call that does not accept gzip, because it can receive the stored reply to an
    /// earlier call that accepted gzip.
    pub must_decompress: bool,
    /// Whether the result comes from a different group than `group`.
    pub is_redirected: bool,
    pub kind: CallKind,
}

impl From<Call> for CallMetadata {
    fn from(call: Call) -> Self {
        let (payload_bytes, must_decompress) = (length(&call.payload), call.idempotent && !call.accept_gzip);
        let Call { request_id, namespace, group, action, arrived, kind, .. } = call;
        Self {
            kind,
            request_id,
            namespace,
            group,
            action,
            arrived,
            payload_bytes,
            must_decompress,
            is_redirected: false,
        }
    }
}

impl CallMetadata {
    /// Copies the metadata of `call`.
    pub fn of(call: &Call) -> Self {
        let Call { request_id, namespace, group, action, arrived, .. } = call;
        Self {
            request_id: request_id.clone(),
            namespace: namespace.clone(),
            group: group.clone(),
            action: action.clone(),
            arrived: *arrived,
            payload_bytes: length(&call.payload),
            must_decompress: call.idempotent && !call.accept_gzip,
            is_redirected: false,
            kind: call.kind,
        }
    }

    /// Copies the metadata of `broadcast`.
    pub fn of_broadcast(broadcast: &Broadcast) -> Self {
        let Broadcast { request_id, namespace, group, action, arrived, .. } = broadcast;
        Self {
            request_id: request_id.clone(),
            namespace: namespace.clone(),
            group: group.clone(),
            action: action.clone(),
            arrived: *arrived,
            payload_bytes: length(&broadcast.payload),
            must_decompress: false,
            is_redirected: false,
            kind: CallKind::Plain,
        }
    }
}

fn length(payload: &[u8]) -> u32 {
    u32::try_from(payload.len()).unwrap_or(u32::MAX)
}

/// A call on the fast path, accepted by a local device or a link.
struct Entry {
    /// The ID from `Pipeline::next_id`. Slab keys are reused, so the ID is needed to recognise a
    /// stale result.
    id: u64,
    tag: u64,
    /// Initially [`SentAttempt::cancel_at`]. Once `is_late` is set, the time at which to stop waiting
    /// for the holder's report.
    due: Instant,
    is_late: bool,
    active: ActiveCall,
    sent: SentAttempt,
}

/// A call on the slow path, driven by a dedicated future.
struct WaitingCall {
    future: AbortHandle,
    device_id: Option<CompactString>,
    call: CallMetadata,
}

/// Resolves to a call's tag and result.
type WaitingFuture = Abortable<BoxFuture<'static, (u64, Result<Reply, Failure>)>>;

/// A set of concurrent calls driven by one task. Dropping the pipeline cancels all of them.
pub struct Pipeline<R: Registrar> {
    engine: Arc<Engine<R>>,
    inbox: Arc<Inbox>,
    /// The batch of results that was taken from the inbox at `received_at`.
    received: VecDeque<(u64, DeliveryResult)>,
    received_at: Instant,
    entries: Slab<Entry>,
    /// Maps tags to keys in `entries`.
    by_tag: HashMap<u64, usize>,
    deadlines: DeadlineTimer,
    group_cache: GroupCache,
    waiting: HashMap<u64, WaitingCall>,
    futures: FuturesUnordered<WaitingFuture>,
    finished: VecDeque<FinishedCall>,
    sequence: u32,
}

impl<R: Registrar> Pipeline<R> {
    pub(crate) fn new(engine: Arc<Engine<R>>) -> Self {
        Self {
            engine,
            inbox: Arc::default(),
            received: VecDeque::new(),
            received_at: Instant::now(),
            entries: Slab::new(),
            by_tag: HashMap::new(),
            deadlines: DeadlineTimer::default(),
            group_cache: GroupCache::default(),
            waiting: HashMap::new(),
            futures: FuturesUnordered::new(),
            finished: VecDeque::new(),
            sequence: 0,
        }
    }

    /// Returns `true` if a call with this tag is in flight.
    pub fn contains(&self, tag: u64) -> bool {
        self.by_tag.contains_key(&tag) || self.waiting.contains_key(&tag)
    }

    /// Returns the number of calls that [`Self::poll_ended`] has not returned yet.
    pub fn len(&self) -> usize {
        self.entries.len() + self.waiting.len() + self.finished.len()
    }

    /// Returns `true` if [`Self::poll_ended`] has returned every call.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the tag and the `[namespace, group, action]` of each call in flight.
    pub fn in_flight(&self) -> impl Iterator<Item = (u64, [&str; 3])> {
        let sent = self.entries.iter().map(|(_, entry)| {
            let Call { namespace, group, action, .. } = &entry.active.call;
            (entry.tag, [namespace.as_str(), group, action])
        });
        let waiting = self.waiting.iter().map(|(tag, waiting)| {
            let CallMetadata { namespace, group, action, .. } = &waiting.call;
            (*tag, [namespace.as_str(), group, action])
        });
        sent.chain(waiting)
    }

    /// Returns the device that the call with `tag` names, if it is in flight and names one.
    pub fn named_device(&self, tag: u64) -> Option<&str> {
        match self.by_tag.get(&tag) {
            Some(key) => self.entries.get(*key)?.active.call.device_id.as_deref(),
            None => self.waiting.get(&tag)?.device_id.as_deref(),
        }
    }

    /// Returns the metadata of each call in flight, with the device that it names, if known.
    pub fn in_flight_metadata(&self) -> impl Iterator<Item = (CallMetadata, Option<&str>)> {
        let sent = self
            .entries
            .iter()
            .map(|(_, entry)| (CallMetadata::of(&entry.active.call), entry.active.device()));
        sent.chain(self.waiting.values().map(|waiting| (waiting.call.clone(), None)))
    }

    /// Starts a call. `tag` must be unique among the calls in flight. The result is returned by
    /// [`Self::poll_ended`].
    pub fn start(&mut self, tag: u64, call: Call) {
        self.start_at(Instant::now(), tag, call);
    }

    /// Like [`Self::start`], but takes the current time so that a batch of calls can share one
    /// clock read.
    pub fn start_at(&mut self, now: Instant, tag: u64, call: Call) {
        let mut active = ActiveCall::new(call);
        if let Err(failure) = self.engine.enter(&mut active) {
            let call = CallMetadata::from(active.call);
            return self.finished.push_back(FinishedCall { tag, call, result: Err(failure) });
        }
        let id = self.next_id();
        let reply = ReplyTo::Sink(Arc::clone(&self.inbox) as _, id);
        match self.engine.start(&mut active, reply, &mut self.group_cache, now) {
            Ok(sent) => {
                let due = sent.cancel_at(active.route.began, active.call.deadline);
                self.deadlines.add(due);
                let key = self.entries.insert(Entry { id, tag, due, is_late: false, active, sent });
                self.by_tag.insert(tag, key);
            }
            Err(next) => {
                let ended = self.finish_or_defer(tag, active, next, now);
                self.finished.extend(ended);
            }
        }
    }

    /// Cancels a call, also on its device. [`Self::poll_ended`] still returns the call, with the
    /// reason `CANCELLED`. Does nothing if the call has already ended.
    pub fn cancel(&mut self, tag: u64) {
        let call = if let Some(Entry { active, sent, .. }) = self.take(tag) {
            drop(sent);
            self.engine.cancelled(&active);
            active.call.into()
        } else if let Some(WaitingCall { future, call, .. }) = self.waiting.remove(&tag) {
            future.abort();
            call
        } else {
            return;
        };
        let result = Err(Failure::new(Reason::Cancelled, Outcome::Unknown, "the caller cancelled the call"));
        self.finished.push_back(FinishedCall { tag, call, result });
    }

    /// Polls for the next completed call, in no particular order. Returns `Pending` if there is
    /// none, even when the pipeline is empty.
    pub fn poll_ended(&mut self, cx: &mut Context<'_>) -> Poll<FinishedCall> {
        loop {
            if let Some(finished) = self.finished.pop_front() {
                return Poll::Ready(finished);
            }
            // Return each completed call before processing the next result of the batch.
            while let Some((id, answer)) = self.received.pop_front() {
                if let Some(finished) = self.answered(id, answer, self.received_at) {
                    return Poll::Ready(finished);
                }
            }
            let progress = self.take_results(cx) | self.end_waiting(cx) | self.end_late(cx);
            if !progress {
                return Poll::Pending;
            }
        }
    }

    /// Takes the next batch of results from the inbox. Returns `true` if there are any.
    fn take_results(&mut self, cx: &Context<'_>) -> bool {
        self.inbox.take(&mut self.received, cx);
        if self.received.is_empty() {
            return false;
        }
        self.received_at = Instant::now();
        true
    }

    /// Processes the result for call `id`. Returns `None` if the call continues with another
    /// attempt or was already cancelled.
    fn answered(&mut self, id: u64, answer: DeliveryResult, now: Instant) -> Option<FinishedCall> {
        let entry = self.entries.get_mut(slab_key(id)).filter(|entry| entry.id == id)?;
        let tag = entry.tag;
        match self.engine.receive(&mut entry.active, &mut entry.sent, answer, now) {
            Ok(reply) => {
                let result = self.engine.end(&entry.active, Ok(reply), now);
                self.by_tag.remove(&tag);
                Some(FinishedCall { tag, call: self.entries.remove(slab_key(id)).active.call.into(), result })
            }
            Err(next) => {
                let Entry { active, .. } = self.take(tag)?;
                self.finish_or_defer(tag, active, next, now)
            }
        }
    }

    /// Completes a call if `next` ends it, and otherwise moves it to the slow path.
    fn finish_or_defer(
        &mut self,
        tag: u64,
        active: ActiveCall,
        next: Next,
        now: Instant,
    ) -> Option<FinishedCall> {
        if let Next::End(failure) = next {
            let result = self.engine.end(&active, Err(*failure), now);
            return Some(FinishedCall { tag, call: active.call.into(), result });
        }
        let call = CallMetadata::of(&active.call);
        let device_id = active.call.device_id.clone();
        let (future, registration) = AbortHandle::new_pair();
        let running = Engine::run(Arc::clone(&self.engine), Box::new(active), next);
        let running = running.map(move |result| (tag, result)).boxed();
        self.futures.push(Abortable::new(running, registration));
        self.waiting.insert(tag, WaitingCall { future, device_id, call });
        None
    }

    fn end_waiting(&mut self, cx: &mut Context<'_>) -> bool {
        if self.futures.is_empty() {
            return false;
        }
        match self.futures.poll_next_unpin(cx) {
            // `cancel` has already reported the result of an aborted call.
            Poll::Ready(Some(Err(_aborted))) => true,
            Poll::Ready(Some(Ok((tag, result)))) => {
                let ended = self.waiting.remove(&tag).map(|WaitingCall { call, .. }| FinishedCall {
                    tag,
                    call,
                    result,
                });
                self.finished.extend(ended);
                true
            }
            Poll::Ready(None) | Poll::Pending => false,
        }
    }

    /// Expires overdue calls in two steps: it first cancels them, and fails them if there is still
    /// no result `limits::STAGE_REPORT_TIMEOUT` after the deadline. Returns `true` if the timer fired.
    ///
    /// This scans the whole table, but the timer's resolution limits it to once per millisecond.
    fn end_late(&mut self, cx: &mut Context<'_>) -> bool {
        if self.deadlines.poll_passed(cx).is_pending() {
            return false;
        }
        let (now, mut expired) = (Instant::now(), Vec::new());
        for (_, entry) in &mut self.entries {
            if entry.due <= now {
                if entry.is_late {
                    expired.push(entry.id);
                    continue;
                }
                let deadline = entry.active.call.deadline;
                entry.due = entry.sent.cancel_at(entry.active.route.began, deadline);
                if entry.due <= now {
                    entry.sent.cancel(CancelReason::Deadline);
                    (entry.is_late, entry.due) = (true, now.max(deadline) + limits::STAGE_REPORT_TIMEOUT);
                }
            }
            self.deadlines.add(entry.due);
        }
        // Do not fail a call whose result is already in `received`. `poll_ended` processes that
        // result next.
        if !expired.is_empty() && !self.received.is_empty() {
            let answered: HashSet<u64> = self.received.iter().map(|(id, _)| *id).collect();
            expired.retain(|id| !answered.contains(id));
        }
        for id in expired {
            let Some(entry) = self.entries.get(slab_key(id)) else { continue };
            let failure = entry.sent.give_up();
            let ended = self.answered(id, Err(failure), now);
            self.finished.extend(ended);
        }
        true
    }

    /// Returns the ID for the next entry: a sequence number in the high 32 bits and the slab key in
    /// the low 32 bits.
    fn next_id(&mut self) -> u64 {
        self.sequence = self.sequence.wrapping_add(1);
        u64::from(self.sequence) << 32 | self.entries.vacant_key() as u64
    }

    /// Removes and returns the fast-path entry for `tag`, if there is one.
    fn take(&mut self, tag: u64) -> Option<Entry> {
        let key = self.by_tag.remove(&tag)?;
        self.entries.try_remove(key)
    }
}

/// Extracts the slab key from a call ID.
fn slab_key(id: u64) -> usize {
    (id & u64::from(u32::MAX)) as usize
}

impl<R: Registrar> Drop for Pipeline<R> {
    fn drop(&mut self) {
        for (_, Entry { active, sent, .. }) in std::mem::take(&mut self.entries) {
            drop(sent);
            self.engine.cancelled(&active);
        }
    }
}
