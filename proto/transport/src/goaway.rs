//! Detects that `h2` closed a connection for abuse, such as a flood of stream resets.
//!
//! `h2` sends the client a GOAWAY frame but does not report the cause to the server, so this module
//! looks for that frame in the last bytes written.

/// The size of a frame header: length, type, flags and stream id.
const HEAD_BYTES: usize = 9;
/// The minimum GOAWAY payload: the last stream id and the error code.
const BODY_BYTES: usize = 8;
/// The space for debug data. The longest text that `h2` adds is 25 bytes.
const TEXT_BYTES: usize = 32;
const MAX_BYTES: usize = HEAD_BYTES + BODY_BYTES + TEXT_BYTES;
/// The frame header after the length: type GOAWAY, no flags, stream 0.
const GO_AWAY: [u8; 6] = [7, 0, 0, 0, 0, 0];
/// The error code `ENHANCE_YOUR_CALM`.
const CALM: [u8; 4] = 11_u32.to_be_bytes();

/// Retains the end of the most recent write.
#[derive(Debug)]
pub(crate) struct GoawayDetector {
    end: [u8; MAX_BYTES],
    length: usize,
}

impl Default for GoawayDetector {
    fn default() -> Self {
        Self { end: [0; MAX_BYTES], length: 0 }
    }
}

impl GoawayDetector {
    /// Records the end of `bytes`. Repeating a write is harmless.
    pub(crate) fn written(&mut self, bytes: &[u8]) {
        let end = &bytes[bytes.len().saturating_sub(MAX_BYTES)..];
        self.length = end.len();
        self.end[..self.length].copy_from_slice(end);
    }

    /// Returns true if the last write ended with a GOAWAY frame with the code `ENHANCE_YOUR_CALM`.
    pub(crate) fn is_for_abuse(&self) -> bool {
        let written = &self.end[..self.length];
        (BODY_BYTES..=BODY_BYTES + TEXT_BYTES).any(|length| {
            let frame = written.len().checked_sub(HEAD_BYTES + length).map(|start| &written[start..]);
            frame.is_some_and(|frame| {
                frame[..3] == [0, 0, length as u8]
                    && frame[3..HEAD_BYTES] == GO_AWAY
                    && frame[HEAD_BYTES + 4..HEAD_BYTES + BODY_BYTES] == CALM
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn go_away(reason: u32, text: &str) -> Vec<u8> {
        let head = [&[0, 0, 8 + text.len() as u8][..], &GO_AWAY].concat();
        [&head[..], &5_u32.to_be_bytes(), &reason.to_be_bytes(), text.as_bytes()].concat()
    }

    fn is_for_abuse(written: &[&[u8]]) -> bool {
        let mut detector = GoawayDetector::default();
        written.iter().for_each(|bytes| detector.written(bytes));
        detector.is_for_abuse()
    }

    #[test]
    fn enhance_your_calm_goaway_is_detected() {
        for text in ["", "too_many_resets", "header_list_way_too_large"] {
            let frame = go_away(11, text);
            assert!(is_for_abuse(&[&frame]), "{text}");
            assert!(
                is_for_abuse(&[&[&[7; 100][..], &frame].concat()]),
                "{text}: GOAWAY should be detected after other frames"
            );
            assert!(
                !is_for_abuse(&[&frame, b"more"]),
                "{text}: GOAWAY followed by more data should be ignored"
            );
        }
        assert!(!is_for_abuse(&[]) && !is_for_abuse(&[&[0; 5]]));
        assert!(!is_for_abuse(&[&go_away(0, "")]), "graceful GOAWAY should not count as abuse");
    }
}
