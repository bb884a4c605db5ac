//! Reassembly and flow control of chunked call payloads.

use std::time::Duration;

use rollcall_proto::device::{self as wire, RefusedReason, attach_request::Frame};
use rollcall_session::{Assembled, Assembly};

use super::{Calls, Effect, IdempotentCall, IncomingCall, Route, Stage, refused};

/// A call whose payload is incomplete.
#[derive(Debug)]
pub(super) struct PartialCall {
    /// The call, with its payload moved to `payload`.
    call: Box<IncomingCall>,
    payload: Assembly,
    deadline: Option<Duration>,
}

impl PartialCall {
    /// Starts reassembly with the first part of the payload, taken from `call`.
    pub(super) fn new(mut call: Box<IncomingCall>, deadline: Option<Duration>) -> Self {
        let payload = Assembly::new(std::mem::take(&mut call.payload), call.payload_bytes);
        Self { call, payload, deadline }
    }
}

/// The chunks of a payload do not add up to the announced length.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mismatch;

impl Calls {
    /// Appends a chunk to a call's payload, and starts the handler if the payload is complete.
    pub(crate) fn chunk(
        &mut self,
        route: Route,
        chunk: wire::Chunk,
        now: Duration,
        out: &mut Vec<Effect>,
    ) -> Result<(), Mismatch> {
        // Ignore chunks that were already in flight when the call was refused or cancelled.
        let Some(&id) = self.tags.get(&route) else { return Ok(()) };
        let Some(entry) = self.table.get_mut(&id) else { return Ok(()) };
        let Stage::Receiving(partial) = &mut entry.stage else { return Err(Mismatch) };
        match partial.payload.push(chunk.data, chunk.last) {
            Assembled::Partly => return Ok(()),
            Assembled::Mismatch => return Err(Mismatch),
            Assembled::Whole => {}
        }
        let device = entry.device;
        let Stage::Receiving(partial) = std::mem::replace(&mut entry.stage, Stage::Running) else {
            return Ok(());
        };
        let PartialCall { mut call, payload, deadline } = *partial;
        self.receive_credit.end(id);
        if deadline.is_some_and(|deadline| deadline <= now) {
            self.remove(id);
            out.push(refused(
                route,
                RefusedReason::Expired,
                "the deadline passed before the handler started".into(),
            ));
            return Ok(());
        }
        call.payload = payload.into_payload().into_bytes();
        let idempotent = IdempotentCall::of(device, &call);
        if let Some(same) = idempotent.as_ref().filter(|same| self.is_known(same, now)) {
            // Release the permit and the tag before joining the original execution.
            self.remove(id);
            self.is_answered(same, route, &call, now, out);
            return Ok(());
        }
        self.start(id, call, idempotent, deadline, now, out);
        Ok(())
    }

    /// Sends `Credit` frames for payloads that have been granted more receive credit.
    pub(crate) fn give_credit(&mut self, out: &mut Vec<Effect>) {
        while let Some((id, bytes)) = self.receive_credit.next_credit() {
            if let Some(Route { connection, slot, tag }) =
                self.table.get(&id).and_then(|entry| entry.asked.route)
            {
                let credit = wire::Credit { tag, bytes, messages: 0 };
                out.push(Effect::send(connection, slot, Frame::Credit(credit)));
            }
        }
    }
}
