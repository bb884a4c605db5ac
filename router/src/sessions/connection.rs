//! A device connection, shared by its transport, callers and the sweeper.
//!
//! [`Connection`] wraps the protocol state machine, [`State`], in a mutex. Each operation locks it
//! for one step. The step collects its side effects in [`Effects`], which run after the lock is
//! released, so that no caller is ever invoked under the lock. Only the session table is updated
//! before, so that it never disagrees with the connection.
//!
//! A transport uses the connection through two handles: `DeviceConnection` for incoming frames and
//! `OutgoingFrames` for outgoing ones.

mod call_pacer;
pub(crate) mod device_connection;
pub(crate) mod effects;
pub(crate) mod host;
pub(crate) mod incoming;
mod liveness;
pub(crate) mod outgoing;
pub(crate) mod outgoing_frame;
mod result_window;
pub(crate) mod slot;
pub(crate) mod state;
pub(crate) mod transport;

use std::{
    ops::ControlFlow,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use compact_str::CompactString;
use rollcall_proto::device::{self, CloseCode};
use rollcall_registry::model::{ids::Epoch, profile::Profile, session_end::CredentialEnd};
use tokio::{sync::Notify, time::Instant};

use self::{
    effects::Effects,
    host::{Host, Request},
    incoming::IncomingFrame,
    outgoing_frame::OutgoingFrame,
    slot::{DeliveryOptions, PayloadKey},
    state::{State, Supersession, Sweep, WriteStep},
    transport::{DeviceTransport, TransportEnd},
};
use super::{
    device::{Start, calls::Tag},
    failures::CancelReason,
    live_device::LiveSession,
    report::SessionReport,
    resume_report::ResumeReport,
    table::{Applied, transition::Event},
    ticket::SessionCall,
};
use crate::{
    context::RouterContext,
    load::reply_memory::Reservation,
    model::{
        call_filter::CallFilter,
        call_token::CallToken,
        delivery::{Delivery, DeliveryResult, ReplyTo},
        outcome::Failure,
    },
    sync::Mutex,
};

pub(crate) struct Connection {
    /// Unique on this node. Newer connections have higher IDs.
    pub(crate) id: u64,
    pub(crate) remote_addr: Box<str>,
    /// Notified when the connection has ended and the transport should close.
    pub(crate) over: Notify,
    host: Arc<dyn Host>,
    state: Mutex<State>,
}

// `Connection` and the two reference counts of its `Arc` must fit the allocator's 640-byte size
// class.
#[cfg(not(test))]
#[cfg(target_os = "linux")]
const _: () = assert!(size_of::<Connection>() <= 640 - 2 * size_of::<usize>());

/// Maps `id` to a number from 0 to 1 so that consecutive IDs are spread evenly (a Weyl sequence
/// based on the golden ratio).
fn evenly(id: u64) -> f64 {
    id.wrapping_mul(0x9e37_79b9_7f4a_7c15) as f64 / u64::MAX as f64
}

impl Connection {
    pub(crate) fn new(
        id: u64,
        remote_addr: CompactString,
        host: Arc<dyn Host>,
        context: Arc<RouterContext>,
        transport: DeviceTransport,
    ) -> Self {
        let quiet = transport.heartbeat.mul_f64(evenly(id));
        let state = Mutex::new(State::new(context, transport, Instant::now(), quiet));
        Self { id, remote_addr: remote_addr.into(), over: Notify::new(), host, state }
    }

    /// Runs `step` under the lock, then runs its effects.
    fn step<T>(self: &Arc<Self>, step: impl FnOnce(&mut State, Instant, &mut Effects) -> T) -> T {
        let now = Instant::now();
        self.timeless_step(|| now, |state, effects| step(state, now, effects))
    }

    /// Like [`Self::step`], but reads the clock only if needed.
    fn timeless_step<T>(
        self: &Arc<Self>,
        now: impl FnOnce() -> Instant,
        step: impl FnOnce(&mut State, &mut Effects) -> T,
    ) -> T {
        let mut effects = Effects::default();
        let (value, ending) = {
            let mut state = self.state.lock();
            let value = step(&mut state, &mut effects);
            state.settle(now, &mut effects);
            if !effects.changes.is_empty() {
                self.update_table(&state, &mut effects);
            }
            (value, state.is_ending())
        };
        for request in effects.run() {
            self.host.request(self, request);
        }
        if ending {
            self.over.notify_one();
        }
        value
    }

    /// Applies a step's changes to the session table. The caller must hold the lock.
    #[cold]
    fn update_table(&self, state: &State, effects: &mut Effects) {
        for (epoch, event) in effects.changes.drain(..) {
            if let Event::Lost(live, _) | Event::Closed(live, _) = &event {
                live.status.note_silence(state.silence(Instant::now()));
            }
            if let Applied::MustClose(device, ending) = self.host.apply(epoch, event) {
                effects.requests.push(Request::CloseInRegistry(device, epoch, ending));
            }
        }
    }

    /// Processes a batch of frames from the agent. Returns `false` once the connection is closing.
    pub(crate) fn receive(self: &Arc<Self>, frames: &mut Vec<IncomingFrame>) -> bool {
        // `Hello` is valid only as the very first frame.
        let welcome = frames.first().is_some_and(IncomingFrame::is_hello).then(|| self.host.welcome());
        self.step(|state, now, effects| {
            effects.reserve(frames.len());
            state.receive(frames, welcome, now, effects);
            !state.is_ending()
        })
    }

    /// See [`State::opened`].
    pub(crate) fn opened(self: &Arc<Self>, opening: u64, live: Arc<LiveSession>, attached: device::Attached) {
        self.step(|state, now, effects| state.opened(opening, live, attached, now, effects));
    }

    /// See [`State::not_opened`].
    pub(crate) fn not_opened(self: &Arc<Self>, slot: u32, opening: u64, refused: device::AttachRefused) {
        self.step(|state, _, _| state.not_opened(slot, opening, refused));
    }

    /// See [`State::updated`].
    pub(crate) fn updated(
        self: &Arc<Self>,
        live: &LiveSession,
        own: Arc<Profile>,
        profile: Arc<Profile>,
        number: u64,
    ) -> bool {
        self.step(|state, now, effects| state.updated(live, (own, profile), number, now, effects))
    }

    /// See [`State::reassigned`].
    pub(crate) fn reassigned(self: &Arc<Self>, live: &LiveSession, profile: Arc<Profile>) -> bool {
        self.step(|state, now, effects| state.reassigned(live, None, profile, now, effects))
    }

    /// See [`State::renewed`].
    pub(crate) fn renewed(
        self: &Arc<Self>,
        previous: Epoch,
        live: Arc<LiveSession>,
        attached: device::Attached,
    ) -> bool {
        self.step(|state, now, effects| state.renewed(previous, live, attached, now, effects))
    }

    /// See [`State::probe`].
    pub(crate) fn probe(self: &Arc<Self>) {
        self.step(|state, now, _| state.probe(now));
    }

    /// Hands a call to the session `live` without waiting. On refusal, returns `reply` with the
    /// failure.
    pub(crate) fn deliver(
        live: Arc<LiveSession>,
        delivery: impl FnOnce() -> Box<Delivery>,
        terms: DeliveryOptions<'_>,
        reply: ReplyTo,
    ) -> Result<SessionCall, (ReplyTo, Failure)> {
        let deliver = |state: &mut State, _: &mut Effects| state.deliver(&live, delivery, terms, reply);
        let tag = live.connection.timeless_step(Instant::now, deliver)?;
        Ok(SessionCall { live, tag })
    }

    /// See [`State::check_delivery`].
    pub(crate) fn check_delivery(&self, live: &LiveSession) -> Result<Start, Failure> {
        self.state.lock().check_delivery(live, Instant::now())
    }

    /// See [`OutgoingFrames::credential_ended`](outgoing::OutgoingFrames::credential_ended).
    pub(crate) fn credential_ended(&self, end: CredentialEnd) {
        self.state.lock().open_devices().for_each(|open| open.live.status.set_credential_end(Some(end)));
    }

    /// See [`DeviceConnection::set_unsubscribed`](device_connection::DeviceConnection::set_unsubscribed).
    pub(crate) fn set_unsubscribed(&self, unsubscribed: bool) {
        for open in self.state.lock().open_devices() {
            open.live.status.set_unsubscribed(unsubscribed);
            open.publish();
        }
    }

    /// See [`DeviceConnection::set_filter`](device_connection::DeviceConnection::set_filter).
    pub(crate) fn set_filter(self: &Arc<Self>, filter: Option<&Arc<dyn CallFilter>>) {
        self.step(|state, _, _| state.set_filter(filter));
    }

    /// See [`State::held_calls_due`].
    pub(crate) fn held_calls_due(self: &Arc<Self>, due: Instant) {
        self.step(|state, _, _| state.held_calls_due(due));
    }

    /// Cancels a call. The caller gets a failure immediately, and the device gets a `Cancel` frame
    /// if the call was already sent.
    pub(crate) fn cancel(self: &Arc<Self>, live: &LiveSession, tag: Tag, why: CancelReason) {
        let (mut connection, mut slot) = (Arc::clone(self), live.slot);
        let step = |connection: &Arc<Self>, slot| {
            connection.step(|state, now, effects| state.cancel((slot, live), tag, why, now, effects))
        };
        // If the session has moved, repeat the cancellation on its new connection. Each iteration
        // leads to a newer connection, so the loop terminates.
        while let Some((next, there)) = step(&connection, slot) {
            (connection, slot) = (next, there);
        }
    }

    /// See [`State::has_written`].
    pub(crate) fn has_written(&self, live: &LiveSession, tag: Tag) -> bool {
        self.state.lock().has_written(live, tag)
    }

    /// See [`State::answered_elsewhere`].
    pub(crate) fn answered_elsewhere(
        self: &Arc<Self>,
        live: &LiveSession,
        token: CallToken,
        answer: DeliveryResult,
    ) -> Option<DeliveryResult> {
        self.step(|state, now, effects| state.answered_elsewhere(live, token, answer, now, effects))
    }

    /// Moves the session `previous` onto this connection as `live`. Returns `false` if the session
    /// has ended or changed, or the attach was abandoned.
    pub(crate) fn adopt(
        self: &Arc<Self>,
        opening: u64,
        previous: &Arc<LiveSession>,
        live: &Arc<LiveSession>,
        attached: device::Attached,
        resume_report: &ResumeReport,
    ) -> bool {
        // Sessions move only to newer connections. The two locks below are therefore always
        // acquired in the same order, which prevents deadlock.
        if previous.connection.id >= self.id {
            return false;
        }
        let (now, mut effects) = (Instant::now(), Effects::default());
        let adopted = {
            let mut theirs = previous.connection.state.lock();
            let mut mine = self.state.lock();
            // The table decides last, because the registry can end the session without either lock.
            let resumed = Event::Resumed { from: previous.connection.id, session: Arc::clone(live) };
            let may_move = mine.awaits(live.slot, opening)
                && theirs.holds(previous)
                && self.host.apply(live.epoch, resumed) == Applied::Done;
            let open =
                may_move.then(|| theirs.hand_on(previous, (self, live.slot), now, &mut effects)).flatten();
            let adopted = open.is_some();
            if let Some(open) = open {
                mine.adopt(open, Arc::clone(live), attached, resume_report, now, &mut effects);
                mine.settle(|| now, &mut effects);
            }
            adopted
        };
        for request in effects.run() {
            self.host.request(self, request);
        }
        adopted
    }

    /// See [`State::audit`].
    pub(crate) fn audit(self: &Arc<Self>) -> usize {
        self.step(|state, _, effects| state.audit(effects))
    }

    /// Compares the table's entry for `live` with the session's location in this connection.
    pub(crate) fn audit_session(self: &Arc<Self>, live: &Arc<LiveSession>) {
        self.step(|state, _, effects| {
            effects.changes.push((live.epoch, Event::Audited(Arc::clone(live), state.location(live))));
        });
    }

    /// See [`State::report`].
    pub(crate) fn report(&self, live: &LiveSession) -> Option<SessionReport> {
        self.state.lock().report(live, Instant::now())
    }

    /// See [`State::tick_detached`].
    pub(crate) fn tick_detached(self: &Arc<Self>, sweep: Sweep) {
        self.step(|state, now, effects| state.tick_detached(sweep, now, effects));
    }

    /// See [`State::superseded`].
    pub(crate) fn superseded(self: &Arc<Self>, live: &LiveSession, by: Supersession) {
        self.step(|state, now, effects| state.superseded(live, by, now, effects));
    }

    /// See [`State::close`].
    pub(crate) fn close(self: &Arc<Self>, live: &LiveSession, code: CloseCode, message: &str) {
        self.step(|state, now, effects| state.close(live, code, message.to_owned(), now, effects));
    }

    /// See [`State::tick`].
    pub(crate) fn tick(self: &Arc<Self>, sweep: Sweep) {
        self.step(|state, now, effects| state.tick(sweep, now, effects));
    }

    /// See [`State::ping_at_shortest_interval`].
    pub(crate) fn ping_at_shortest_interval(self: &Arc<Self>) {
        self.step(|state, now, _| state.ping_at_shortest_interval(now));
    }

    /// See [`State::check_silence`].
    pub(crate) fn check_silence(self: &Arc<Self>, sweep: Sweep) -> bool {
        self.step(|state, now, effects| state.check_silence(sweep, now, effects))
    }

    /// See [`State::reserved`].
    pub(crate) fn reserved(self: &Arc<Self>, key: PayloadKey, bytes: u64, reservation: Reservation) {
        self.step(|state, _, _| state.reserved(key, bytes, reservation));
    }

    /// See [`State::go_away`].
    pub(crate) fn go_away(
        self: &Arc<Self>,
        code: CloseCode,
        reconnect_after: Duration,
        prefer: &[String],
        message: &str,
    ) {
        self.step(|state, now, _| {
            state.go_away(code, reconnect_after, prefer.to_vec(), message.to_owned());
            state.measure_round_trip(now);
        });
    }

    /// See [`State::moves_as_new_instance`].
    pub(crate) fn moves_as_new_instance(&self) -> bool {
        self.state.lock().moves_as_new_instance()
    }

    /// See [`State::may_be_moving`].
    pub(crate) fn may_be_moving(&self, stalled: Duration) -> bool {
        self.state.lock().may_be_moving(stalled)
    }

    /// Returns `true` if the agent has been sent a `GoAway` asking it to move.
    pub(crate) fn was_sent_away(&self) -> bool {
        self.state.lock().was_sent_away()
    }

    /// Returns the number of open sessions on this connection.
    pub(crate) fn devices(&self) -> usize {
        self.state.lock().open_devices().count()
    }

    /// See [`State::stop_events`]. Returns whether events may still arrive.
    pub(crate) fn stop_events(self: &Arc<Self>, message: &str) -> bool {
        self.step(|state, _, effects| {
            state.stop_events(message, effects);
            state.awaits_events()
        })
    }

    /// See [`State::awaits_events`].
    pub(crate) fn awaits_events(&self) -> bool {
        self.state.lock().awaits_events()
    }

    /// See [`State::restart_resume_window`].
    pub(crate) fn restart_resume_window(self: &Arc<Self>, live: &LiveSession) {
        self.step(|state, now, _| state.restart_resume_window(live.epoch, now));
    }

    /// See [`State::retry_busy`].
    pub(crate) fn retry_busy(self: &Arc<Self>, slot: u32) {
        self.step(|state, now, effects| state.retry_busy(slot, now, effects));
    }

    /// See [`State::request_results`].
    pub(crate) fn request_results(self: &Arc<Self>, live: &LiveSession, epoch: Epoch, calls: &[CallToken]) {
        self.step(|state, _, _| state.request_results(live, epoch, calls));
    }

    /// See [`State::remembers_commands`].
    pub(crate) fn remembers_commands(&self) -> bool {
        self.state.lock().remembers_commands()
    }

    /// See [`State::cancel_marked`].
    pub(crate) fn cancel_marked(self: &Arc<Self>, live: &LiveSession, mark: u64) -> bool {
        self.step(|state, _, _| state.cancel_marked(live, mark))
    }

    /// See [`State::shut_down`].
    pub(crate) fn shut_down(self: &Arc<Self>, message: &str) {
        self.step(|state, _, effects| state.shut_down(message.to_owned(), effects));
    }

    /// See [`State::has_calls_to_finish`].
    pub(crate) fn has_calls_to_finish(&self) -> bool {
        self.state.lock().has_calls_to_finish()
    }

    /// See [`State::closed_by_agent`].
    pub(crate) fn closed_by_agent(self: &Arc<Self>) {
        self.step(|state, _, effects| state.closed_by_agent(effects));
    }

    /// See [`State::closed_by_transport`].
    pub(crate) fn closed_by_transport(self: &Arc<Self>, end: TransportEnd) {
        self.step(|state, _, effects| state.closed_by_transport(end, effects));
    }

    /// Detaches the sessions and unregisters the connection after its transport has closed.
    pub(crate) fn transport_lost(self: &Arc<Self>) {
        self.step(State::transport_lost);
        self.host.forget(self);
    }

    /// Returns the time since the last frame was received.
    pub(crate) fn silence(&self) -> Duration {
        self.state.lock().silence(Instant::now())
    }

    /// See [`State::expects_more_calls`].
    pub(crate) fn expects_more_calls(&self) -> bool {
        self.state.lock().expects_more_calls()
    }

    /// Passes ready frames to `write` until there are none left or it returns `Break`. Returns
    /// `None` once the connection has ended and all frames have been written.
    pub(crate) fn poll_frames(
        self: &Arc<Self>,
        cx: &Context<'_>,
        mut write: impl FnMut(OutgoingFrame) -> ControlFlow<()>,
    ) -> Poll<Option<()>> {
        let (mut step, mut effects) = (WriteStep::new(&*self.host, Instant::now()), Effects::default());
        let mut has_written = false;
        let end = loop {
            // Release the lock before calling `write`.
            let next = self.state.lock().poll_frame(cx, &mut step, &mut effects);
            match next {
                Poll::Ready(Some(frame)) => {
                    has_written = true;
                    if write(frame).is_break() {
                        break Poll::Ready(Some(()));
                    }
                }
                Poll::Ready(None) | Poll::Pending if has_written => break Poll::Ready(Some(())),
                Poll::Ready(None) => break Poll::Ready(None),
                Poll::Pending => break Poll::Pending,
            }
        };
        for request in effects.run() {
            self.host.request(self, request);
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_connections_get_evenly_spread_ping_offsets() {
        for herd in [1, 70_000] {
            let mut tenths = [0; 10];
            (herd..herd + 1_000).for_each(|id| tenths[(evenly(id) * 10.0) as usize % 10] += 1);
            assert!(tenths.iter().all(|pinged| (95..=105).contains(pinged)), "{tenths:?}");
        }
    }
}
