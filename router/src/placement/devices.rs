//! Picks the least loaded local device for a group call.

use super::affinity::mix;
use crate::limits::PICK_SAMPLE;

/// The load of one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load {
    /// Number of running and queued calls.
    pub(crate) calls: u32,
    /// The current limit on concurrent calls. At least 1.
    pub(crate) capacity: u32,
    /// The device's weight in percent. Below 100 during slow start.
    pub(crate) percent: u32,
    pub(crate) intake: Intake,
}

/// Whether a device accepts new calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intake {
    Calls,
    /// The device is ejected or silent, or its site is considered lost.
    Nothing,
}

impl Load {
    /// Returns `true` if the device can start a call immediately.
    pub(crate) fn has_capacity(self) -> bool {
        self.intake == Intake::Calls && self.calls < self.capacity
    }

    /// Returns `true` if `self` has a lower utilisation than `other`. Cross-multiplies to avoid
    /// division.
    fn is_below(self, other: Self) -> bool {
        u64::from(self.calls) * u64::from(other.capacity) < u64::from(other.calls) * u64::from(self.capacity)
    }
}

/// The least loaded of the devices seen so far.
#[derive(Default)]
struct Best(Option<(usize, Load)>);

impl Best {
    fn see(&mut self, position: usize, load: Load) {
        if self.0.is_none_or(|(_, least)| load.is_below(least)) {
            self.0 = Some((position, load));
        }
    }

    fn with_free_capacity(&self) -> Option<(usize, Load)> {
        self.0.filter(|(_, load)| load.has_capacity())
    }
}

/// Returns `len` positions among `len` devices. A search starts at the first one whose device matches
/// the call.
///
/// The first position rotates with `turn`, and the others are pseudo-random. If they were consecutive,
/// a device would also get the turns of all the non-matching devices before it.
pub(crate) fn starting_points(turn: usize, len: usize) -> impl Iterator<Item = usize> {
    let scattered = move |draw: usize| mix((turn as u64).rotate_left(32) ^ draw as u64) as usize;
    (0..len).map(move |draw| if draw == 0 { turn } else { scattered(draw) } % len)
}

/// Picks a device and returns its position and readiness, or `None` if `devices` is empty. The
/// caller should rotate the order of `devices` and increment the counter `turn` for each call, so
/// that equally loaded devices are picked round-robin.
///
/// The first idle device is picked immediately. Otherwise the search examines [`PICK_SAMPLE`]
/// devices, and continues only if none of them has spare capacity. A device in slow start with a
/// weight of N percent is a candidate for only N percent of the calls. It gets other calls only if
/// no other device has spare capacity.
pub(crate) fn least_loaded(
    devices: impl Iterator<Item = (usize, Load)>,
    turn: usize,
) -> Option<(usize, Readiness)> {
    // 61 and 100 are coprime, so 100 consecutive values of `turn` yield each number in 0..100 once,
    // in shuffled order.
    let share_needed = u32::try_from(turn % 100 * 61 % 100).unwrap_or(0);
    let (mut best, mut weak, mut out) = (Best::default(), Best::default(), None);
    for (seen, (position, load)) in devices.enumerate() {
        match load.intake {
            Intake::Nothing => out = out.or(Some(position)),
            Intake::Calls if load.percent <= share_needed => weak.see(position, load),
            Intake::Calls if load.calls == 0 => return Some((position, Readiness::Ready)),
            Intake::Calls => best.see(position, load),
        }
        if seen + 1 >= PICK_SAMPLE
            && (best.with_free_capacity().is_some() || weak.with_free_capacity().is_some())
        {
            break;
        }
    }
    let with_free_capacity = best
        .with_free_capacity()
        .or(weak.with_free_capacity())
        .map(|(position, _)| (position, Readiness::Ready));
    let without = || best.0.or(weak.0).map(|(position, _)| (position, Readiness::Busy));
    with_free_capacity.or_else(without).or_else(|| out.map(|position| (position, Readiness::Ejected)))
}

/// Whether the picked device can start a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The device has spare capacity.
    Ready,
    /// No device has spare capacity, so the call would have to queue.
    Busy,
    /// No device accepts calls.
    Ejected,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn loads(pairs: &[(u32, u32)]) -> impl Iterator<Item = (usize, Load)> + '_ {
        let load = |&(calls, capacity)| Load { calls, capacity, percent: 100, intake: Intake::Calls };
        pairs.iter().map(load).enumerate()
    }

    #[test]
    fn device_with_lowest_utilization_is_chosen() {
        assert_eq!(least_loaded(loads(&[(1, 2), (3, 10), (1, 3)]), 0), Some((1, Readiness::Ready)));
    }

    #[test]
    fn first_idle_device_is_chosen() {
        assert_eq!(least_loaded(loads(&[(1, 9), (0, 1), (0, 9)]), 0), Some((1, Readiness::Ready)));
    }

    #[test]
    fn least_overloaded_device_is_chosen_when_all_are_busy() {
        assert_eq!(least_loaded(loads(&[(5, 1), (2, 1), (3, 1)]), 0), Some((1, Readiness::Busy)));
        assert_eq!(least_loaded(loads(&[]), 0), None);
    }

    #[test]
    fn slow_start_limits_share_while_other_devices_have_capacity() {
        let idle = Load { calls: 0, capacity: 1, percent: 100, intake: Intake::Calls };
        let devices = [idle, Load { percent: 30, ..idle }];
        let mut turns = [0; 2];
        for turn in 0..1_000 {
            let order = (turn % 2..2).chain(0..turn % 2).map(|at| (at, devices[at]));
            let (position, readiness) = least_loaded(order, turn).expect("a device should be chosen");
            assert_eq!(readiness, Readiness::Ready);
            turns[position] += 1;
        }
        assert_eq!(turns, [850, 150]);
        let busy = Load { calls: 1, ..idle };
        assert_eq!(least_loaded([busy, devices[1]].into_iter().enumerate(), 99), Some((1, Readiness::Ready)));
    }

    #[test]
    fn ejected_device_is_chosen_only_as_last_resort() {
        let idle = Load { calls: 0, capacity: 1, percent: 100, intake: Intake::Calls };
        let (out, full) = (Load { intake: Intake::Nothing, ..idle }, Load { calls: 1, ..idle });
        assert_eq!(least_loaded([out, idle].into_iter().enumerate(), 0), Some((1, Readiness::Ready)));
        assert_eq!(least_loaded([out, full].into_iter().enumerate(), 0), Some((1, Readiness::Busy)));
        assert_eq!(least_loaded([out, out].into_iter().enumerate(), 0), Some((0, Readiness::Ejected)));
    }

    proptest! {
        #[test]
        fn free_capacity_is_found_at_any_position(pairs in prop::collection::vec((0..4u32, 1..4u32), 1..200)) {
            let any = pairs.iter().any(|&(calls, capacity)| calls < capacity);
            let (position, readiness) = least_loaded(loads(&pairs), 0).expect("a device should be chosen");
            prop_assert_eq!(readiness == Readiness::Ready, any);
            let (calls, capacity) = pairs[position];
            prop_assert_eq!(calls < capacity, any);
        }
    }
}
