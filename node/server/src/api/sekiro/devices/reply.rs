//! Converts the reply of a Sekiro device to the result that its caller receives.

use std::collections::HashMap;

use bytes::Bytes;

use crate::api::sekiro::{
    envelope::{self, Envelope},
    json,
    marks::ReplyForm,
    parameters::name,
};

/// A device's reply, or one part of a streamed reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DeviceReply {
    /// The decompressed data of a packet, and its content type.
    Packet { content_type: String, data: Bytes },
    /// The JSON object from a WebSocket device, typically a web page.
    Page(String),
}

/// A payload with its headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) payload: Bytes,
    pub(super) content_type: String,
    pub(super) metadata: HashMap<String, String>,
}

const JSON: &str = "application/json";

impl DeviceReply {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Packet { data, .. } => data.len(),
            Self::Page(text) => text.len(),
        }
    }

    /// Copies the data out of the connection's read buffer. A slice would keep the whole buffer
    /// alive.
    pub(super) fn detached(self) -> Self {
        match self {
            Self::Packet { content_type, data } => {
                Self::Packet { content_type, data: Bytes::copy_from_slice(&data) }
            }
            page @ Self::Page(_) => page,
        }
    }

    /// Like [`Self::into_result`], but for one part of a streamed reply: an envelope without data
    /// yields an empty payload instead of `null`.
    pub(super) fn into_part(self) -> Result<Content, String> {
        let is_envelope =
            matches!(&self, Self::Packet { content_type, .. } if content_type == envelope::CONTENT_TYPE);
        let mut content = self.into_result()?;
        if is_envelope && content.payload == "null" {
            content.payload.clear();
        }
        Ok(content)
    }

    /// Returns the reply unchanged for a Sekiro caller, with metadata that names its wire format.
    pub(super) fn into_written(self, has_more: bool) -> Content {
        match self {
            Self::Packet { content_type, data } => {
                Content { payload: data, content_type, metadata: ReplyForm::Packet.metadata(has_more) }
            }
            Self::Page(text) => Content {
                payload: text.into(),
                content_type: JSON.to_owned(),
                metadata: ReplyForm::Page.metadata(has_more),
            },
        }
    }

    /// Unwraps the reply's data for a caller that uses Rollcall's own API.
    ///
    /// # Errors
    /// Returns the error message if the device reports that its handler failed, or if the envelope
    /// is malformed.
    pub(super) fn into_result(self) -> Result<Content, String> {
        match self {
            Self::Packet { content_type, data } if content_type == envelope::CONTENT_TYPE => {
                let envelope = Envelope::decode(data).ok_or("the device sent a malformed reply")?;
                if envelope.status != 0 {
                    let status = format!("the device replied with status {}", envelope.status);
                    return Err(envelope.message.unwrap_or(status));
                }
                let payload = envelope.data.unwrap_or(Bytes::from_static(b"null"));
                Ok(Content { payload, content_type: JSON.to_owned(), metadata: HashMap::new() })
            }
            Self::Packet { content_type, data } => {
                Ok(Content { payload: data, content_type, metadata: HashMap::new() })
            }
            Self::Page(text) => {
                // Sekiro's browser client reports a failed handler as status -1 with a message. Any
                // other status is application data.
                if let Some([Some("-1"), Some(message)]) = json::pick(&text, ["status", "message"]) {
                    return Err(json::to_text(message));
                }
                let is_data = |(key, _): &(&str, &str)| *json::unquote(key) != *name::NUMBER.as_bytes();
                let object = json::members(&text).map(|members| json::object(members.filter(is_data)));
                let payload = object.unwrap_or(text).into();
                Ok(Content { payload, content_type: JSON.to_owned(), metadata: HashMap::new() })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope(status: i32, message: Option<&str>, data: &'static str) -> DeviceReply {
        let data = Some(Bytes::from(data)).filter(|data| !data.is_empty());
        let data = Envelope { status, message: message.map(str::to_owned), data }.encode();
        DeviceReply::Packet { content_type: envelope::CONTENT_TYPE.to_owned(), data }
    }

    fn result(answer: DeviceReply) -> Result<String, String> {
        answer.into_result().map(|content| String::from_utf8(content.payload.to_vec()).unwrap())
    }

    #[test]
    fn rollcall_callers_receive_data_or_error() {
        let page = |text: &str| DeviceReply::Page(text.to_owned());
        for (answer, expected) in [
            (envelope(0, None, r#"{"b": 1.0}"#), Ok(r#"{"b": 1.0}"#)),
            (envelope(0, None, ""), Ok("null")),
            (envelope(-1, Some("it failed"), ""), Err("it failed")),
            (envelope(7, None, "1"), Err("the device replied with status 7")),
            (page(r#"{"z":1,"__sekiro_seq__":2,"a":"x"}"#), Ok(r#"{"z":1,"a":"x"}"#)),
            (page(r#"{"status":7,"message":"fine"}"#), Ok(r#"{"status":7,"message":"fine"}"#)),
            (page(r#"{"status":-1,"message":"it \"failed\""}"#), Err(r#"it "failed""#)),
            (page(r#"{"status":-1,"message":"a\n\ud83d"}"#), Err("a\n\\ud83d")),
            (page(r#"{"\ud83d":"\ude00"}"#), Ok(r#"{"\ud83d":"\ude00"}"#)),
            (page(r#""text""#), Ok(r#""text""#)),
        ] {
            assert_eq!(result(answer), expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}
