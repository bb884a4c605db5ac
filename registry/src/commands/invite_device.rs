//! The `InviteDevice` command.

use std::{fmt, sync::Arc};

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, bytes_to_proto},
    limits::ENROLMENT_TOKENS,
    model::{
        enrolment::{EnrolmentToken, TokenDigest},
        ids::{LogIndex, UnixMillis},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Stores an enrolment token, with which a device can register its own key.
///
/// Idempotent: the token is not handed out until the entry is committed, so it cannot have been
/// consumed before a retry. A repeat does not reset the count of a reusable token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InviteDevice {
    pub token: TokenDigest,
    /// What the token permits.
    pub invitation: EnrolmentToken,
    /// The proposer's wall-clock time. Tokens that expired before it are removed.
    pub at: UnixMillis,
}

impl fmt::Display for InviteDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "store enrolment token {}", self.token)
    }
}

impl LogCommand for InviteDevice {
    type Message = proto::InviteDevice;

    fn to_proto(&self) -> proto::InviteDevice {
        proto::InviteDevice {
            token_sha256: bytes_to_proto(&self.token.0),
            invitation: Some(self.invitation.to_proto()),
            at_unix_ms: self.at.0,
        }
    }

    fn from_proto(message: proto::InviteDevice) -> Result<Self, CodecError> {
        Ok(Self {
            token: TokenDigest::from_proto(&message.token_sha256)?,
            invitation: EnrolmentToken::from_proto(message.invitation)?,
            at: UnixMillis(message.at_unix_ms),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let enrolments = Arc::make_mut(&mut state.founded()?.settings.enrolments);
        enrolments.remove_tokens(|_, token| token.until <= self.at);
        let stored = enrolments.tokens.get(&self.token);
        let is_full = stored.is_none() && enrolments.tokens.len() >= ENROLMENT_TOKENS;
        if !is_full && stored.is_none_or(|token| token.reuse.is_none()) {
            enrolments.add_token(self.token, self.invitation.clone());
        }
        state.publish_cluster();
        if is_full { Err(CommandRefusal::TooManyEnrolmentTokens) } else { Ok(Applied::default()) }
    }
}
