//! Deprecated aliases for renamed functions.

use std::time::Duration;

/// Renamed to [`from_proto`](super::from_proto).
#[deprecated(note = "renamed to `from_proto`")]
pub fn said(duration: prost_types::Duration) -> Option<Duration> {
    super::from_proto(duration)
}

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated, reason = "the test covers the deprecated names")]
    fn deprecated_alias_matches_from_proto() {
        let second = prost_types::Duration { seconds: 1, nanos: 0 };
        assert_eq!(crate::duration::said(second), crate::duration::from_proto(second));
    }
}
