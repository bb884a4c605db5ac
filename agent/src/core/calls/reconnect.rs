//! Calls that outlive their connection: listing them in the next `Attach`, replaying their results
//! and cancelling them by token.

use std::{collections::HashSet, time::Duration};

use bytes::Bytes;
use rollcall_proto::device as wire;
use rollcall_session::{ReceiveCredit, limits::CHUNK_BYTES};

use super::{CallRef, Calls, ConnectionId, Effect, Entry, Permit, Stage, idempotent::Executions, stopped};
use crate::{
    core::{
        call_result::{CallResult, ResultEncoder},
        ended_calls::EndedCalls,
        input::CallId,
        replay_buffer::{Replay, ReplayBuffer},
    },
    limits,
};

impl Default for Calls {
    fn default() -> Self {
        let mut calls = Self {
            table: Default::default(),
            tags: Default::default(),
            busy: Default::default(),
            checked: Default::default(),
            stream_requests: Default::default(),
            streams: Default::default(),
            replay_buffer: ReplayBuffer::default(),
            unacknowledged: Default::default(),
            ended_calls: EndedCalls::default(),
            large_replays: Vec::new(),
            results: ResultEncoder::default(),
            awaited_for: Duration::ZERO,
            executions: Executions::default(),
            receive_credit: ReceiveCredit::new(limits::RECEIVE_CREDIT_BYTES),
            last: 0,
        };
        calls.remember_for(limits::HEARTBEAT_INTERVAL, limits::RESUME_WINDOW);
        calls
    }
}

impl Calls {
    /// Sets how long sent results and tokens are retained, from the node's heartbeat interval and
    /// resume window.
    pub(crate) fn remember_for(&mut self, heartbeat: Duration, window: Duration) {
        self.awaited_for = heartbeat * limits::NOTICED_INTERVALS + window;
    }

    /// Fills in the `running`, `finished` and `gone` call lists of `attach` for `device`.
    pub(crate) fn list(&mut self, device: usize, now: Duration, attach: &mut wire::Attach) {
        self.expire(now);
        self.large_replays.retain(|(owner, _)| *owner != device);
        attach.running = self.running(device);
        let in_transit = self.unacknowledged.values().flat_map(|results| results.iter());
        let in_transit = in_transit.filter(|(of, _)| *of == device).map(|(_, result)| &result.token);
        attach.finished = self.replay_buffer.tokens(device).chain(in_transit).map(Bytes::from).collect();
        let mut named: HashSet<&[u8]> =
            attach.running.iter().chain(&attach.finished).map(|token| &token[..]).collect();
        let gone = self.ended_calls.tokens(device).filter(|token| named.insert(&token[..]));
        attach.gone = gone.map(Bytes::from).collect();
        attach.lists_all = self.ended_calls.is_complete(now);
    }

    /// Returns those of `tokens` that [`Self::list`] would not list.
    pub(crate) fn unknown(&self, device: usize, tokens: &[Bytes]) -> Vec<Bytes> {
        let running = self.running(device);
        let in_transit = self.unacknowledged.values().flat_map(|results| results.iter());
        let ended = in_transit
            .map(|(_, result)| &result.token)
            .chain(self.replay_buffer.tokens(device))
            .chain(self.ended_calls.tokens(device));
        let known: HashSet<&[u8]> =
            running.iter().map(|token| &token[..]).chain(ended.map(|token| &token[..])).collect();
        tokens.iter().filter(|token| !known.contains(&token[..])).cloned().collect()
    }

    /// Returns the buffered results of `device` to resend on `connection`, and keeps them as sent.
    pub(crate) fn replay(
        &mut self,
        device: usize,
        connection: ConnectionId,
        which: Replay<'_>,
    ) -> Vec<CallResult> {
        let results = self.replay_buffer.take(device, which);
        results.iter().for_each(|result| self.keep_sent(connection, device, result.clone()));
        let large = results.iter().filter(|result| result.body.len() > CHUNK_BYTES);
        self.large_replays.extend(large.map(|result| (device, result.token.clone())));
        results
    }

    /// Cancels a call that arrived on an earlier connection.
    pub(crate) fn cancel_by_token(
        &mut self,
        token: &Bytes,
        home: (ConnectionId, u32),
        device: usize,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        self.cancel_opened_stream_by_token(device, token, out);
        let asks = |asked: &CallRef| asked.route.is_none() && asked.token[..] == token[..];
        let mine = |(_, entry): &(&CallId, &mut Entry)| {
            entry.device == device && (asks(&entry.asked) || entry.joined.iter().any(asks))
        };
        let Some((id, entry)) = self.table.iter_mut().find(mine) else { return };
        if !matches!(entry.stage, Stage::Running) {
            return;
        }
        if let Some(other) = entry.joined.pop() {
            // Other callers are waiting for this execution, so keep the handler running.
            let left = match entry.joined.iter().position(asks) {
                _ if asks(&other) => other,
                Some(at) => std::mem::replace(&mut entry.joined[at], other),
                None => std::mem::replace(&mut entry.asked, other),
            };
            return out.extend(stopped(&left, Some(home)));
        }
        let id = *id;
        entry.stage = Stage::Stopping;
        self.forget(id, now);
        out.push(Effect::Abort(id));
    }

    /// Returns the tokens of a device's calls that are running, being aborted, or have a result
    /// queued on another connection.
    fn running(&self, device: usize) -> Vec<Bytes> {
        let mine = |entry: &&Entry| {
            entry.device == device
                && entry.permit != Permit::StreamRequest
                && !matches!(entry.stage, Stage::Receiving(_))
        };
        let asked = |entry: &'_ Entry| -> Vec<Bytes> {
            let all = std::iter::once(&entry.asked).chain(&entry.joined);
            all.map(|asked| Bytes::from(&asked.token)).filter(|token| !token.is_empty()).collect()
        };
        self.table.values().filter(mine).flat_map(asked).collect()
    }
}
