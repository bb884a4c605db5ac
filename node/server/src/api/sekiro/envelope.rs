//! The usual reply format of binary-protocol devices: a status, a message and JSON data. The
//! numbers below are field sizes in bytes.
//!
//! ```text
//! status, 4 | length, 4, message | length, 4, JSON
//! ```
//!
//! A length of 0 encodes null.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{json, text};

/// The pseudo content type that identifies an envelope.
pub(super) const CONTENT_TYPE: &str = "CONTENT_TYPE_SEKIRO_FAST_JSON";

/// A decoded reply envelope.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Envelope {
    /// 0 means success.
    pub(super) status: i32,
    pub(super) message: Option<String>,
    /// The JSON data, exactly as the device sent it.
    pub(super) data: Option<Bytes>,
}

impl Envelope {
    pub(super) fn failed(status: i32, message: impl Into<String>) -> Self {
        Self { status, message: Some(message.into()), data: None }
    }

    /// Decodes an envelope. Returns `None` if `bytes` is malformed.
    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let status = bytes.try_get_i32().ok()?;
        let mut part = || {
            let length = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
            (length <= bytes.len()).then(|| bytes.split_to(length))
        };
        let (message, data) = (part()?, part()?);
        let message = (!message.is_empty()).then(|| text::escape_invalid(&message));
        Some(Self { status, message, data: Some(data).filter(|data| !data.is_empty()) })
    }

    pub(super) fn encode(&self) -> Bytes {
        let (message, data) =
            (self.message.as_deref().unwrap_or_default(), self.data.clone().unwrap_or_default());
        let mut bytes = BytesMut::with_capacity(12 + message.len() + data.len());
        bytes.put_i32(self.status);
        for part in [message.as_bytes(), &data] {
            // Payloads are far smaller than `i32::MAX`.
            bytes.put_i32(i32::try_from(part.len()).unwrap_or_default());
            bytes.put_slice(part);
        }
        bytes.freeze()
    }

    /// Renders the envelope as Sekiro's server does for HTTP callers: always with these keys, in
    /// this order.
    pub(super) fn to_json(&self, client_id: &str) -> Bytes {
        let message = self.message.as_deref().map_or_else(|| "null".to_owned(), json::string);
        let data = self.data.as_deref().unwrap_or(b"null");
        let head = format!(
            r#"{{"clientId":{},"message":{message},"status":{},"data":"#,
            json::string(client_id),
            self.status
        );
        [head.as_bytes(), data, b"}"].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_and_json_forms_match_sekiro() {
        let hi = Envelope { data: Some(Bytes::from_static(b"\"hi\"")), ..Envelope::default() };
        let failed = Envelope::failed(-1, "it failed");
        for (envelope, bytes, shown) in [
            (
                hi,
                &b"\0\0\0\0\0\0\0\0\0\0\0\x04\"hi\""[..],
                r#"{"clientId":"phone-1","message":null,"status":0,"data":"hi"}"#,
            ),
            (
                failed,
                b"\xff\xff\xff\xff\0\0\0\x09it failed\0\0\0\0",
                r#"{"clientId":"phone-1","message":"it failed","status":-1,"data":null}"#,
            ),
        ] {
            assert_eq!(envelope.encode(), bytes);
            assert_eq!(Envelope::decode(Bytes::from_static(bytes)), Some(envelope.clone()));
            assert_eq!(envelope.to_json("phone-1"), shown);
        }
    }

    #[test]
    fn truncated_envelope_is_rejected() {
        for cut in [&b""[..], b"\0\0\0\0", b"\0\0\0\0\0\0\0\x09it", b"\0\0\0\0\xff\xff\xff\xff\0\0\0\0"] {
            assert_eq!(Envelope::decode(Bytes::from_static(cut)), None, "{cut:?}");
        }
    }

    #[test]
    fn invalid_utf8_is_escaped_with_linear_work() {
        let make = |count: usize| {
            let length = u32::try_from(2 * count).unwrap().to_be_bytes();
            Bytes::from([&[0xff; 4][..], &length, &b"a\xe9".repeat(count), &[0; 4]].concat())
        };
        assert_eq!(Envelope::decode(make(1)), Some(Envelope::failed(-1, r"a\xe9")));
        crate::scaling::assert_linear("envelope", 2_000, make, |bytes| {
            Envelope::decode(bytes.clone()).unwrap().to_json("phone-1");
        });
    }
}
