//! Deprecated constants, kept for compatibility with version 0.1.0.

use std::time::Duration;

macro_rules! renamed {
    ($($old:ident: $kind:ty = $new:ident;)*) => {$(
        #[doc = concat!("Renamed to [`", stringify!($new), "`](super::", stringify!($new), ").")]
        #[deprecated(note = "renamed; see the documentation for the new name")]
        pub const $old: $kind = super::$new;
    )*};
}

renamed! {
    ROOM_BYTES: u64 = RECEIVE_CREDIT_BYTES;
    DIAL_PATIENCE: Duration = DIAL_TIMEOUT;
    DOUBTED_DIAL_PATIENCE: Duration = SUSPECT_DIAL_TIMEOUT;
    ENROL_PATIENCE: Duration = ENROL_TIMEOUT;
    WELCOME_PATIENCE: Duration = WELCOME_TIMEOUT;
    ATTACH_PATIENCE: Duration = ATTACH_TIMEOUT;
    KEEPALIVE_PATIENCE: Duration = KEEPALIVE_TIMEOUT;
    MINUTE: Duration = SUPERSEDED_WAIT;
    REFUSED_MIN: Duration = REFUSED_BACKOFF_MIN;
    STABLE: Duration = STABLE_SESSION;
    IDLE_LINK: Duration = IDLE_CONNECTION;
    FAREWELL: Duration = CLOSE_TIMEOUT;
    KEPT_RESULTS: usize = REPLAY_RESULTS;
    KEPT_BYTES: u64 = REPLAY_BYTES;
    KEPT_FOR: Duration = REPLAY_FOR;
    PAST_CALLS: usize = ENDED_CALLS;
    ONCE_NAMES: usize = IDEMPOTENT_CALLS;
    ONCE_BYTES: u64 = IDEMPOTENT_BYTES;
    ONCE_FOR: Duration = IDEMPOTENT_FOR;
    ONCE_JOINED: usize = JOINED_CALLS;
    SAID_LONGEST: Duration = DURATION_MAX;
    BLOCK_MOST: Duration = BLOCK_MAX;
    KEPT_PIPES: usize = OPEN_PIPES;
}

/// Unused. Formerly the number of frame batches read ahead of the worker.
#[deprecated(note = "has no effect: frames are not read ahead")]
pub const INBOX_BATCHES: usize = 16;
/// Unused. Formerly the number of frames in a batch.
#[deprecated(note = "has no effect: frames are not read ahead")]
pub const INBOX_BATCH: usize = 256;
/// Unused. Formerly the number of handlers that one task started before yielding.
#[deprecated(note = "has no effect: each offloaded handler has a task")]
pub const HANDLERS_A_TURN: usize = 64;

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated, reason = "the test covers the deprecated names")]
    fn deprecated_constants_match_their_replacements() {
        assert_eq!(crate::limits::ROOM_BYTES, crate::limits::RECEIVE_CREDIT_BYTES);
        assert_eq!(crate::limits::DIAL_PATIENCE, crate::limits::DIAL_TIMEOUT);
        assert_eq!(crate::limits::DOUBTED_DIAL_PATIENCE, crate::limits::SUSPECT_DIAL_TIMEOUT);
        assert_eq!(crate::limits::ENROL_PATIENCE, crate::limits::ENROL_TIMEOUT);
        assert_eq!(crate::limits::WELCOME_PATIENCE, crate::limits::WELCOME_TIMEOUT);
        assert_eq!(crate::limits::ATTACH_PATIENCE, crate::limits::ATTACH_TIMEOUT);
        assert_eq!(crate::limits::KEEPALIVE_PATIENCE, crate::limits::KEEPALIVE_TIMEOUT);
        assert_eq!(crate::limits::MINUTE, crate::limits::SUPERSEDED_WAIT);
        assert_eq!(crate::limits::REFUSED_MIN, crate::limits::REFUSED_BACKOFF_MIN);
        assert_eq!(crate::limits::STABLE, crate::limits::STABLE_SESSION);
        assert_eq!(crate::limits::IDLE_LINK, crate::limits::IDLE_CONNECTION);
        assert_eq!(crate::limits::FAREWELL, crate::limits::CLOSE_TIMEOUT);
        assert_eq!(crate::limits::KEPT_RESULTS, crate::limits::REPLAY_RESULTS);
        assert_eq!(crate::limits::KEPT_BYTES, crate::limits::REPLAY_BYTES);
        assert_eq!(crate::limits::KEPT_FOR, crate::limits::REPLAY_FOR);
        assert_eq!(crate::limits::PAST_CALLS, crate::limits::ENDED_CALLS);
        assert_eq!(crate::limits::ONCE_NAMES, crate::limits::IDEMPOTENT_CALLS);
        assert_eq!(crate::limits::ONCE_BYTES, crate::limits::IDEMPOTENT_BYTES);
        assert_eq!(crate::limits::ONCE_FOR, crate::limits::IDEMPOTENT_FOR);
        assert_eq!(crate::limits::ONCE_JOINED, crate::limits::JOINED_CALLS);
        assert_eq!(crate::limits::SAID_LONGEST, crate::limits::DURATION_MAX);
        assert_eq!(crate::limits::BLOCK_MOST, crate::limits::BLOCK_MAX);
        assert_eq!(crate::limits::KEPT_PIPES, crate::limits::OPEN_PIPES);
        assert_eq!(crate::limits::HANDLERS_A_TURN, 64);
    }
}
