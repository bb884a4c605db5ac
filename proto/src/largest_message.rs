//! Negotiates the maximum message size of an `InvokeStream`.
//!
//! Each side announces its limit, so that the other side can fail an oversized call or reply
//! individually. Sending an oversized message would end the stream and fail all of its calls.

use tonic::metadata::{MetadataMap, MetadataValue};

/// The header in which each side announces the largest message it accepts, in bytes.
pub const MESSAGE_BYTES: &str = "rollcall-message-bytes";

/// Announces in `headers` that this side accepts messages of up to `bytes` bytes.
pub fn say(headers: &mut MetadataMap, bytes: usize) {
    headers.insert(MESSAGE_BYTES, MetadataValue::from(bytes));
}

/// Returns the smaller of `own` and the limit that the peer announced in `headers`, or `own` if it
/// announced none.
pub fn agreed(headers: &MetadataMap, own: usize) -> usize {
    let announced = headers.get(MESSAGE_BYTES).and_then(|value| value.to_str().ok()?.parse().ok());
    announced.map_or(own, |announced: usize| announced.min(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaller_limit_wins_and_missing_header_is_ignored() {
        let mut headers = MetadataMap::new();
        assert_eq!(agreed(&headers, 7), 7);
        say(&mut headers, 5);
        assert_eq!((agreed(&headers, 7), agreed(&headers, 3)), (5, 3));
        headers.insert(MESSAGE_BYTES, MetadataValue::from_static("many"));
        assert_eq!(agreed(&headers, 7), 7);
    }
}
