//! Handles the frames in which a device reports on its calls: results, chunks, refusals and
//! cancellation acknowledgements.
//!
//! A frame with tag 0 refers, by token, to a call from an earlier connection. If the call belongs
//! to this session, it is completed here. If it belongs to a previous session, the result is routed
//! to its origin as a late result.

use std::{convert::Infallible, time::Duration};

use rollcall_proto::{device, text::shortened};
use rollcall_registry::model::ids::Epoch;
use rollcall_session::{Assembled, Assembly, Flow, Payload, ReceiveCredit};
use rollcall_transport::{Charge, MemoryBudget, MemoryUse};
use tokio::{sync::oneshot, time::Instant};

use super::{OpenSlot, Outbox, PayloadKey, Replay, health::is_probe};
use crate::{
    limits,
    load::reply_memory::Reservation,
    model::{
        call_token::CallToken,
        delivery::{DeliveryResult, DeviceReply, DeviceTimings, LateResult},
        outcome::{Failure, Outcome, Reason},
    },
    placement::{failing::CallFault, health::ProbeResult},
    sessions::{
        connection::{
            effects::Effects,
            host::Request,
            incoming::{DeviceResult, PreviousCall},
            result_window::ResultWindow,
        },
        device::calls::Tag,
        failures::{self, EndCause},
    },
};

/// The connection state that a slot needs to handle a frame.
pub(crate) struct FrameContext<'a> {
    pub(crate) now: Instant,
    pub(crate) max_payload_bytes: u64,
    pub(crate) memory: &'a MemoryBudget,
    pub(crate) receiving: &'a mut ReceiveCredit<PayloadKey>,
    pub(crate) window: Option<&'a mut ResultWindow>,
    pub(crate) round_trip: Option<Duration>,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) effects: &'a mut Effects,
}

/// A result whose chunks are still arriving.
pub(super) struct PartialResult {
    result: DeviceResult,
    /// `None` once the caller has given up. The remaining chunks are then discarded.
    assembly: Option<Assembly>,
    /// The total length of the chunks.
    chunk_bytes: u64,
    /// When the first part arrived.
    since: Instant,
    memory: ResultMemory,
}

/// A partial result's claim on the node's reply memory. Dropping it gives the claim up.
pub(crate) enum ResultMemory {
    /// The connection has not admitted the result yet, or the result is being discarded.
    None,
    /// A task is waiting for the memory, until this sender is dropped.
    Awaited {
        _cancel: oneshot::Sender<Infallible>,
    },
    Reserved(Reservation),
    /// The agent does not support credit, so the result is arriving already.
    Uncredited {
        _charge: Charge,
    },
}

/// The result of handling a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameStatus {
    /// The frame was processed normally.
    Expected,
    /// The frame refers to a call that no caller is waiting for.
    Late,
    /// The frame violates the protocol, so the connection must be closed.
    Invalid(&'static str),
}

impl OpenSlot {
    /// Handles a `Result` frame.
    pub(crate) fn result(&mut self, mut result: DeviceResult, inbox: FrameContext<'_>) -> FrameStatus {
        let tag = result.tag;
        if tag == Tag(0) {
            return self.replayed(result, inbox);
        }
        if is_probe(tag) {
            let end = if result.error.is_some() { ProbeResult::Failed } else { ProbeResult::Alive };
            return self.probed(end, inbox.now, inbox.outbox, inbox.effects);
        }
        if !self.device.expects(tag) || self.results.contains_key(&tag) {
            return FrameStatus::Late;
        }
        self.health.answered();
        if result.error.as_ref().is_none_or(|error| !error.rejected) {
            self.note_result(tag, result.error.is_some().then_some(CallFault::Error), inbox.now);
        }
        if is_too_large(&result, inbox.max_payload_bytes) {
            let failure = Failure::new(
                Reason::PayloadTooLarge,
                Outcome::Executed,
                "the device's reply exceeds the size limit",
            );
            return self.finish(tag, inbox, |_| Err(failure));
        }
        if result.missing() == 0 {
            let payload = std::mem::take(&mut result.payload).into();
            return self.answer(result, payload, inbox);
        }
        let flow = inbox.outbox.flow();
        if (flow == Flow::Free && !inbox.memory.admits(MemoryUse::Delivery, result.missing()))
            || inbox.receiving.begin((self.live.slot, tag), result.missing(), flow).is_err()
        {
            let failure = Failure::new(
                Reason::Overloaded,
                Outcome::Executed,
                "too many large replies are being received on the device's connection or node",
            );
            return self.finish(tag, inbox, |_| Err(failure));
        }
        let chunk_bytes = result.missing();
        let assembly = Some(Assembly::new(std::mem::take(&mut result.payload), result.payload_bytes));
        let memory = match flow {
            Flow::Free => ResultMemory::Uncredited { _charge: inbox.memory.charge(chunk_bytes) },
            Flow::OnCredit => ResultMemory::None,
        };
        let partial = PartialResult { result, assembly, chunk_bytes, since: inbox.now, memory };
        self.results.insert(tag, Box::new(partial));
        FrameStatus::Expected
    }

    /// Handles a `Chunk` frame of a result's payload.
    pub(crate) fn chunk(&mut self, chunk: device::Chunk, mut inbox: FrameContext<'_>) -> FrameStatus {
        if chunk.tag == 0 {
            return self.replayed_chunk(chunk, inbox);
        }
        let tag = Tag(chunk.tag);
        let Some(partial) = self.results.get_mut(&tag) else { return FrameStatus::Late };
        let Some(assembly) = &mut partial.assembly else {
            // The call has no caller, but its last chunk still frees the device's capacity.
            let failure = || Failure::new(Reason::ReplyLost, Outcome::Executed, "the reply was discarded");
            return if chunk.last { self.finish(tag, inbox, |_| Err(failure())) } else { FrameStatus::Late };
        };
        match assembly.push(chunk.data, chunk.last) {
            Assembled::Partly => FrameStatus::Expected,
            Assembled::Mismatch => {
                FrameStatus::Invalid("a result's chunks do not add up to its payload_bytes")
            }
            Assembled::Whole => {
                let Some(partial) = self.results.remove(&tag) else { return FrameStatus::Late };
                inbox.receiving.end((self.live.slot, tag));
                if let Some(window) = &mut inbox.window {
                    let elapsed = inbox.now.saturating_duration_since(partial.since);
                    window.measured(partial.chunk_bytes, elapsed, inbox.round_trip);
                }
                let payload = partial.assembly.map(Assembly::into_payload).unwrap_or_default();
                let payload = match partial.memory {
                    ResultMemory::Reserved(reservation) => reservation.keep_with(payload),
                    ResultMemory::None | ResultMemory::Awaited { .. } | ResultMemory::Uncredited { .. } => {
                        payload
                    }
                };
                self.answer(partial.result, payload, inbox)
            }
        }
    }

    /// Returns the memory claim of the result `tag`, if its chunks are arriving and being kept.
    pub(crate) fn result_memory(&mut self, tag: Tag) -> Option<&mut ResultMemory> {
        let partial = self.results.get_mut(&tag).filter(|partial| partial.assembly.is_some());
        partial.map(|partial| &mut partial.memory)
    }

    pub(crate) fn has_partial_results(&self) -> bool {
        !self.results.is_empty()
    }

    /// Reduces each partial result's reservation to the bytes that have arrived, so that a device
    /// that has vanished does not make others wait.
    pub(crate) fn release_unused_memory(&mut self) {
        for partial in self.results.values_mut() {
            if let (ResultMemory::Reserved(reservation), Some(assembly)) =
                (&mut partial.memory, &partial.assembly)
            {
                reservation.shrink_to(assembly.received());
            }
        }
    }

    /// Frees the memory of the partial results that no caller is waiting for. A device that never
    /// completes a result can therefore hold the node's memory only until the call's deadline.
    pub(crate) fn discard_abandoned_results(
        &mut self,
        flow: Flow,
        receiving: &mut ReceiveCredit<PayloadKey>,
    ) {
        for (tag, partial) in &mut self.results {
            if self.device.waiter(*tag).is_none() && partial.assembly.take().is_some() {
                let key = (self.live.slot, *tag);
                receiving.end(key);
                let memory = std::mem::replace(&mut partial.memory, ResultMemory::None);
                if !matches!(memory, ResultMemory::Reserved(_)) && flow == Flow::OnCredit {
                    receiving.grant_for_discard(key, partial.chunk_bytes);
                }
            }
        }
    }

    fn answer(&mut self, result: DeviceResult, payload: Payload, inbox: FrameContext<'_>) -> FrameStatus {
        if let Some(error) = result.error {
            return self.finish(result.tag, inbox, |_| Err((*error).into()));
        }
        let device_id = self.live.key.device.clone();
        let epoch = self.device.epoch(result.tag).unwrap_or(self.live.epoch);
        self.finish(result.tag, inbox, |timings| {
            let headers = result.headers;
            Ok(DeviceReply { payload, headers, device_id, epoch, timings, through: None })
        })
    }

    /// Handles a `Started` frame, which reports that a call's handler is running.
    pub(crate) fn started(&mut self, started: &device::Started, inbox: FrameContext<'_>) -> FrameStatus {
        let Some(waiter) = self.device.waiter(Tag(started.tag)) else { return FrameStatus::Late };
        inbox.effects.starts.extend(waiter.start().cloned());
        FrameStatus::Expected
    }

    /// Handles a `Streams` frame, which reports the capacity that the device's streams use.
    pub(crate) fn streams(&mut self, streams: device::Streams, inbox: FrameContext<'_>) -> FrameStatus {
        self.device.set_streams(streams.open);
        self.promote(inbox.now, inbox.outbox, inbox.effects);
        FrameStatus::Expected
    }

    /// Handles a `Cancelled` frame, which reports that a cancelled call's handler has stopped.
    pub(crate) fn cancelled(&mut self, cancelled: device::Cancelled, inbox: FrameContext<'_>) -> FrameStatus {
        if is_probe(Tag(cancelled.tag)) {
            return self.probed(ProbeResult::Failed, inbox.now, inbox.outbox, inbox.effects);
        }
        let outcome = if cancelled.executed { Outcome::Unknown } else { Outcome::NotExecuted };
        let failure = Failure::new(Reason::Cancelled, outcome, "the agent cancelled the call");
        if cancelled.tag == 0 {
            let Some(token) = CallToken::from_bytes(&cancelled.token) else { return FrameStatus::Late };
            return self.replayed_answer(PreviousCall { token, epoch: Epoch(0) }, Err(failure), inbox);
        }
        // An agent cancels a call by itself when the call's time is up.
        if cancelled.executed {
            self.note_result(Tag(cancelled.tag), Some(CallFault::Timeout), inbox.now);
        }
        self.finish(Tag(cancelled.tag), inbox, |_| Err(failure))
    }

    /// Handles a `Refused` frame, which reports that the agent did not start a call.
    pub(crate) fn refused(&mut self, refused: device::Refused, mut inbox: FrameContext<'_>) -> FrameStatus {
        if is_probe(Tag(refused.tag)) {
            if refused.reason() == device::RefusedReason::StaleEpoch {
                self.live.status.leave();
            }
            let end = Self::refused_probe(refused.reason());
            return self.probed(end, inbox.now, inbox.outbox, inbox.effects);
        }
        if refused.reason() == device::RefusedReason::Busy && self.requeue(Tag(refused.tag), &mut inbox) {
            return FrameStatus::Expected;
        }
        let failure =
            failures::refused(refused.reason(), shortened(refused.message, limits::ERROR_MESSAGE_BYTES));
        self.finish(Tag(refused.tag), inbox, |_| Err(failure))
    }

    pub(crate) fn finish(
        &mut self,
        tag: Tag,
        inbox: FrameContext<'_>,
        answer: impl FnOnce(crate::model::delivery::DeviceTimings) -> DeliveryResult,
    ) -> FrameStatus {
        // Discard any unsent chunks of the call's payload.
        inbox.outbox.drop_payload((self.live.slot, tag));
        self.drop_result(tag, inbox.receiving);
        let finished = self.device.finish(tag, inbox.now);
        let status = if finished.is_some() { FrameStatus::Expected } else { FrameStatus::Late };
        if let Some((reply, timings)) = finished {
            inbox.effects.answer(reply, answer(timings).map_err(|failure| self.name(failure)));
        }
        self.promote(inbox.now, inbox.outbox, inbox.effects);
        status
    }

    /// Handles the result of a call from an earlier connection.
    fn replayed(&mut self, mut result: DeviceResult, inbox: FrameContext<'_>) -> FrameStatus {
        // Only one chunked result with tag 0 may be in progress. Unchunked results are still
        // allowed, because they can overtake a chunked result that is waiting for credit.
        if self.replay.is_some() && result.missing() > 0 {
            return FrameStatus::Invalid(
                "a chunked result with tag 0 started before the previous one was complete",
            );
        }
        let Some(call) = result.previous.as_deref().copied() else { return FrameStatus::Late };
        if is_too_large(&result, inbox.max_payload_bytes) {
            let message = "the device's reply exceeds the size limit";
            let failure = Failure::new(Reason::PayloadTooLarge, Outcome::Executed, message);
            return self.replayed_answer(call, Err(failure), inbox);
        }
        if result.missing() == 0 {
            let payload = std::mem::take(&mut result.payload).into();
            return self.replayed_whole(call, result, payload, inbox);
        }
        if inbox.receiving.begin((self.live.slot, Tag(0)), result.missing(), inbox.outbox.flow()).is_err() {
            let message = "too many large replies are being received on the device's connection";
            let failure = Failure::new(Reason::Overloaded, Outcome::Executed, message);
            return self.replayed_answer(call, Err(failure), inbox);
        }
        let assembly = Assembly::new(std::mem::take(&mut result.payload), result.payload_bytes);
        let charge = inbox.memory.charge(assembly.received());
        self.replay = Some(Box::new(Replay { call, result, assembly, charge }));
        FrameStatus::Expected
    }

    fn replayed_chunk(&mut self, chunk: device::Chunk, inbox: FrameContext<'_>) -> FrameStatus {
        let Some(Replay { assembly, charge, .. }) = self.replay.as_deref_mut() else {
            return FrameStatus::Late;
        };
        charge.resize(assembly.received() + chunk.data.len() as u64);
        match assembly.push(chunk.data, chunk.last) {
            Assembled::Partly => FrameStatus::Expected,
            Assembled::Mismatch => {
                FrameStatus::Invalid("a result's chunks do not add up to its payload_bytes")
            }
            Assembled::Whole => {
                let Some(replay) = self.replay.take() else { return FrameStatus::Late };
                let Replay { call, result, assembly, .. } = *replay;
                inbox.receiving.end((self.live.slot, Tag(0)));
                self.replayed_whole(call, result, assembly.into_payload(), inbox)
            }
        }
    }

    fn replayed_whole(
        &mut self,
        call: PreviousCall,
        result: DeviceResult,
        payload: Payload,
        inbox: FrameContext<'_>,
    ) -> FrameStatus {
        let answer = match result.error {
            Some(error) => Err((*error).into()),
            None => Ok(DeviceReply {
                payload,
                headers: result.headers,
                device_id: self.live.key.device.clone(),
                epoch: call.epoch,
                timings: DeviceTimings::default(),
                through: None,
            }),
        };
        self.replayed_answer(call, answer, inbox)
    }

    /// Completes a call from an earlier connection if it belongs to this session, and otherwise
    /// routes its result to the origin.
    fn replayed_answer(
        &mut self,
        call: PreviousCall,
        answer: DeliveryResult,
        inbox: FrameContext<'_>,
    ) -> FrameStatus {
        let PreviousCall { token, epoch } = call;
        if let Some(tag) = self.device.tag_of(token) {
            return self.finish(tag, inbox, |timings| answer.map(|reply| DeviceReply { timings, ..reply }));
        }
        let Some(resume_report) = &self.live.resume_report else { return FrameStatus::Late };
        self.device.release(token, resume_report);
        let answer = answer.map_err(|failure| self.name(failure));
        let replayed = LateResult { token, device: self.live.key.clone(), epoch, answer };
        inbox.effects.requests.push(Request::PassOn(Box::new(replayed)));
        self.promote(inbox.now, inbox.outbox, inbox.effects);
        FrameStatus::Expected
    }

    /// Fails the calls of a previous session that an incomplete resume report left undecided.
    pub(crate) fn missing(&self, missing: &device::Missing, effects: &mut Effects) -> FrameStatus {
        if missing.tokens.len() > limits::RESEND_TOKENS {
            return FrameStatus::Invalid("a Missing frame has more tokens than a Resend frame");
        }
        let Some(resume_report) = &self.live.resume_report else { return FrameStatus::Late };
        let tokens = missing.tokens.iter().filter_map(|token| CallToken::from_bytes(token));
        // The result of a listed call may still be in transit after the agent has evicted its record.
        for token in tokens.filter(|token| !resume_report.lists(*token)) {
            let answer = Err(self.name(failures::session_ended(EndCause::Lost, Outcome::Unknown)));
            let late =
                LateResult { token, device: self.live.key.clone(), epoch: Epoch(missing.epoch), answer };
            effects.requests.push(Request::PassOn(Box::new(late)));
        }
        FrameStatus::Expected
    }

    pub(crate) fn drop_replay(&mut self, receiving: &mut ReceiveCredit<PayloadKey>) {
        if self.replay.take().is_some() {
            receiving.end((self.live.slot, Tag(0)));
        }
    }
}

/// Returns `true` if the payload exceeds the limit or the headers would not fit into a link packet.
fn is_too_large(result: &DeviceResult, max_payload_bytes: u64) -> bool {
    let payload = result.payload_bytes.max(result.payload.len() as u64);
    payload > max_payload_bytes || result.headers.bytes() > limits::REPLY_HEADERS_BYTES
}
