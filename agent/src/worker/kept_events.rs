//! Keeps each accepted event until a node has acknowledged it.
//!
//! If a connection is lost, its unacknowledged events are *in doubt*. A node that resumes the session
//! names the first one that is missing, and the rest are sent again. In any other case, sending them could
//! duplicate them, so they are replaced by a gap notice. The notice is kept like an event.

use std::collections::{BTreeMap, VecDeque};

use rollcall_proto::device as wire;

use crate::{core::ConnectionId, event::Emitted};

/// The unacknowledged events of all devices. Their `budget` permits bound the total.
#[derive(Debug, Default)]
pub(super) struct KeptEvents {
    last_number: u64,
    sent: BTreeMap<ConnectionId, Sent>,
    devices: BTreeMap<usize, Waiting>,
}

/// The events that were sent on one connection, oldest first.
#[derive(Debug, Default)]
struct Sent {
    events: VecDeque<Emitted>,
    /// How many of `events` precede the pending `AckRequest`.
    requested: usize,
    /// The size of the others.
    unrequested_bytes: usize,
}

/// The events that wait for a device's next session.
#[derive(Debug, Default)]
struct Waiting {
    /// The connection of the device's newest session, which is the only one that can be resumed.
    connection: Option<ConnectionId>,
    in_doubt: Vec<Emitted>,
    unsent: Vec<Emitted>,
}

fn gap_notice(device: usize) -> Emitted {
    Emitted { device, event: wire::Event { gap: true, ..wire::Event::default() }, budget: None }
}

impl KeptEvents {
    /// Keeps an event whose device has no session.
    pub(super) fn hold(&mut self, emitted: Emitted) {
        self.devices.entry(emitted.device).or_default().unsent.push(emitted);
    }

    /// Numbers and keeps an event. Returns the frame to send on `connection`.
    pub(super) fn send(&mut self, connection: ConnectionId, mut emitted: Emitted) -> &wire::Event {
        self.last_number += 1;
        emitted.event.number = self.last_number;
        let sent = self.sent.entry(connection).or_default();
        sent.unrequested_bytes += emitted.budget.as_ref().map_or(1, |budget| budget.num_permits());
        sent.events.push_back(emitted);
        &sent.events[sent.events.len() - 1].event
    }

    /// Returns the connections whose events since the last `AckRequest` exceed `bytes`.
    pub(super) fn unrequested(&self, bytes: usize) -> Vec<ConnectionId> {
        let due = self.sent.iter().filter(|(_, sent)| sent.requested == 0 && sent.unrequested_bytes > bytes);
        due.map(|(connection, _)| *connection).collect()
    }

    /// Records that an `AckRequest` follows all events on `connection`.
    pub(super) fn ack_requested(&mut self, connection: ConnectionId) {
        if let Some(sent) = self.sent.get_mut(&connection) {
            sent.requested = sent.events.len();
            sent.unrequested_bytes = 0;
        }
    }

    /// Releases the events that an `Ack` covers.
    pub(super) fn acknowledged(&mut self, connection: ConnectionId) {
        if let Some(sent) = self.sent.get_mut(&connection) {
            sent.events.drain(..std::mem::take(&mut sent.requested));
        }
    }

    /// Handles the end of a connection. Returns the gap notices of the devices that have already moved.
    pub(super) fn lost(&mut self, connection: ConnectionId) -> Vec<Emitted> {
        let mut gaps = BTreeMap::new();
        for emitted in self.sent.remove(&connection).unwrap_or_default().events {
            match self.devices.get_mut(&emitted.device) {
                Some(waiting) if waiting.connection == Some(connection) => waiting.in_doubt.push(emitted),
                Some(_) => drop(gaps.insert(emitted.device, gap_notice(emitted.device))),
                None => {}
            }
        }
        gaps.into_values().collect()
    }

    /// Handles `Attached`. Returns the events to send, in order.
    pub(super) fn attached(
        &mut self,
        device: usize,
        connection: ConnectionId,
        next_event: u64,
    ) -> Vec<Emitted> {
        let next = Waiting { connection: Some(connection), ..Waiting::default() };
        let Waiting { in_doubt: mut events, unsent, .. } =
            self.devices.insert(device, next).unwrap_or_default();
        if next_event > 0 {
            events.retain(|emitted| emitted.event.number >= next_event);
        } else if !events.is_empty() {
            events = vec![gap_notice(device)];
        }
        events.extend(unsent);
        events
    }

    /// Releases the waiting events of a device that has stopped. Its node reports the gap.
    pub(super) fn stopped(&mut self, device: usize) {
        self.devices.remove(&device);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: ConnectionId = ConnectionId(1);
    const SECOND: ConnectionId = ConnectionId(2);

    fn event(name: &str) -> Emitted {
        Emitted {
            device: 0,
            event: wire::Event { name: name.into(), ..wire::Event::default() },
            budget: None,
        }
    }

    fn names(events: &[Emitted]) -> Vec<&str> {
        events.iter().map(|it| if it.event.gap { "gap" } else { it.event.name.as_str() }).collect()
    }

    /// Returns the state after the events `a`, `b` and `c`, of which `a` was acknowledged.
    fn after_three_events() -> KeptEvents {
        let mut kept = KeptEvents::default();
        kept.attached(0, FIRST, 0);
        kept.send(FIRST, event("a"));
        kept.ack_requested(FIRST);
        kept.send(FIRST, event("b"));
        kept.acknowledged(FIRST);
        kept.send(FIRST, event("c"));
        kept
    }

    #[test]
    fn events_in_doubt_are_resent_or_replaced_by_a_gap_notice() {
        for (next_event, expected) in
            [(2, &["b", "c", "d"][..]), (3, &["c", "d"]), (4, &["d"]), (0, &["gap", "d"])]
        {
            let mut kept = after_three_events();
            assert!(kept.lost(FIRST).is_empty());
            kept.hold(event("d"));
            assert_eq!(names(&kept.attached(0, SECOND, next_event)), expected);
        }
    }

    #[test]
    fn move_has_a_gap_only_if_the_old_connection_ends_unacknowledged() {
        for (is_acknowledged, expected) in [(true, &[][..]), (false, &["gap"][..])] {
            let mut kept = after_three_events();
            assert!(kept.attached(0, SECOND, 0).is_empty());
            assert_eq!(kept.unrequested(0), [FIRST]);
            kept.ack_requested(FIRST);
            if is_acknowledged {
                kept.acknowledged(FIRST);
            }
            assert_eq!(names(&kept.lost(FIRST)), expected);
        }
    }
}
