//! Conversion of protobuf durations.

use std::time::Duration;

/// Converts a protobuf duration, or returns `None` if it is negative.
pub fn from_proto(duration: prost_types::Duration) -> Option<Duration> {
    // Reject large negative values first. `prost-types` negates a negative duration to build its
    // error, which overflows for `i64::MIN`.
    let is_far_below = duration.seconds < i64::from(i32::MIN);
    if is_far_below { None } else { duration.try_into().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_duration_converts_to_none() {
        let of = |seconds, nanos| from_proto(prost_types::Duration { seconds, nanos });
        assert_eq!(of(1, 500_000_000), Some(Duration::from_millis(1_500)));
        assert_eq!(of(-1, 2_000_000_000), Some(Duration::from_secs(1)));
        for seconds in [-1, i64::from(i32::MIN), i64::MIN + 1, i64::MIN] {
            assert_eq!((of(seconds, 0), of(seconds, i32::MIN)), (None, None));
        }
    }
}
