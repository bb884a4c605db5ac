//! Validation and rate accounting for device events, shared by agents and nodes.

use std::time::Duration;

use crate::limits::{EVENT_BYTES, EVENT_TYPE_BYTES, EVENT_UNIT_BYTES, EVENTS_PER_SECOND, NAME_BYTES};

/// The topic prefix that is reserved for events published by nodes.
pub const RESERVED_TOPICS: &str = "rollcall.";

/// Why an event cannot be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidEvent {
    /// The topic is empty, too long, or starts with [`RESERVED_TOPICS`].
    Topic,
    /// The payload exceeds [`EVENT_BYTES`], or the media type exceeds [`EVENT_TYPE_BYTES`].
    TooLarge,
}

/// Validates an event's topic, payload size and media type.
///
/// # Errors
///
/// Returns the first violation.
pub fn check_event(topic: &str, payload_bytes: usize, content_type: &str) -> Result<(), InvalidEvent> {
    if topic.is_empty() || topic.len() > NAME_BYTES || topic.starts_with(RESERVED_TOPICS) {
        return Err(InvalidEvent::Topic);
    }
    if payload_bytes > EVENT_BYTES || content_type.len() > EVENT_TYPE_BYTES {
        return Err(InvalidEvent::TooLarge);
    }
    Ok(())
}

/// Returns the cost of an event against a device's rate limit, expressed as the time that the
/// limiter needs to refill that amount.
#[must_use]
pub fn event_cost(payload_bytes: usize) -> Duration {
    let units = 1 + payload_bytes / EVENT_UNIT_BYTES;
    Duration::from_secs(units as u64) / EVENTS_PER_SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_topics_and_oversized_events_are_rejected() {
        let check = |topic: &str, payload_bytes| check_event(topic, payload_bytes, "text/plain");
        let longest = "t".repeat(NAME_BYTES);
        for topic in ["door", "rollcall", "rollcalls.door", "a b", &longest] {
            assert_eq!(check(topic, EVENT_BYTES), Ok(()), "{topic}");
        }
        for topic in ["", "rollcall.", "rollcall.connected", &format!("{longest}t")] {
            assert_eq!(check(topic, 0), Err(InvalidEvent::Topic), "{topic}");
        }
        assert_eq!(check("door", EVENT_BYTES + 1), Err(InvalidEvent::TooLarge));
        let long_type = "t".repeat(EVENT_TYPE_BYTES + 1);
        assert_eq!(check_event("door", 0, &long_type), Err(InvalidEvent::TooLarge));
    }
}
