//! Schedules the heartbeats of an outbound link, and measures their round trips. Free of I/O.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use crate::limits;

/// The most recent heartbeats of one link session. On a long path, several are in flight.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// At most [`limits::LINK_HEARTBEAT_HISTORY`] heartbeats, oldest first.
    recent: VecDeque<Heartbeat>,
}

struct Heartbeat {
    number: u64,
    sent: Instant,
    /// Set once the peer has acknowledged the heartbeat.
    round_trip: Option<Duration>,
}

impl Heartbeats {
    /// Returns the number of a new heartbeat, if one is due.
    pub(super) fn send_if_due(&mut self, now: Instant) -> Option<u64> {
        let last = self.recent.back();
        if last.is_some_and(|last| now < last.sent + limits::LINK_HEARTBEAT) {
            return None;
        }
        let number = last.map_or(1, |last| last.number + 1);
        if self.recent.len() == limits::LINK_HEARTBEAT_HISTORY {
            self.recent.pop_front();
        }
        self.recent.push_back(Heartbeat { number, sent: now, round_trip: None });
        Some(number)
    }

    pub(super) fn acknowledge(&mut self, number: u64, now: Instant) {
        if let Some(heartbeat) = self.recent.iter_mut().rfind(|heartbeat| heartbeat.number == number) {
            heartbeat.round_trip.get_or_insert(now.saturating_duration_since(heartbeat.sent));
        }
    }

    /// Returns the round-trip time of the last acknowledged heartbeat.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips().next_back()
    }

    /// Returns the current round-trip time including queues: the last measured one, or the age of the
    /// oldest unacknowledged heartbeat if that is longer.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let oldest = self.recent.iter().rev().take_while(|heartbeat| heartbeat.round_trip.is_none()).last();
        oldest
            .map(|heartbeat| now.saturating_duration_since(heartbeat.sent))
            .max(self.round_trip())
            .unwrap_or_default()
    }

    /// Returns how long before its deadline a call should be cancelled, so that the holder's report
    /// arrives just after the deadline.
    ///
    /// An overestimate would discard replies that could arrive in time. The lead therefore follows the
    /// shortest recent round trip, which a pause or a burst of traffic does not raise.
    pub(super) fn cancel_lead(&self) -> Duration {
        if self.round_trips().count() < limits::CANCEL_LEAD_SAMPLES {
            return Duration::ZERO;
        }
        let shortest = self.round_trips().min().unwrap_or_default();
        shortest.saturating_sub(limits::CANCEL_LEAD_MARGIN).min(limits::MAX_CANCEL_LEAD)
    }

    fn round_trips(&self) -> impl DoubleEndedIterator<Item = Duration> {
        self.recent.iter().filter_map(|heartbeat| heartbeat.round_trip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn lead_after(round_trips: &[u64]) -> Duration {
        let (mut heartbeats, mut now) = (Heartbeats::default(), Instant::now());
        for &round_trip in round_trips {
            let number = heartbeats.send_if_due(now).unwrap();
            heartbeats.acknowledge(number, now + ms(round_trip));
            now += limits::LINK_HEARTBEAT;
        }
        heartbeats.cancel_lead()
    }

    #[test]
    fn round_trip_may_exceed_the_interval() {
        let (mut heartbeats, start) = (Heartbeats::default(), Instant::now());
        let sent = [0, 100, 200].map(|at| heartbeats.send_if_due(start + ms(at)));
        assert_eq!(sent, [Some(1), None, Some(2)]);
        heartbeats.acknowledge(7, start + ms(250));
        assert_eq!(heartbeats.round_trip(), None);
        heartbeats.acknowledge(1, start + ms(300));
        assert_eq!(heartbeats.round_trip(), Some(ms(300)));
        assert_eq!([400, 900].map(|at| heartbeats.delay(start + ms(at))), [ms(300), ms(700)]);
    }

    #[test]
    fn only_persistent_delay_gives_a_lead() {
        assert_eq!(lead_after(&[400, 200]), Duration::ZERO);
        assert_eq!(lead_after(&[1, 900, 700, 500, 300, 100]), Duration::ZERO);
        assert_eq!(lead_after(&[160, 150, 900, 700, 500]), ms(145));
        assert_eq!(lead_after(&[2_000; 5]), limits::MAX_CANCEL_LEAD);
    }

    #[test]
    fn lead_follows_a_change_of_path() {
        let long = [150; limits::LINK_HEARTBEAT_HISTORY];
        assert_eq!(lead_after(&[&[1], &long[..]].concat()), ms(145));
        assert_eq!(lead_after(&[&long[..], &[1]].concat()), Duration::ZERO);
    }
}
