//! Rates the network path to one peer from the probes that travel it, free of I/O.
//!
//! TCP hides a lost packet, but the retransmission makes a probe *late*. A wrong MTU passes all small
//! packets, so only a *padded* probe shows it.
//!
//! A path is *faulty*, *clear*, or neither. The gap between the two keeps nodes that share a fault
//! from each finding the others healthy, and keeps a faulty path from recovering by chance.

use std::{collections::VecDeque, time::Duration};

use crate::{
    clock::BootInstant,
    limits::{
        FLAP_WINDOW, INTERRUPTION_PENALTY, NEARBY_PROBES, PADDED_PROBE_ROUND_TRIPS, PADDED_PROBES_LOST,
        PATH_AVOIDED_LATE_PROBES, PATH_CALM_PROBES, PATH_CLEAR_LATE_PROBES, PATH_FAULTY_PENALTY, PEER_SILENT,
        PROBE_LATE, PROBE_QUEUED, PROBE_TIMEOUT,
    },
};

/// How long a probe took.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProbeTime {
    pub(crate) round_trip: Duration,
    /// The part of `round_trip` in which this node was too busy to notice a response promptly.
    pub(crate) busy: Duration,
}

/// The recent probes of one peer.
#[derive(Debug, Default)]
pub(super) struct Path {
    /// When the peer last responded to a probe.
    responded: Option<BootInstant>,
    /// The responses of the last [`FLAP_WINDOW`], except those that ended an interruption.
    responses: VecDeque<(BootInstant, ProbeTime)>,
    /// Whether each of the `responses` arrived during a transfer.
    in_transfer: VecDeque<bool>,
    /// The round trip without a queue: the shortest one in the last window that ended outside a transfer, or
    /// since then.
    idle_round_trip: Option<Duration>,
    /// The number of late `responses`.
    late: usize,
    /// When the last two silences began that have ended, the older one first.
    interruptions: [Option<BootInstant>; 2],
    /// Whether the penalty has reached its limit since probes were last punctual.
    was_lossy: bool,
    /// Whether several probes have been late since the last [`FLAP_WINDOW`] without any.
    is_suspect: bool,
    /// The number of consecutive padded probes that were lost while the peer was reachable.
    padded_lost: u32,
}

impl Path {
    pub(super) fn record_response(&mut self, time: ProbeTime, now: BootInstant) {
        self.record_response_beside(None, time, now);
    }

    /// Like [`Self::record_response`], but forgives the delays that the queue of a transfer explains.
    /// `transfer` is the time at which the current one began.
    pub(super) fn record_response_beside(
        &mut self,
        transfer: Option<BootInstant>,
        time: ProbeTime,
        now: BootInstant,
    ) {
        if self.is_reachable(transfer.unwrap_or(now)) {
            self.responses.push_back((now, time));
            self.in_transfer.push_back(transfer.is_some());
        } else {
            self.interruptions = [self.interruptions[1], self.responded];
            self.padded_lost = 0;
        }
        self.responded = Some(now);
        self.responses.retain(|(at, _)| now.since(*at) < FLAP_WINDOW);
        self.in_transfer.drain(..self.in_transfer.len() - self.responses.len());
        let earlier = self.idle_round_trip.filter(|_| transfer.is_some());
        self.idle_round_trip = self.responses.iter().map(|(_, time)| time.round_trip).chain(earlier).min();
        self.late = (0..self.responses.len()).filter(|index| self.is_late(*index)).count();
        self.was_lossy = self.is_lossy(now) && self.late > PATH_CLEAR_LATE_PROBES;
        self.is_suspect = self.late >= PATH_AVOIDED_LATE_PROBES || (self.is_suspect && self.late > 0);
    }

    pub(super) fn record_padded_probe(&mut self, is_lost: bool, now: BootInstant) {
        // Behind a long queue, a new connection with TLS does not open in time.
        let latest = self.responses.back().map(|(_, time)| time.round_trip);
        if is_lost && self.is_reachable(now) && latest > Some(PROBE_TIMEOUT / PADDED_PROBE_ROUND_TRIPS) {
            return;
        }
        self.padded_lost =
            if is_lost && self.is_reachable(now) { self.padded_lost.saturating_add(1) } else { 0 };
    }

    pub(super) fn responded(&self) -> Option<BootInstant> {
        self.responded
    }

    pub(super) fn is_reachable(&self, now: BootInstant) -> bool {
        is_within(self.responded, PEER_SILENT, now)
    }

    pub(super) fn is_flapping(&self, now: BootInstant) -> bool {
        is_within(self.interruptions[0], FLAP_WINDOW, now)
    }

    pub(super) fn is_faulty(&self, now: BootInstant) -> bool {
        self.is_lossy(now) || self.loses_only_large_packets(now)
    }

    /// Returns whether calls should take a clear detour instead. That is cheaper than giving up a lease,
    /// so it needs less evidence than a fault.
    pub(super) fn is_avoided(&self, now: BootInstant) -> bool {
        self.is_suspect || self.is_faulty(now)
    }

    pub(super) fn is_clear(&self, now: BootInstant) -> bool {
        self.late <= PATH_CLEAR_LATE_PROBES && self.padded_lost == 0 && !self.is_lossy(now)
    }

    /// Returns whether the latest probes prove that a fault has ended. A path can be clear merely because
    /// few probes got through.
    pub(super) fn is_calm(&self, now: BootInstant) -> bool {
        let Some(first) = self.responses.len().checked_sub(PATH_CALM_PROBES) else { return false };
        let (since, _) = self.responses[first];
        self.is_reachable(now)
            && self.padded_lost == 0
            && self.interruptions[1].is_none_or(|began| began < since)
            && !(first..self.responses.len()).any(|index| self.is_late(index))
    }

    pub(super) fn loses_only_large_packets(&self, now: BootInstant) -> bool {
        self.padded_lost >= PADDED_PROBES_LOST && !self.is_lossy(now)
    }

    fn is_lossy(&self, now: BootInstant) -> bool {
        let ongoing = self.responded.filter(|_| !self.is_reachable(now));
        let silences = self.interruptions.into_iter().chain([ongoing]);
        let silences = silences.filter(|began| is_within(*began, FLAP_WINDOW, now)).count();
        self.was_lossy || self.late + silences * INTERRUPTION_PENALTY >= PATH_FAULTY_PENALTY
    }

    /// A response is late if an earlier one was faster, unless the round trip has changed for good, as on a
    /// new route. Heavy loss delays every probe too, but each by a different time.
    fn is_late(&self, index: usize) -> bool {
        let (_, ProbeTime { round_trip, busy }) = self.responses[index];
        let is_faster = |(_, other): &(_, ProbeTime)| other.round_trip + PROBE_LATE + busy < round_trip;
        let differs = |(_, other): &(_, ProbeTime)| other.round_trip.abs_diff(round_trip) > PROBE_LATE + busy;
        self.responses.range(..index).any(is_faster)
            && (differs(&self.responses[index - 1]) || self.responses.range(index..).any(is_faster))
            && !self.is_queued(index)
    }

    /// Returns whether a response arrived during a transfer in which at least half of the nearby ones were
    /// slow. A queue delays most probes, but packet loss only some.
    fn is_queued(&self, index: usize) -> bool {
        let limit = self.idle_round_trip.unwrap_or_default() + PROBE_QUEUED;
        let nearby = index.saturating_sub(NEARBY_PROBES)..self.responses.len().min(index + NEARBY_PROBES + 1);
        let nearby = nearby.filter(|other| self.in_transfer[*other]);
        let slow = nearby.clone().filter(|other| self.responses[*other].1.round_trip > limit).count();
        self.in_transfer[index] && 2 * slow >= nearby.count()
    }
}

pub(super) fn is_within(at: Option<BootInstant>, period: Duration, now: BootInstant) -> bool {
    at.is_some_and(|at| now.since(at) < period)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PROBE_INTERVAL;

    /// Rates a path after one event per probe interval: `.` is a fast response, `s` a slow one, `S` one
    /// that is twice as slow, `b` a slow one while this node is busy, and `_` none. `P` and `p` are fast
    /// responses beside a padded probe that is lost or succeeds.
    fn rating(events: &str) -> &'static str {
        let mut path = Path::default();
        let mut now = BootInstant::default();
        let slow_if = |is_slow| if is_slow { Duration::from_millis(210) } else { Duration::ZERO };
        for event in events.chars() {
            now = now + PROBE_INTERVAL;
            let round_trip = slow_if("sSb".contains(event)) + slow_if(event == 'S');
            let time = ProbeTime { round_trip, busy: slow_if(event == 'b') };
            if event != '_' {
                path.record_response(time, now);
            }
            if "pP".contains(event) {
                path.record_padded_probe(event == 'P', now);
            }
        }
        match (path.is_faulty(now), path.is_clear(now)) {
            (true, _) if path.loses_only_large_packets(now) => "mtu",
            (true, _) => "lossy",
            (false, true) => "clear",
            (false, false) => "neither",
        }
    }

    #[test]
    fn late_probes_and_interruptions_add_up() {
        assert_eq!(rating("..s.________s."), "clear");
        assert_eq!(rating("..s.ss.s."), "neither");
        assert_eq!(rating("..s.ss.ss."), "lossy");
        assert_eq!(rating("..s.s.___"), "lossy");
        assert_eq!(rating("..___..___."), "lossy");
    }

    #[test]
    fn new_route_and_busy_node_are_not_packet_loss() {
        assert_eq!(rating("....ssssssss"), "clear");
        assert_eq!(rating("ssssssss...."), "clear");
        assert_eq!(rating("..b.bb.bbb."), "clear");
    }

    #[test]
    fn varying_delay_of_every_probe_is_packet_loss() {
        assert_eq!(rating("..sSsSs"), "lossy");
        assert_eq!(rating("..ssssssSssssss"), "neither");
    }

    #[test]
    fn lossy_path_recovers_only_once_it_is_clear() {
        assert_eq!(rating(&format!("..sssss{}", ".........s".repeat(6))), "lossy");
        assert_eq!(rating(&format!("..sssss{}", ".".repeat(30))), "clear");
    }

    #[test]
    fn padded_probe_behind_a_long_queue_proves_nothing() {
        for (millis, is_blamed) in [(300, true), (800, false)] {
            let (mut path, now) = (Path::default(), BootInstant::default());
            let time = ProbeTime { round_trip: Duration::from_millis(millis), ..Default::default() };
            (0..2).for_each(|_| path.record_response(time, now));
            (0..PADDED_PROBES_LOST).for_each(|_| path.record_padded_probe(true, now));
            assert_eq!(path.loses_only_large_packets(now), is_blamed);
        }
    }

    #[test]
    fn mtu_is_blamed_only_while_small_probes_succeed() {
        assert_eq!(rating("..P"), "neither");
        assert_eq!(rating("..P..P"), "mtu");
        assert_eq!(rating("..P..Pp"), "clear");
        assert_eq!(rating("..P___P"), "neither");
        assert_eq!(rating("..sssssPP"), "lossy");
    }
}
