//! Metadata entries, called marks, that the caller side of the Sekiro listener exchanges with its
//! device side, which may run on another node.
//!
//! When both the caller and the device use Sekiro's protocols, the marks let a reply pass through
//! unchanged. Without them, each side treats the other as a native Rollcall caller or agent.

use std::collections::HashMap;

use rollcall_router::Headers;

/// Holds the unique name of a Sekiro caller's call. Such a caller receives replies exactly as the
/// device sent them.
const CALL: &str = "sekiro-call";
/// Marks a call as a follow-up query about the call named in `CALL`.
const QUESTION: &str = "sekiro-question";
/// Holds the [`ReplyForm`] of a Sekiro device's reply.
const FORM: &str = "sekiro-form";
/// Present if further parts of the reply can be fetched.
const MORE: &str = "sekiro-more";

/// Identifies the call of a Sekiro caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CallMark {
    /// A random, unguessable name.
    pub(super) name: String,
    /// `None` for the original call.
    pub(super) question: Option<FollowUp>,
}

/// A follow-up query about an earlier call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowUp {
    /// Fetches the next part of the reply.
    Part,
    /// Fetches the sequence number under which the device received the call.
    Number,
}

impl FollowUp {
    fn as_str(self) -> &'static str {
        match self {
            Self::Part => "part",
            Self::Number => "number",
        }
    }
}

impl CallMark {
    /// Generates the mark of a new call.
    pub(super) fn new() -> Self {
        Self { name: format!("{:032x}", rand::random::<u128>()), question: None }
    }

    /// Returns the mark of a follow-up query about this call.
    pub(super) fn asking(&self, question: FollowUp) -> Self {
        Self { name: self.name.clone(), question: Some(question) }
    }

    /// Returns call headers with this mark and the JSON content type.
    pub(super) fn headers(&self) -> Headers {
        let mut headers = Headers::new("application/json".to_owned(), HashMap::new());
        headers.insert(CALL.to_owned(), self.name.clone());
        if let Some(question) = self.question {
            headers.insert(QUESTION.to_owned(), question.as_str().to_owned());
        }
        headers
    }

    /// Reads the mark from a call's metadata.
    pub(super) fn of(metadata: &HashMap<String, String>) -> Option<Self> {
        let question = metadata.get(QUESTION).map(String::as_str);
        let known =
            [FollowUp::Part, FollowUp::Number].into_iter().find(|known| Some(known.as_str()) == question);
        metadata.get(CALL).map(|name| Self { name: name.clone(), question: known })
    }
}

/// The protocol in which a Sekiro device replied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyForm {
    /// A binary-protocol packet. Its content type is in the reply's headers.
    Packet,
    /// A JSON object from a WebSocket device.
    Page,
}

impl ReplyForm {
    fn as_str(self) -> &'static str {
        match self {
            Self::Packet => "packet",
            Self::Page => "page",
        }
    }

    /// Reads the form from a reply's headers. Returns `None` for the reply of a native agent.
    pub(super) fn of(headers: &Headers) -> Option<Self> {
        let form = headers.get(FORM)?;
        [Self::Packet, Self::Page].into_iter().find(|known| known.as_str() == form)
    }

    /// Returns the metadata that marks a reply with this form.
    pub(super) fn metadata(self, has_more: bool) -> HashMap<String, String> {
        let mut metadata = HashMap::from([(FORM.to_owned(), self.as_str().to_owned())]);
        if has_more {
            metadata.insert(MORE.to_owned(), "true".to_owned());
        }
        metadata
    }
}

/// Returns whether further parts of a reply can be fetched.
pub(super) fn has_more(headers: &Headers) -> bool {
    headers.get(MORE).is_some()
}

/// The error message that Sekiro's server returns if a device disconnects during a call.
pub(super) const LOST: &str = "sekiro upstream lose connection";

/// Formats [`LOST`] as a handler error that carries the call's sequence number to the caller side.
pub(super) fn lost(number: i32) -> String {
    format!("{LOST} (call {number})")
}

/// Extracts the sequence number from an error created by [`lost`].
pub(super) fn lost_number(error: &str) -> Option<i32> {
    error.strip_prefix(LOST)?.strip_prefix(" (call ")?.strip_suffix(')')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_round_trip() {
        let call = CallMark::new();
        for mark in [call.clone(), call.asking(FollowUp::Part), call.asking(FollowUp::Number)] {
            assert_eq!(CallMark::of(&mark.headers().into_parts().1), Some(mark));
        }
        assert_ne!(CallMark::new().name, call.name);
        for (form, more) in [(ReplyForm::Packet, false), (ReplyForm::Page, true)] {
            let headers = Headers::new(String::new(), form.metadata(more));
            assert_eq!((ReplyForm::of(&headers), has_more(&headers)), (Some(form), more));
        }
        assert_eq!(lost_number(&lost(17)), Some(17));
        assert_eq!(lost_number("it is lost (call 17)"), None);
    }
}
