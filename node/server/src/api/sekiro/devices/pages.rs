//! The message format of WebSocket devices, which are mostly web pages. Each message is a JSON
//! object.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use tokio_tungstenite::tungstenite::{
    Error, Message,
    error::ProtocolError,
    protocol::{CloseFrame, frame::coding::CloseCode},
};

use super::{
    carry::{Dialect, Fault},
    reply::DeviceReply,
    session::{Fragment, FromDevice, ToDevice},
};
use crate::api::sekiro::{json, parameters::name};

/// The [`Dialect`] of WebSocket devices.
#[derive(Clone, Copy)]
pub(super) struct Pages;

/// The longest reason in a close frame (RFC 6455, section 5.5).
const CLOSE_REASON_BYTES: usize = 123;
const NOT_A_REPLY: &str = "a message is not a JSON object with a positive number in `__sekiro_seq__`";
/// The warning for a reply that is a bare JSON value. For `resolve("123")`, Sekiro's web client
/// sends just `123`, without the call's sequence number.
const BARE_VALUE: &str = "a reply is a bare JSON value, so its call will time out: resolve an object";

fn read_text(text: &str) -> Result<FromDevice, Fault> {
    let names = [
        name::NUMBER,
        "__sekiro_is_frame",
        "__sekiro_index",
        "__sekiro_frame_total",
        "__sekiro_base64",
        "__sekiro_content",
    ];
    let not_a_reply = || Fault::Violation(NOT_A_REPLY.to_owned());
    let Some([number, is_frame, index, total, is_base64, content]) = json::pick(text, names) else {
        let is_bare = !text.trim_start().starts_with('[') && json::is_valid(text);
        return if is_bare { Ok(FromDevice::Ignored(BARE_VALUE)) } else { Err(not_a_reply()) };
    };
    let number = integer(number).filter(|number| *number > 0).ok_or_else(not_a_reply)?;
    if is_frame != Some("true") {
        return Ok(FromDevice::Reply(number, DeviceReply::Page(text.to_owned()), false));
    }
    let content = content.filter(|content| content.starts_with('"')).map(json::unquote);
    let content = content.and_then(|content| match is_base64 {
        Some("true") => STANDARD.decode(content).ok(),
        _ => Some(content.into_owned()),
    });
    Ok(match (integer(index), integer(total), content) {
        (Some(index), Some(total), Some(content)) => {
            FromDevice::Fragment(number, Fragment { index, total, content })
        }
        _ => FromDevice::Unreadable(number, "a fragment has no valid index, total or content".to_owned()),
    })
}

/// Parses a number, which may be quoted.
fn integer<T: std::str::FromStr>(value: Option<&str>) -> Option<T> {
    value?.trim_matches('"').parse().ok()
}

impl Dialect for Pages {
    type Inbound = Message;
    type Outbound = Message;
    type Error = Error;

    fn cost(message: &Message) -> usize {
        message.len()
    }

    fn is_ping(message: &Message) -> bool {
        message.is_ping()
    }

    fn fault(error: &Error) -> Option<Fault> {
        match error {
            Error::Capacity(error) => {
                Some(Fault::TooLarge(format!("a reply exceeds `max_payload`: {error}")))
            }
            Error::Protocol(
                ProtocolError::ResetWithoutClosingHandshake | ProtocolError::SendAfterClosing,
            ) => None,
            Error::Protocol(_) | Error::Utf8(_) => Some(Fault::Violation(error.to_string())),
            _ => None,
        }
    }

    fn read(self, message: Message) -> Result<Option<FromDevice>, Fault> {
        match message {
            Message::Text(text) => read_text(&text).map(Some),
            Message::Binary(_) => Err(Fault::Violation("binary messages are not supported".to_owned())),
            Message::Pong(_) => Ok(Some(FromDevice::Heartbeat)),
            // tungstenite responds to pings automatically.
            Message::Ping(_) | Message::Close(_) | Message::Frame(_) => Ok(None),
        }
    }

    fn write(message: ToDevice) -> Message {
        match message {
            ToDevice::Call(number, parameters) => {
                let members = parameters.strip_prefix('{').unwrap_or("}");
                let comma = if members == "}" { "" } else { "," };
                Message::text(format!("{{\"{}\":{number}{comma}{members}", name::NUMBER))
            }
            ToDevice::Heartbeat => Message::Ping(Bytes::new()),
        }
    }

    fn closing(fault: &Fault) -> Option<Message> {
        let (code, reason) = match fault {
            Fault::TooLarge(reason) => (CloseCode::Size, reason),
            Fault::Violation(reason) => (CloseCode::Policy, reason),
        };
        let reason = (0..=CLOSE_REASON_BYTES).rev().find_map(|end| reason.get(..end)).unwrap_or_default();
        Some(Message::Close(Some(CloseFrame { code, reason: reason.into() })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{api::sekiro::devices::replay, scaling::assert_linear};

    /// A fragment of the reply to call 2. `content` is the inside of a string literal.
    fn fragment(index: usize, total: usize, content: &str) -> String {
        format!(
            r#"{{"__sekiro_is_frame":true,"__sekiro_frame_total":{total},"__sekiro_index":{index},
            "__sekiro_seq__":2,"__sekiro_base64":false,"__sekiro_content":"{content}"}}"#
        )
    }

    fn joined(messages: &[String], limit: usize) -> Result<String, String> {
        let results = replay::page(messages.iter().map(String::as_str), limit);
        let [result] = &results[..] else { panic!("{results:?}") };
        match &result.error {
            Some(error) => Err(error.message.clone()),
            None => Ok(String::from_utf8(result.payload.to_vec()).unwrap()),
        }
    }

    #[test]
    fn calls_and_replies_use_sekiro_wire_format() {
        for (parameters, expected) in
            [(r#"{"action":"a"}"#, r#"{"__sekiro_seq__":2,"action":"a"}"#), ("{}", r#"{"__sekiro_seq__":2}"#)]
        {
            assert_eq!(Pages::write(ToDevice::Call(2, parameters.to_owned())), Message::text(expected));
        }
        let answer = r#"{"data":"ok","status":0,"__sekiro_seq__":2}"#;
        assert_eq!(read_text(answer), Ok(FromDevice::Reply(2, DeviceReply::Page(answer.to_owned()), false)));
    }

    #[test]
    fn fragments_join_out_of_order_and_across_surrogate_pairs() {
        let messages = [
            fragment(2, 3, ""),
            fragment(0, 3, r#"{\"a\":\"\\n\ud83d"#),
            fragment(1, 3, r#"\ude00\ud83d\"}"#),
        ];
        assert_eq!(joined(&messages, 4096).unwrap(), r#"{"a":"\n😀\ud83d"}"#);
    }

    #[test]
    fn base64_fragments_may_hold_utf8_or_encoded_surrogates() {
        for bytes in ["[\"😀\"]".as_bytes(), b"[\"\xed\xa0\xbd\xed\xb8\x80\"]"] {
            let (first, second) = bytes.split_at(3);
            let messages = [(0, first), (1, second)]
                .map(|(index, part)| fragment(index, 2, &STANDARD.encode(part)).replace(":false", ":true"));
            assert_eq!(joined(&messages, 4096).unwrap(), "[\"😀\"]");
        }
    }

    #[test]
    fn bad_fragments_fail_their_call_with_the_cause() {
        let base64 = |content| fragment(0, 1, content).replace(":false", ":true");
        for (messages, cause) in [
            (vec![fragment(0, 2, "a"), fragment(0, 2, "a")], "repeated"),
            (vec![fragment(0, 3, "["), fragment(1, 2, "]")], "does not match"),
            (vec![fragment(0, 0, "")], "does not match"),
            (vec![fragment(0, 2, &"x".repeat(4097))], "4096 bytes"),
            (vec![fragment(0, usize::MAX, "")], "4096 bytes"),
            (vec![fragment(0, 1, "{")], "not valid JSON"),
            (vec![base64("/w==")], "not valid UTF-8"),
            (vec![base64("?")], "no valid index, total or content"),
        ] {
            let error = joined(&messages, 4096).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn reading_and_joining_are_linear() {
        let fragments = |total: usize| (0..total).map(|at| fragment(at, total, "1")).collect::<Vec<_>>();
        assert_linear("fragments", 200, fragments, |messages| drop(joined(messages, 1 << 24).unwrap()));
        let keys = |count: usize| {
            let members: String = (0..count).map(|key| format!("\"{key:06}\":0,")).collect();
            [format!("{{{members}\"__sekiro_seq__\":3}}")]
        };
        assert_linear("keys", 500, keys, |messages| drop(joined(messages, 1 << 24).unwrap()));
    }

    #[test]
    fn message_that_is_not_a_reply_closes_connection() {
        for wrong in ["hello", "[]", "{}", r#"{"__sekiro_seq__":0}"#, r#"{"__sekiro_seq__":-1}"#] {
            assert_eq!(read_text(wrong), Err(Fault::Violation(NOT_A_REPLY.to_owned())), "{wrong}");
        }
        assert!(Pages.read(Message::Binary(Bytes::new())).is_err());
        assert_eq!(read_text("123"), Ok(FromDevice::Ignored(BARE_VALUE)));
    }

    #[test]
    fn long_close_reason_is_truncated_to_fit() {
        let Some(Message::Close(Some(frame))) = Pages::closing(&Fault::TooLarge("é".repeat(100))) else {
            panic!("expected a close frame")
        };
        assert_eq!((frame.code, frame.reason.len()), (CloseCode::Size, 122));
    }
}
