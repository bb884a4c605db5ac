//! Deprecated aliases for renamed constants.

use std::time::Duration;

macro_rules! renamed {
    ($($old:ident: $kind:ty = $new:ident;)*) => {$(
        #[doc = concat!("Renamed to [`", stringify!($new), "`](super::", stringify!($new), ").")]
        #[deprecated(note = "renamed; see this constant's documentation for the new name")]
        pub const $old: $kind = super::$new;
    )*};
}

renamed! {
    ANSWER_PATIENCE: Duration = ANSWER_TIMEOUT;
    CONNECT_PATIENCE: Duration = CONNECT_TIMEOUT;
    CONNECT_LEAST: Duration = CONNECT_MIN;
    TIMEOUT_MOST: Duration = TIMEOUT_MAX;
    STREAM_CREDITS_MOST: usize = STREAM_CREDITS_MAX;
    UNSENT_AGAIN: u32 = UNSENT_RETRIES;
    AWAY: Duration = REDIAL_INTERVAL;
}

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated, reason = "the test covers the deprecated names")]
    fn deprecated_constants_match_their_replacements() {
        assert_eq!(crate::client::limits::ANSWER_PATIENCE, crate::client::limits::ANSWER_TIMEOUT);
        assert_eq!(crate::client::limits::CONNECT_PATIENCE, crate::client::limits::CONNECT_TIMEOUT);
        assert_eq!(crate::client::limits::CONNECT_LEAST, crate::client::limits::CONNECT_MIN);
        assert_eq!(crate::client::limits::TIMEOUT_MOST, crate::client::limits::TIMEOUT_MAX);
        assert_eq!(crate::client::limits::STREAM_CREDITS_MOST, crate::client::limits::STREAM_CREDITS_MAX);
        assert_eq!(crate::client::limits::UNSENT_AGAIN, crate::client::limits::UNSENT_RETRIES);
        assert_eq!(crate::client::limits::AWAY, crate::client::limits::REDIAL_INTERVAL);
    }
}
