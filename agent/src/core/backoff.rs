//! Retry delays, as pure functions of the failure count and a random number between 0 and 1.

use std::time::Duration;

use rollcall_session::Backoff;

use crate::limits;

const DIAL: Backoff =
    Backoff { min: limits::BACKOFF_MIN, max: limits::BACKOFF_MAX, jitter: Backoff::HALF_RANDOM };
const REFUSED: Backoff =
    Backoff { min: limits::REFUSED_BACKOFF_MIN, max: limits::SUPERSEDED_WAIT, jitter: Backoff::HALF_RANDOM };

/// Returns the delay before the next dial after `failures` consecutive failures. The delay doubles
/// only after each of the `servers` has been tried.
pub(crate) fn pause(failures: u32, servers: usize, random: f64) -> Duration {
    DIAL.pause(failures / u32::try_from(servers.max(1)).unwrap_or(u32::MAX), random)
}

/// Returns a delay of 60 to 90 seconds, for close codes that forbid reconnecting within a minute.
pub(crate) fn minute(random: f64) -> Duration {
    limits::SUPERSEDED_WAIT.mul_f64(1.0 + random.clamp(0.0, 1.0) / 2.0)
}

/// Returns the delay after `refusals` consecutive authentication or authorization failures. Only an
/// operator can fix these, so the delay grows to a minute. It starts short so that the device
/// recovers quickly from a brief misconfiguration.
pub(crate) fn auth_backoff(refusals: u32, random: f64) -> Duration {
    REFUSED.pause(refusals, random)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn backoff_doubles_after_every_server_is_tried() {
        let pauses: Vec<_> = (0..7).map(|failures| pause(failures, 3, 1.0).as_millis()).collect();
        assert_eq!(pauses, [200, 200, 200, 400, 400, 400, 800]);
    }

    proptest! {
        #[test]
        fn backoff_is_bounded_and_monotonic(failures: u32, servers in 0usize..50, random in 0.0..=1.0f64) {
            let now = pause(failures, servers, random);
            prop_assert!(now >= limits::BACKOFF_MIN / 2 && now <= limits::BACKOFF_MAX);
            prop_assert!(pause(failures.saturating_add(1), servers, random) >= now);
        }

        #[test]
        fn auth_backoff_starts_short_and_grows_long(random in 0.0..=1.0f64) {
            let waits: Duration = (0..4).map(|refusals| auth_backoff(refusals, random)).sum();
            prop_assert!(waits <= Duration::from_secs(30));
            prop_assert!(auth_backoff(u32::MAX, random) >= limits::SUPERSEDED_WAIT / 2);
        }

        #[test]
        fn jitter_never_shortens_superseded_wait(random in 0.0..=1.0f64) {
            prop_assert!(minute(random) >= limits::SUPERSEDED_WAIT);
        }
    }
}
