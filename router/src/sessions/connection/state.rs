//! The node's side of the device protocol, as a state machine for one connection.
//!
//! [`State`] takes no locks, reads no clock and performs no I/O. Its inputs are frames
//! (`receiving`), calls, registry changes and timer ticks (`tick`). Its outputs are frames in the
//! outbox (`writing`) and [`Effects`].
//!
//! A connection waits for `Hello`, then serves any number of slots until it is closed (`ending`).
//! Sessions that lose the connection stay in its state until they are resumed or expire
//! (`detached`). `flow` controls how fast results arrive, `filter` holds calls back until an MQTT
//! device has subscribed, and `silence` detects an unreachable agent.

mod detached;
mod ending;
mod events;
mod filter;
mod flow;
mod leaving;
mod receiving;
mod renewal;
mod report;
mod scouting;
mod silence;
mod tick;
mod writing;

use std::sync::atomic::Ordering;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use compact_str::CompactString;
use rollcall_proto::device::{self, CloseCode, attach_response::Frame};
use rollcall_registry::{
    model::{ids::Epoch, profile::Profile},
    rng::SeededMap,
};
use rollcall_session::ReceiveCredit;
use rollcall_transport::ConnectionBudget;
use tokio::time::Instant;

pub(crate) use self::{detached::Location, writing::WriteStep};
use self::{detached::MovedSessions, events::ClosedSlots, filter::Filtered};
use super::{
    call_pacer::CallPacer,
    effects::Effects,
    liveness::Liveness,
    result_window::ResultWindow,
    slot::{DeliveryOptions, OpenSlot, Outbox, PayloadKey, frame},
    transport::{DeviceTransport, TransportKind},
};
use crate::{
    context::RouterContext,
    limits,
    model::{
        delivery::{Delivery, Queueing, ReplyTo},
        outcome::{Failure, Reason},
    },
    sessions::{
        device::{Start, calls::Tag},
        failures::{self, EndCause},
        live_device::LiveSession,
        table::transition::Event,
    },
};

/// The device protocol version that this node implements.
pub(crate) const PROTOCOL: u32 = 1;

/// Whether a sweep enforces timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sweep {
    /// Close silent or stalled connections and expire detached sessions.
    Strict,
    /// Close nothing, because the process was paused and has not yet read the frames that arrived
    /// in the meantime.
    Lenient,
}

enum Slot {
    Opening(u64),
    Open(Box<OpenSlot>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    AwaitingHello,
    Talking,
    /// Queued frames are still sent, but received frames are ignored.
    Ending,
}

/// The protocol state of one device connection.
pub(crate) struct State {
    context: Arc<RouterContext>,
    /// Interval between pings.
    heartbeat: Duration,
    transport: TransportKind,
    socket: ConnectionBudget,
    phase: Phase,
    slots: SeededMap<u32, Slot>,
    /// The slots that may have pending timers. Most devices are idle, and the sweep skips their
    /// slots.
    timed: BTreeSet<u32>,
    /// Recently closed slots, whose events may still arrive. Boxed because most connections have
    /// none and idle connections must be small.
    closed: Option<Box<ClosedSlots>>,
    /// Sessions that were detached from this connection and are waiting for their devices.
    detached: SeededMap<Epoch, Box<OpenSlot>>,
    /// Sessions that were resumed on another connection, to which cancellations are forwarded.
    moved: Option<Box<MovedSessions>>,
    /// Set if the connection cannot carry every call.
    filtered: Option<Box<Filtered>>,
    outbox: Outbox,
    /// Allocated for the first large call.
    pacer: Option<Box<CallPacer>>,
    receiving: ReceiveCredit<PayloadKey>,
    /// `None` if the agent does not support windows.
    window: Option<ResultWindow>,
    liveness: Liveness,
    /// Whether the connection is on the host's list for [`Self::check_silence`].
    is_watched: bool,
    /// The recent round-trip time of pings, or `None` before the first pong.
    round_trip: Option<Duration>,
    openings: u32,
    pings: u32,
    last_ping: Instant,
    /// How long after `last_ping` the latest call was written, in [`tick::INTERVAL_PARTS`] of `heartbeat`.
    /// An `Instant` would not fit into the size class of an idle connection.
    called_after: u8,
    last_received: Instant,
    /// Whether the agent has been sent a `GoAway` asking it to move.
    sent_away: bool,
    /// `Hello.agent`. Boxed because idle connections must be small.
    agent: Box<CompactString>,
    /// Whether the agent handles stream requests.
    has_streams: bool,
    /// Whether the agent has set `Hello.resends`.
    resends: bool,
    /// Whether the agent has set `Hello.acks`.
    acks: bool,
    /// The time since which queued frames have been waiting without the transport taking any of
    /// them.
    stuck_since: Option<Instant>,
    waker: Option<std::task::Waker>,
}

impl State {
    /// Creates the state for a new connection. The first ping is brought forward by the duration
    /// `quiet`, so that connections opened together are not pinged together.
    pub(crate) fn new(
        context: Arc<RouterContext>,
        transport: DeviceTransport,
        now: Instant,
        quiet: Duration,
    ) -> Self {
        Self {
            context,
            heartbeat: transport.heartbeat,
            transport: transport.kind,
            socket: transport.socket,
            phase: Phase::AwaitingHello,
            slots: SeededMap::default(),
            timed: BTreeSet::new(),
            closed: None,
            detached: SeededMap::default(),
            moved: None,
            filtered: None,
            outbox: Outbox::new(limits::CHUNK_BYTES),
            pacer: None,
            receiving: ReceiveCredit::new(limits::UNCREDITED_BYTES),
            window: None,
            liveness: Liveness::new(now),
            is_watched: false,
            round_trip: None,
            openings: 0,
            pings: 0,
            last_ping: now.checked_sub(quiet).unwrap_or(now),
            called_after: 0,
            last_received: now,
            sent_away: false,
            agent: Box::default(),
            has_streams: false,
            resends: false,
            acks: false,
            stuck_since: None,
            waker: None,
        }
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.phase == Phase::Ending
    }

    /// Returns the time since the last frame was received.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_received)
    }

    pub(crate) fn was_sent_away(&self) -> bool {
        self.sent_away
    }

    pub(crate) fn open_devices(&self) -> impl Iterator<Item = &OpenSlot> {
        self.slots.values().filter_map(|slot| match slot {
            Slot::Open(open) => Some(&**open),
            Slot::Opening(_) => None,
        })
    }

    fn free_if_retired(&mut self, slot: u32, now: Instant, effects: &mut Effects) {
        let Some(Slot::Open(open)) = self.slots.get(&slot) else { return };
        if open
            .retiring_until
            .is_some_and(|until| open.is_idle() || until <= now && !open.device.is_awaited())
        {
            self.close_slot(slot, EndCause::Superseded, CloseCode::Superseded, effects);
        }
    }

    /// Installs a committed session in its slot and queues `Attached`, unless the slot is no longer
    /// waiting for the attach `opening`.
    pub(crate) fn opened(
        &mut self,
        opening: u64,
        live: Arc<LiveSession>,
        attached: device::Attached,
        now: Instant,
        effects: &mut Effects,
    ) {
        let slot = live.slot;
        if !self.awaits(slot, opening) {
            return;
        }
        effects.changes.push((live.epoch, Event::Opened(Arc::clone(&live))));
        live.status.set_filter(self.filtered.as_ref().map(|filtered| Arc::clone(&filtered.filter)));
        let mut open = Box::new(OpenSlot::new(live, &self.context, now));
        open.reserve();
        open.publish();
        self.slots.insert(slot, Slot::Open(open));
        self.timed.insert(slot);
        self.outbox.push_control(frame(slot, Frame::Attached(attached)));
    }

    /// Frees the slot of a failed attach and queues the refusal.
    pub(crate) fn not_opened(&mut self, slot: u32, opening: u64, refused: device::AttachRefused) {
        if matches!(self.slots.get(&slot), Some(Slot::Opening(number)) if *number == opening) {
            self.slots.remove(&slot);
            self.refuse(slot, refused);
        }
    }

    /// Applies a committed profile update and acknowledges it to the agent. Returns `false` if the
    /// session has ended.
    pub(crate) fn updated(
        &mut self,
        live: &LiveSession,
        (own, profile): (Arc<Profile>, Arc<Profile>),
        number: u64,
        now: Instant,
        effects: &mut Effects,
    ) -> bool {
        if !self.reassigned(live, Some(own), profile, now, effects) {
            return false;
        }
        self.outbox.push_control(frame(live.slot, Frame::Updated(device::Updated { update_number: number })));
        true
    }

    /// Replaces the session's effective `profile`, and the device's `own` one if given, without notifying
    /// the agent. Returns `false` if the session has ended.
    pub(crate) fn reassigned(
        &mut self,
        live: &LiveSession,
        own: Option<Arc<Profile>>,
        profile: Arc<Profile>,
        now: Instant,
        effects: &mut Effects,
    ) -> bool {
        let Some((outbox, open)) = self.open_slot(live.slot, live.epoch) else { return false };
        // Start from the slot's version, because `live` may predate a concurrent update.
        let own = own.unwrap_or_else(|| Arc::clone(&open.live.own));
        let updated = Arc::new(LiveSession { own, profile, ..LiveSession::clone(&open.live) });
        effects.changes.push((live.epoch, Event::Updated(Arc::clone(&updated))));
        open.update(updated, now, outbox, effects);
        open.publish();
        true
    }

    fn open_slot(&mut self, slot: u32, epoch: Epoch) -> Option<(&mut Outbox, &mut OpenSlot)> {
        match self.slots.get_mut(&slot) {
            Some(Slot::Open(open)) if open.live.epoch == epoch => {
                self.timed.insert(slot);
                Some((&mut self.outbox, open))
            }
            Some(_) | None => None,
        }
    }

    /// Hands a call to the session `live`. On refusal, returns `reply` with the failure.
    pub(crate) fn deliver(
        &mut self,
        live: &LiveSession,
        delivery: impl FnOnce() -> Box<Delivery>,
        mut terms: DeliveryOptions<'_>,
        reply: ReplyTo,
    ) -> Result<Tag, (ReplyTo, Failure)> {
        if let Err(failure) = self.check_connection(live, terms.now) {
            return Err((reply, failure));
        }
        // Any other agent would run a handler, as for an ordinary call.
        if terms.needs_streams && !self.has_streams {
            let failure = Failure::not_executed(
                Reason::ActionUnknown,
                "the device does not support streams and tunnels",
            );
            return Err((reply, failure.on_device(live.key.device.clone())));
        }
        let Some((outbox, open)) = self.open_slot(live.slot, live.epoch) else {
            return Err((reply, session_gone(live)));
        };
        if terms.needs_streams && open.device.tunnels_bypass_capacity() {
            terms.queueing = Queueing::StreamRequest;
        }
        let accepted = open.deliver(delivery, terms, reply, outbox);
        open.publish();
        self.open_window();
        accepted
    }

    /// Returns how [`Self::deliver`] would treat a call that may be queued.
    pub(crate) fn check_delivery(&self, live: &LiveSession, now: Instant) -> Result<Start, Failure> {
        self.check_connection(live, now)?;
        match self.slots.get(&live.slot) {
            Some(Slot::Open(open)) if open.live.epoch == live.epoch => open.check_delivery(now),
            Some(_) | None => Err(session_gone(live)),
        }
    }

    /// Fails if the node has stopped, the session `live` has lost this connection, or the connection is silent.
    fn check_connection(&self, live: &LiveSession, now: Instant) -> Result<(), Failure> {
        if self.context.stopped.load(Ordering::Relaxed) {
            return Err(failures::draining().on_device(live.key.device.clone()));
        }
        if self.detached.contains_key(&live.epoch) {
            return Err(failures::detached().on_device(live.key.device.clone()));
        }
        if self.liveness.is_silent() && self.location(live) == Location::Slot {
            return Err(failures::silent(self.silence(now)).on_device(live.key.device.clone()));
        }
        Ok(())
    }
}

fn session_gone(live: &LiveSession) -> Failure {
    Failure::not_executed(Reason::StaleRoute, "the device's session has ended")
        .on_device(live.key.device.clone())
}

/// Describes the newer session that replaces another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Supersession {
    /// Epoch of the newer session.
    pub(crate) winner: Epoch,
    /// Whether both sessions belong to the same agent process.
    pub(crate) same_instance: bool,
}

/// Builds an attach refusal without a retry delay or alternative addresses.
pub(crate) fn refusal(code: CloseCode, message: String) -> device::AttachRefused {
    device::AttachRefused { code: code.into(), message, retry_after: None, try_addrs: Vec::new() }
}
