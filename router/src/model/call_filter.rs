//! Restrictions on the calls that a device's connection can carry, such as MQTT subscriptions.
//!
//! They are not part of the device's profile, so only its holder knows them.

use std::fmt::Debug;

use rollcall_proto::peer::RefusalKind;
use tokio::time::Instant;

use super::outcome::{Failure, Reason};
use crate::limits;

/// The name of the entry that holds the caller's identity, on a connection that has no field for it.
pub const CALLER_KEY: &str = "rollcall-caller";

/// Tells the router which group calls a connection would refuse, so that it picks another device.
pub trait CallFilter: Debug + Send + Sync {
    /// Returns why the connection would refuse such a call, or `None` if it would accept it. This runs
    /// for each candidate device, so it must be fast.
    fn mismatch(&self, action: &str, size: CallSize) -> Option<Mismatch>;
}

/// A call whose size is computed on demand, because few devices have a filter.
pub(crate) trait Measure: Debug {
    fn size(&self) -> CallSize;
}

/// Returns whether `text` has no control character and no Unicode noncharacter. MQTT lets a receiver
/// close the connection because of either.
pub fn is_plain_text(text: &str) -> bool {
    let is_noncharacter = |code: u32| (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe;
    !text.chars().any(|letter| letter.is_control() || is_noncharacter(letter.into()))
}

/// The sizes of a call's variable parts. A media type or metadata entry counts only if it
/// [is plain text](is_plain_text), because a filtered connection omits the others.
#[derive(Debug, Clone, Copy)]
pub struct CallSize {
    /// The length of the payload.
    pub payload_bytes: usize,
    /// The length of the media type.
    pub content_type_bytes: usize,
    /// The number of metadata entries.
    pub metadata_entries: usize,
    /// The total length of the metadata's keys and values.
    pub metadata_bytes: usize,
}

impl CallSize {
    /// Measures a call with a payload of `payload_bytes`.
    pub fn new<'a>(
        payload_bytes: usize,
        content_type: &str,
        metadata: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let (metadata_entries, metadata_bytes) = metadata
            .filter(|(key, value)| is_plain_text(key) && is_plain_text(value))
            .fold((0, 0), |(entries, bytes), (key, value)| (entries + 1, bytes + key.len() + value.len()));
        let content_type_bytes = if is_plain_text(content_type) { content_type.len() } else { 0 };
        Self { payload_bytes, content_type_bytes, metadata_entries, metadata_bytes }
    }

    /// Adds the entry [`CALLER_KEY`], in which a filtered connection sends the caller's identity.
    #[must_use]
    pub fn with_caller(mut self, caller: &str) -> Self {
        if !caller.is_empty() && is_plain_text(caller) {
            self.metadata_entries += 1;
            self.metadata_bytes += CALLER_KEY.len() + caller.len();
        }
        self
    }
}

/// Why one or more devices cannot receive a call that other devices of their group may accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mismatch {
    pub cause: MismatchCause,
    /// The time until which a new device may still add a subscription that matches the call.
    pub subscribe_deadline: Option<Instant>,
}

/// The cause of a [`Mismatch`]. If devices differ, the caller receives the greatest one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MismatchCause {
    /// The device does not receive the action.
    Action,
    /// The device receives the action, but the call is too large.
    Size {
        /// The size of the largest packet that the device accepts.
        limit: u32,
        /// The size of the call's packet.
        bytes: u32,
    },
    /// The device has no subscriptions.
    Unsubscribed,
}

impl MismatchCause {
    /// Returns the failure that a caller receives.
    pub(crate) fn failure(self) -> Failure {
        match self {
            Self::Action => {
                Failure::not_executed(Reason::ActionUnknown, "no subscription matches the action")
            }
            Self::Size { bytes, limit } => Failure::not_executed(
                Reason::PayloadTooLarge,
                format!("the call needs a packet of {bytes} bytes, but the device accepts {limit}"),
            ),
            Self::Unsubscribed => Failure::not_executed(
                Reason::NotConnected,
                "the MQTT device is connected, but has not subscribed to `call/#`",
            ),
        }
    }
}

impl Mismatch {
    /// Combines the mismatches of two devices.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            cause: self.cause.max(other.cause),
            subscribe_deadline: self.subscribe_deadline.max(other.subscribe_deadline),
        }
    }

    /// Returns the failure that a holder sends to the call's origin.
    pub(crate) fn refusal(self, now: Instant) -> Failure {
        let mut failure = self.cause.failure();
        let may_subscribe = self.subscribe_deadline.is_some_and(|deadline| now < deadline);
        failure.refusal.set_kind(if may_subscribe {
            RefusalKind::MaySubscribe
        } else {
            RefusalKind::Unsuitable
        });
        failure
    }
}

/// Returns when a call that has waited for a subscription since `start` gives up. Half of its remaining
/// time is left for the handler, or for a fallback.
pub(crate) fn end_of_subscribe_wait(start: Instant, deadline: Instant) -> Instant {
    start + limits::SUBSCRIBE_WAIT.min(deadline.saturating_duration_since(start) / 2)
}
