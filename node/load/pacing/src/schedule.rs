//! Open-loop schedules: calls are due at a constant rate or at recorded times, regardless of
//! whether earlier calls have completed.

use std::{sync::Arc, time::Duration};

/// The due time of each call, relative to the start of the test.
#[derive(Debug, Clone)]
pub struct Schedule {
    pace: Pace,
    length: Duration,
}

#[derive(Debug, Clone)]
enum Pace {
    /// Calls per second.
    Constant(f64),
    /// Recorded times, and the speed factor by which they are divided.
    Recorded(Arc<[Duration]>, f64),
}

impl Schedule {
    /// Creates a schedule with a constant rate.
    pub fn constant(per_second: f64, length: Duration) -> Self {
        Self { pace: Pace::Constant(per_second), length }
    }

    /// Creates a schedule from sorted `times`, relative to the first call. A `speed` of 2 replays
    /// them in half the time. The schedule is as long as the recording, but no longer than `max`.
    pub fn recorded(times: Arc<[Duration]>, speed: f64, max: Option<Duration>) -> Self {
        let last = times.last().map_or(Duration::ZERO, |last| last.div_f64(speed));
        // The schedule's end is exclusive, so extend it past the last call.
        let whole = last + Duration::from_millis(1);
        let length = max.map_or(whole, |max| max.min(whole));
        Self { pace: Pace::Recorded(times, speed), length }
    }

    /// Returns the due time of call `number`, or `None` if it is past the end.
    pub fn due(&self, number: u64) -> Option<Duration> {
        let due = match &self.pace {
            Pace::Constant(per_second) => Duration::try_from_secs_f64(number as f64 / per_second).ok()?,
            Pace::Recorded(times, speed) => times.get(usize::try_from(number).ok()?)?.div_f64(*speed),
        };
        (due < self.length).then_some(due)
    }

    /// Returns the number of calls due before `time`.
    pub fn due_before(&self, time: Duration) -> u64 {
        let is_before = |number| self.due(number).is_some_and(|due| due < time);
        let mut count = match &self.pace {
            Pace::Constant(per_second) => (time.min(self.length).as_secs_f64() * per_second) as u64,
            Pace::Recorded(times, speed) => times.partition_point(|at| at.div_f64(*speed) < time) as u64,
        };
        // Correct the estimate for rounding, and for a recording that is longer than the schedule.
        while count > 0 && !is_before(count - 1) {
            count -= 1;
        }
        while is_before(count) {
            count += 1;
        }
        count
    }

    pub fn length(&self) -> Duration {
        self.length
    }

    /// Returns the highest number of calls due within any one second.
    pub fn busiest_second(&self) -> f64 {
        match &self.pace {
            Pace::Constant(per_second) => *per_second,
            Pace::Recorded(times, speed) => max_within(times, Duration::from_secs(1).mul_f64(*speed)) as f64,
        }
    }
}

/// Returns the highest number of the sorted `times` within any window of `length`.
fn max_within(times: &[Duration], length: Duration) -> usize {
    let (mut first, mut max) = (0, 0);
    for (at, time) in times.iter().enumerate() {
        while times[first] + length <= *time {
            first += 1;
        }
        max = max.max(at + 1 - first);
    }
    max
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(schedule: &Schedule) -> Vec<u128> {
        (0..).map_while(|number| schedule.due(number)).map(|due| due.as_millis()).collect()
    }

    #[test]
    fn constant_rate_spreads_calls_evenly_over_duration() {
        let schedule = Schedule::constant(4.0, Duration::from_secs(1));
        assert_eq!(due(&schedule), [0, 250, 500, 750]);
        assert_eq!(schedule.busiest_second(), 4.0);
        assert_eq!(due(&Schedule::constant(0.5, Duration::from_secs(3))), [0, 2_000]);
        let many = Schedule::constant(3.0, Duration::from_secs(1_000_000));
        assert_eq!(many.due(2_999_999).map(|due| due.as_secs()), Some(999_999));
        assert_eq!(many.due(3_000_000), None);
    }

    #[test]
    fn due_before_matches_individual_due_times() {
        let times: Arc<[Duration]> = (0..50).map(|number| Duration::from_millis(number * number)).collect();
        for schedule in [
            Schedule::constant(7.0, Duration::from_secs(2)),
            Schedule::constant(0.3, Duration::from_secs(10)),
            Schedule::recorded(times.clone(), 3.0, None),
            Schedule::recorded(times, 1.0, Some(Duration::from_secs(1))),
        ] {
            for millis in (0..11_000).step_by(50) {
                let time = Duration::from_millis(millis);
                let due = (0..).map_while(|number| schedule.due(number)).filter(|due| *due < time).count();
                assert_eq!(schedule.due_before(time), due as u64, "{schedule:?} before {time:?}");
            }
        }
    }

    #[test]
    fn recorded_call_intervals_scale_with_speed() {
        let times: Arc<[Duration]> = [0, 100, 900, 1_050, 4_000].map(Duration::from_millis).into();
        let own = Schedule::recorded(times.clone(), 1.0, None);
        assert_eq!(due(&own), [0, 100, 900, 1_050, 4_000]);
        assert_eq!(own.busiest_second(), 3.0);
        let twice = Schedule::recorded(times.clone(), 2.0, None);
        assert_eq!(due(&twice), [0, 50, 450, 525, 2_000]);
        assert_eq!((twice.busiest_second(), twice.length().as_millis()), (4.0, 2_001));
        assert_eq!(due(&Schedule::recorded(times, 1.0, Some(Duration::from_secs(1)))), [0, 100, 900]);
    }
}
