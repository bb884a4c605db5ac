//! A streamed reply completes, and its bytes arrive once and in order.

use super::Violation;

const NAME: &str = "streams_intact";

/// The two ends of a streamed reply.
#[derive(Debug, Clone)]
pub struct StreamRecord {
    pub device_id: String,
    /// The bytes that the handler was given to produce.
    pub sent: Vec<u8>,
    pub received: Vec<u8>,
    /// The reason why the stream did not complete.
    pub error: Option<String>,
}

/// Checks that the reader received exactly the bytes that were sent, and no error.
pub fn streams_intact(record: &StreamRecord) -> Option<Violation> {
    let StreamRecord { device_id, sent, received, error } = record;
    let difference = sent.iter().zip(received).position(|(sent, received)| sent != received);
    let problem = match (difference, error) {
        (Some(offset), _) => format!("differs at byte {offset}"),
        (None, Some(error)) => format!("was cut: {error}"),
        (None, None) if sent.len() != received.len() => "looks complete".to_owned(),
        (None, None) => return None,
    };
    let progress = format!("{} of {} bytes", received.len(), sent.len());
    Some(Violation::of(NAME, format!("after {progress}, the stream of {device_id} {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_lost_repeated_and_reordered_bytes_and_cuts() {
        let record = |received: &str| StreamRecord {
            device_id: "d".into(),
            sent: "abc".into(),
            received: received.into(),
            error: None,
        };
        assert_eq!(streams_intact(&record("abc")), None);
        for received in ["ab", "ac", "abbc", "abcc", "acb"] {
            assert!(streams_intact(&record(received)).is_some(), "{received}");
        }
        assert!(streams_intact(&StreamRecord { error: Some("lost".into()), ..record("abc") }).is_some());
    }
}
