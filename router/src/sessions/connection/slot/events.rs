//! Validates and rate-limits the events of a session, and counts those that are dropped.
//!
//! Dropped events are reported in summaries: before the next admitted event, on each sweep, and
//! when the session ends. A device far above its rate limit therefore causes about as much work for
//! subscribers as one at the limit.
//!
//! An agent numbers its events, and keeps them until they are acknowledged. If it resumes its session,
//! it sends those again that follow the last number received here. Otherwise it reports a gap itself.
//! The node reports the gap for an agent that does not return, or that does not number its events.

use std::{collections::BTreeMap, mem, sync::Arc};

use rollcall_proto::device;
use rollcall_registry::model::{
    ids::{DeviceKey, Epoch},
    profile::Profile,
};
use rollcall_session::{InvalidEvent, check_event, event_cost};
use rollcall_transport::Pacer;
use tokio::time::Instant;

use super::{FrameContext, FrameStatus, OpenSlot};
use crate::{
    context::RouterContext,
    limits,
    model::device_event::{DeviceEvent, DroppedEvents},
    sessions::{
        connection::{effects::Effects, host::Request, incoming::IncomingEvent},
        live_device::LiveSession,
    },
};

/// Maximum number of distinct topics in one summary of dropped events. This limits the topic names
/// in a summary to 16 KiB.
const DROPPED_TOPICS: usize = 128;

/// A per-session event rate limiter.
#[derive(Debug, Default, Clone)]
struct EventRate(Pacer);

impl EventRate {
    /// Charges an event with a payload of `bytes` bytes. Returns `false` if the device has exceeded
    /// its rate.
    fn admit(&mut self, bytes: usize, now: Instant) -> bool {
        if self.0.backlog(now) >= limits::EVENT_BURST {
            return false;
        }
        self.0.charge(event_cost(bytes), now);
        true
    }
}

/// The session that published an event.
#[derive(Debug, Clone)]
struct Source {
    device: DeviceKey,
    epoch: Epoch,
    profile: Arc<Profile>,
}

impl Source {
    fn of(live: &LiveSession) -> Self {
        Self { device: live.key.clone(), epoch: live.epoch, profile: Arc::clone(&live.profile) }
    }
}

/// A session's rate limiter and its counts of dropped events that have not been reported yet.
#[derive(Debug, Default)]
pub(crate) struct SessionEvents {
    rate: EventRate,
    dropped_by_topic: BTreeMap<String, u64>,
    dropped_of_other_topics: u64,
    has_gap: bool,
    last: LastEvent,
}

/// The last event that a session has received.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum LastEvent {
    #[default]
    None,
    Numbered(u64),
    /// The agent does not number its events.
    Unnumbered,
    /// Further events may have arrived after the node closed the session's slot.
    Unknown,
}

impl SessionEvents {
    /// Passes an event to the host, or counts it as dropped.
    fn receive(
        &mut self,
        source: Source,
        event: IncomingEvent,
        context: &RouterContext,
        now: Instant,
        effects: &mut Effects,
    ) {
        let bytes = event.bytes();
        let IncomingEvent { event, metadata } = event;
        let device::Event { name: topic, payload, content_type, number, gap } = event;
        self.last = if number == 0 { LastEvent::Unnumbered } else { LastEvent::Numbered(number) };
        if gap {
            self.has_gap = true;
            return;
        }
        let counters = &context.metrics.device_events;
        match check_event(&topic, payload.len(), &content_type) {
            // No subscriber can be waiting for an invalid topic, so do not report a loss.
            Err(InvalidEvent::Topic) => counters.invalid.increment(1),
            Err(InvalidEvent::TooLarge) => {
                counters.invalid.increment(1);
                self.count_dropped(topic);
            }
            Ok(()) if !self.rate.admit(bytes, now) => {
                counters.too_many.increment(1);
                self.count_dropped(topic);
            }
            Ok(()) => {
                counters.taken.increment(1);
                self.report_dropped(&source.device, &source.profile, effects);
                let Source { device, epoch, profile } = source;
                let event = DeviceEvent { device, epoch, profile, topic, payload, content_type, metadata };
                effects.requests.push(Request::PassEvent(event));
            }
        }
    }

    fn count_dropped(&mut self, topic: String) {
        if self.dropped_by_topic.len() < DROPPED_TOPICS || self.dropped_by_topic.contains_key(&topic) {
            *self.dropped_by_topic.entry(topic).or_default() += 1;
        } else {
            self.dropped_of_other_topics += 1;
        }
    }

    fn has_dropped(&self) -> bool {
        self.has_gap || !self.dropped_by_topic.is_empty()
    }

    fn report_dropped(&mut self, device: &DeviceKey, profile: &Arc<Profile>, effects: &mut Effects) {
        if self.has_dropped() {
            effects.requests.push(Request::DroppedEvents(Box::new(DroppedEvents {
                device: device.clone(),
                profile: Arc::clone(profile),
                by_topic: mem::take(&mut self.dropped_by_topic),
                other_topics: mem::take(&mut self.dropped_of_other_topics),
                has_gap: mem::take(&mut self.has_gap),
            })));
        }
    }
}

impl OpenSlot {
    /// Handles an `Event` frame.
    pub(crate) fn event(&mut self, event: IncomingEvent, inbox: FrameContext<'_>) -> FrameStatus {
        let events = self.events.get_or_insert_default();
        events.receive(Source::of(&self.live), event, &self.context, inbox.now, inbox.effects);
        FrameStatus::Expected
    }

    /// Returns the value of `Attached.next_event`.
    pub(crate) fn next_event(&self) -> u64 {
        match self.events.as_ref().map_or(LastEvent::None, |events| events.last) {
            LastEvent::None => 1,
            LastEvent::Numbered(number) => number.saturating_add(1),
            LastEvent::Unnumbered | LastEvent::Unknown => 0,
        }
    }

    /// Records that a [`ClosedSlot`] receives the session's next events, so that a resuming agent does
    /// not send them again.
    pub(crate) fn forget_last_event(&mut self) {
        self.events.get_or_insert_default().last = LastEvent::Unknown;
    }

    /// Notes that events in transit may be lost, unless the agent will resend or report them.
    pub(super) fn interrupt_events(&mut self) {
        if let Some(events) = &mut self.events {
            events.has_gap |= events.last == LastEvent::Unnumbered;
        }
    }

    /// Notes that the session is ending although its agent may have unsent events. An agent that has a
    /// newer session accounts for them there.
    pub(crate) fn abandon_events(&mut self) {
        if !self.has_successor {
            self.events.get_or_insert_default().has_gap = true;
        }
    }

    /// Returns whether the session has ever sent an event.
    pub(crate) fn has_emitted(&self) -> bool {
        self.events.is_some()
    }

    /// Returns whether dropped events have yet to be reported.
    pub(crate) fn has_dropped_events(&self) -> bool {
        self.events.as_ref().is_some_and(|events| events.has_dropped())
    }

    /// Reports the events that were dropped since the last report.
    pub(crate) fn report_dropped_events(&mut self, effects: &mut Effects) {
        if let Some(events) = &mut self.events {
            events.report_dropped(&self.live.key, &self.live.profile, effects);
        }
    }
}

/// How to treat events that the agent sent before it learned that its slot was closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LateEvents {
    /// Deliver them, because the device moved or the node is stopping.
    Deliver,
    /// Count them as lost. The session was terminated, possibly because the device is no longer
    /// trusted.
    CountAsLost,
}

/// The state that is kept after the node has closed a slot, to handle the session's events that are
/// still in flight.
#[derive(Debug)]
pub(crate) struct ClosedSlot {
    source: Source,
    events: SessionEvents,
    late: LateEvents,
    /// When this state can be discarded. Set by the first tick.
    expires: Option<Instant>,
}

impl ClosedSlot {
    /// Takes over the rate limiter state of `open`.
    pub(crate) fn new(open: &OpenSlot, late: LateEvents) -> Self {
        let rate = open.events.as_ref().map(|events| events.rate.clone()).unwrap_or_default();
        let events = SessionEvents { rate, ..SessionEvents::default() };
        Self { source: Source::of(&open.live), events, late, expires: None }
    }

    /// Returns whether late events are delivered.
    pub(crate) fn delivers(&self) -> bool {
        self.late == LateEvents::Deliver
    }

    /// Handles a late event.
    pub(crate) fn event(
        &mut self,
        event: IncomingEvent,
        context: &RouterContext,
        now: Instant,
        effects: &mut Effects,
    ) {
        if self.delivers() {
            return self.events.receive(self.source.clone(), event, context, now, effects);
        }
        context.metrics.late.increment(1);
        self.events.has_gap |= event.event.gap;
        let topic = event.event.name;
        if check_event(&topic, 0, "").is_ok() {
            self.events.count_dropped(topic);
        }
    }

    /// Reports the events that were dropped since the last report.
    pub(crate) fn report_dropped_events(&mut self, effects: &mut Effects) {
        self.events.report_dropped(&self.source.device, &self.source.profile, effects);
    }

    /// Reports dropped events. Returns `false` once no more events are expected.
    pub(crate) fn tick(&mut self, now: Instant, effects: &mut Effects) -> bool {
        self.report_dropped_events(effects);
        now < *self.expires.get_or_insert(now + limits::RETIRE_GRACE)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn admitted(rate: &mut EventRate, bytes: usize, now: Instant) -> u32 {
        (0..).take_while(|_| rate.admit(bytes, now)).count() as u32
    }

    #[test]
    fn event_limiter_allows_burst_then_steady_rate() {
        let (mut rate, start) = (EventRate::default(), Instant::now());
        let burst = limits::EVENTS_PER_SECOND * limits::EVENT_BURST.as_secs() as u32;
        assert_eq!(admitted(&mut rate, 0, start), burst);
        let second = Duration::from_secs(1);
        assert_eq!(admitted(&mut rate, 0, start + second), limits::EVENTS_PER_SECOND);
        assert_eq!(
            admitted(&mut rate, 0, start + 1000 * second),
            burst,
            "idle time should accumulate at most one burst"
        );
    }

    #[test]
    fn dropped_event_counters_are_bounded_for_any_topic_count() {
        let mut events = SessionEvents::default();
        for _ in 0..2 {
            (0..DROPPED_TOPICS + 5).for_each(|topic| events.count_dropped(topic.to_string()));
        }
        assert_eq!(Vec::from_iter(events.dropped_by_topic.into_values()), [2; DROPPED_TOPICS]);
        assert_eq!(events.dropped_of_other_topics, 10);
    }

    #[test]
    fn large_event_counts_as_several_small_ones() {
        let (mut rate, now) = (EventRate::default(), Instant::now());
        let large = admitted(&mut rate, 3 * limits::EVENT_UNIT_BYTES, now);
        assert_eq!(large, admitted(&mut EventRate::default(), 0, now) / 4);
    }
}
