//! Turns a device's replies into the results of its calls.
//!
//! Incomplete replies belong to a running call and are freed with it, so the device's capacity
//! bounds their number. A reply that is malformed or too large fails only its own call.

use tokio::time::Instant;

use super::{
    Effects, Session, UnknownActions,
    calls::{Kind, RunningCall},
    fragments::Fragment,
};
use crate::{
    api::sekiro::devices::reply::{Content, DeviceReply},
    limits::SEKIRO_PARTS_BYTES,
};

/// Why a reply is dropped when the session's buffer is exhausted.
pub(super) const BUFFER_FULL: &str = "the device's incomplete replies exceed its reply buffer";

impl Session {
    /// Handles a reply, or one part of a streamed reply.
    pub(super) fn answered(
        &mut self,
        number: i32,
        mut answer: DeviceReply,
        has_more: bool,
        now: Instant,
        effects: &mut Effects,
    ) {
        let Some(call) = self.calls.get_mut(&number) else {
            return self.parts.arrived(number, answer, has_more, now, effects);
        };
        // Callers that use Rollcall's own API receive a streamed reply in one piece.
        if let Kind::Plain(parts) = &mut call.kind
            && (has_more || parts.is_some())
        {
            let part = match answer.into_part() {
                Ok(part) => part,
                Err(message) => return self.fail(number, message, effects),
            };
            let (data, content_type) = parts.get_or_insert_with(|| (Vec::new(), part.content_type));
            let bytes = data.len() + part.payload.len();
            if bytes > SEKIRO_PARTS_BYTES {
                let reason = format!("the parts of the reply exceed {SEKIRO_PARTS_BYTES} bytes");
                return self.reject(number, reason, effects);
            }
            if call.memory.resize(bytes as u64).is_err() {
                return self.reject(number, BUFFER_FULL.to_owned(), effects);
            }
            data.extend_from_slice(&part.payload);
            if has_more {
                return;
            }
            answer =
                DeviceReply::Packet { content_type: content_type.clone(), data: std::mem::take(data).into() };
        }
        let Some(RunningCall { name, kind, .. }) = self.finish(number, effects) else { return };
        match kind {
            Kind::Marked(mark) => {
                if has_more && let Err(reason) = self.parts.begin(number, mark.name, &self.buffer, now) {
                    effects.problem = Some(reason.clone());
                    return name.fail(reason, effects);
                }
                name.reply(answer.into_written(has_more), effects);
            }
            Kind::Plain(_) | Kind::Health(_) => match answer.into_result() {
                Ok(content) => name.reply(content, effects),
                Err(message) => name.fail(message, effects),
            },
        }
    }

    /// Handles a fragment of a WebSocket device's reply. The fragment is dropped if its call has
    /// ended.
    pub(super) fn fragment(&mut self, number: i32, fragment: Fragment, now: Instant, effects: &mut Effects) {
        let Some(call) = self.calls.get_mut(&number) else { return };
        match call.fragments.push(fragment, self.message_bytes) {
            Ok(Some(reply)) => self.answered(number, DeviceReply::Page(reply), false, now, effects),
            Ok(None) => {
                if call.memory.resize(call.fragments.memory() as u64).is_err() {
                    self.reject(number, BUFFER_FULL.to_owned(), effects);
                }
            }
            Err(reason) => self.reject(number, reason, effects),
        }
    }

    /// Fails a call whose reply the node cannot accept, and logs the reason.
    pub(super) fn reject(&mut self, number: i32, reason: String, effects: &mut Effects) {
        effects.problem = Some(reason.clone());
        self.fail(number, reason, effects);
    }

    /// Fails a call, or the rest of its streamed reply.
    pub(super) fn fail(&mut self, number: i32, reason: String, effects: &mut Effects) {
        if !self.calls.contains_key(&number) {
            self.parts.broken(number, reason, effects);
        } else if let Some(call) = self.finish(number, effects) {
            call.name.fail(reason, effects);
        }
    }

    /// Removes a call that the device has replied to. Returns it if a caller awaits the result.
    fn finish(&mut self, number: i32, effects: &mut Effects) -> Option<RunningCall> {
        let call = self.calls.remove(&number)?;
        self.silent_calls = 0;
        if call.cancelled.is_some() {
            call.name.cancelled(true, effects);
            return None;
        }
        if let Kind::Health(_) = call.kind {
            self.unknown_actions = UnknownActions::Answered;
            call.name.reply(Content::default(), effects);
            return None;
        }
        Some(call)
    }
}
