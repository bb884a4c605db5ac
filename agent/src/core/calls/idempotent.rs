//! Deduplication of idempotent calls.
//!
//! Calls are keyed by device and request id. A retry joins the running execution or receives the
//! stored result. It is refused if its action or payload differs, or if the result was evicted.

use std::{sync::Arc, time::Duration};

use rollcall_proto::device::{self as wire, RefusedReason, attach_request::Frame};
use rollcall_session::{
    Begun, Bounds, Digest, Ending, ExecutionId, IdempotencyTable, Known, Refusal, call_digest,
    scoped_request_id,
};

use super::{Calls, Permit, Route, Stage, refused, stopped};
use crate::{
    core::{
        call_result::{CallResult, ResultBody},
        effect::Effect,
        incoming_call::IncomingCall,
        input::{CallId, ConnectionId},
        token::Token,
    },
    limits,
};

/// The identifiers that a node assigned to a call.
#[derive(Debug)]
pub(super) struct CallRef {
    /// `None` after the connection is lost.
    pub(super) route: Option<Route>,
    pub(super) token: Token,
    pub(super) epoch: u64,
}

impl CallRef {
    pub(super) fn new(route: Route, call: &IncomingCall) -> Self {
        Self { route: Some(route), token: call.token.clone(), epoch: call.epoch }
    }

    /// Addresses `body` to this call.
    pub(super) fn result(&self, body: ResultBody) -> CallResult {
        let tag = self.route.map_or(0, |route| route.tag);
        CallResult { tag, token: self.token.clone(), epoch: self.epoch, body }
    }
}

impl Calls {
    /// Starts the handler of a call that has its complete payload and is not a retry.
    pub(super) fn start(
        &mut self,
        id: CallId,
        call: Box<IncomingCall>,
        idempotent: Option<IdempotentCall>,
        deadline: Option<Duration>,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        let Some(entry) = self.table.get_mut(&id) else { return };
        let device = entry.device;
        if entry.permit == Permit::StreamRequest {
            entry.stage = Stage::Held;
            return self.stream_request(id, device, *call, deadline, now, out);
        }
        entry.execution = idempotent.and_then(|call| call.begin(&mut self.executions, id, now));
        if let Some(route) = entry.asked.route {
            report_start(&call, route, out);
        }
        if let Some(opening) = &call.opening {
            self.expect_stream(id, device, &call, **opening, deadline);
        }
        out.push(Effect::Start(id, device, call, deadline));
    }

    /// Returns whether there is a record of an earlier call with the same key.
    pub(super) fn is_known(&mut self, same: &IdempotentCall, now: Duration) -> bool {
        self.executions.of(same.is_command).find(&same.key, same.digest, now).is_some()
    }

    /// Handles a retry by sending the stored result, joining the running execution or refusing the
    /// call. Returns false if the call is not a retry and needs a handler.
    pub(super) fn is_answered(
        &mut self,
        same: &IdempotentCall,
        route: Route,
        call: &IncomingCall,
        now: Duration,
        out: &mut Vec<Effect>,
    ) -> bool {
        let (reason, message) = match self.executions.of(same.is_command).find(&same.key, same.digest, now) {
            None => return false,
            Some(Known::Answered(body)) => {
                let result = CallRef::new(route, call).result(body.clone());
                out.push(Effect::Reply(route.connection, route.slot, None, result));
                return true;
            }
            Some(Known::Running(id)) => match id.copied().and_then(|id| Some((id, self.table.get_mut(&id)?)))
            {
                Some((id, entry)) if entry.joined.len() < limits::JOINED_CALLS => {
                    entry.joined.push(CallRef::new(route, call));
                    self.tags.insert(route, id);
                    report_start(call, route, out);
                    return true;
                }
                Some(_) | None => (
                    RefusedReason::Busy,
                    "too many calls with this request ID are waiting for the same execution",
                ),
            },
            Some(Known::Refused(Refusal::Conflict)) => (
                RefusedReason::RequestIdConflict,
                "the request ID was already used for this device with a different action or payload",
            ),
            Some(Known::Refused(Refusal::Lost)) => (
                RefusedReason::ReplyLost,
                "the call was already executed, but its stored reply has been evicted",
            ),
            Some(Known::Refused(Refusal::Crowded)) => (
                RefusedReason::Busy,
                "too many calls with this request ID are waiting for the same execution",
            ),
        };
        out.push(refused(route, reason, message.to_owned()));
        true
    }

    /// Completes a call that holds no permit. Sends the result, or buffers it if the device is
    /// disconnected. If `body` is `None`, reports that the handler was aborted.
    pub(super) fn answer(
        &mut self,
        device: usize,
        asked: CallRef,
        body: Option<ResultBody>,
        home: Option<(ConnectionId, u32)>,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        let Some(body) = body else { return out.extend(stopped(&asked, home)) };
        let result = asked.result(body);
        match asked.route.map(|route| (route.connection, route.slot)).or(home) {
            Some((connection, slot)) => {
                out.push(Effect::Reply(connection, slot, None, result.clone()));
                self.keep_sent(connection, device, result);
            }
            None => self.replay_buffer.unsent(device, result, now),
        }
    }

    /// Discards the idempotency record of an aborted execution, so that a retry runs the handler
    /// again.
    pub(super) fn forget(&mut self, id: CallId, now: Duration) {
        if let Some(execution) = self.table.get_mut(&id).and_then(|entry| entry.execution.take()) {
            execution.end(&mut self.executions, None, now);
        }
    }
}

/// Sends `Started` if the node requested it.
fn report_start(call: &IncomingCall, route: Route, out: &mut Vec<Effect>) {
    if call.report_start {
        let started = wire::Started { tag: route.tag };
        out.push(Effect::send(route.connection, route.slot, Frame::Started(started)));
    }
}

/// The device index and request id of an idempotent call. Shared by several maps.
type Key = (usize, Arc<str>);

/// Running and recently finished idempotent calls. Joined calls are kept in the call table instead,
/// where they can be found by tag or token.
type Table = IdempotencyTable<Key, (), ResultBody, CallId, Duration>;

/// Idempotency records, in two tables with different retention periods.
#[derive(Debug)]
pub(super) struct Executions {
    calls: Table,
    /// Records of device commands. They are retained for longer, because the cluster redelivers a
    /// command when the device reconnects, which can be much later.
    commands: Table,
}

impl Default for Executions {
    fn default() -> Self {
        let (bytes, names, age) =
            (limits::IDEMPOTENT_BYTES, limits::IDEMPOTENT_CALLS, limits::IDEMPOTENT_FOR);
        let calls = Bounds { bytes, names, age, waiters: 1 };
        let commands = Bounds {
            bytes: limits::COMMAND_RESULT_BYTES,
            names: limits::COMMANDS_KNOWN,
            age: limits::COMMANDS_KNOWN_FOR,
            ..calls
        };
        Self { calls: IdempotencyTable::new(calls), commands: IdempotencyTable::new(commands) }
    }
}

impl Executions {
    fn of(&mut self, is_command: bool) -> &mut Table {
        if is_command { &mut self.commands } else { &mut self.calls }
    }

    /// Removes expired records.
    pub(super) fn expire(&mut self, now: Duration) {
        self.calls.expire(now);
        self.commands.expire(now);
    }
}

/// The identity of an idempotent call.
#[derive(Debug)]
pub(super) struct IdempotentCall {
    key: Key,
    digest: Digest,
    /// True for a device command, the only kind of call for which nodes set `report_start`.
    is_command: bool,
}

impl IdempotentCall {
    /// Returns the identity of `call`, or `None` if it is not idempotent. The payload must be
    /// complete.
    pub(super) fn of(device: usize, call: &IncomingCall) -> Option<Self> {
        // A command's ID is unique, and a node of 0.3.0 resends it without its caller.
        let caller = if call.report_start { "" } else { &call.caller };
        (call.idempotent && !call.request_id.is_empty()).then(|| Self {
            key: (device, scoped_request_id(caller, &call.request_id).into()),
            digest: call_digest(&call.action, [&call.payload[..]]),
            is_command: call.report_start,
        })
    }

    fn begin(self, executions: &mut Executions, call: CallId, now: Duration) -> Option<Box<Execution>> {
        let Self { key, digest, is_command } = self;
        let executions = executions.of(is_command);
        let Begun::Execute(id, _) = executions.begin(key.clone(), digest, (), now) else { return None };
        executions.started(&key, id, call);
        Some(Box::new(Execution { key, is_command, id }))
    }
}

/// A handle to the idempotency record of a running call.
#[derive(Debug)]
pub(super) struct Execution {
    key: Key,
    is_command: bool,
    id: ExecutionId,
}

impl Execution {
    /// Stores the result. If `body` is `None`, removes the record so that a retry runs the handler
    /// again.
    pub(super) fn end(self, executions: &mut Executions, body: Option<&ResultBody>, now: Duration) {
        let ending = match body {
            Some(body) => Ending::Executed(body.detached(), body.len() as u64),
            None => Ending::Void,
        };
        executions.of(self.is_command).finish(&self.key, self.id, ending, now);
    }
}
