//! The `PutToken` command.

use std::{fmt, sync::Arc};

use rollcall_proto::storage::{self as proto, StoredToken};

use super::{Expect, LogCommand};
use crate::{
    codec::CodecError,
    limits::STORED_TOKENS,
    model::{
        feature_level::FeatureLevel,
        ids::{Etag, LogIndex},
        policy::StoredTokens,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Creates, rotates or revokes a static token. The proposing node validates `token`.
///
/// Idempotent: the entry has no effect if the token already has the new etag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutToken {
    /// The version to replace, or `None` if there must be no token of this name.
    pub previous: Option<Etag>,
    pub token: Arc<StoredToken>,
}

impl fmt::Display for PutToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "put token {}", self.token.name)
    }
}

impl LogCommand for PutToken {
    type Message = proto::PutToken;

    const LEVEL: FeatureLevel = FeatureLevel::V0_4;

    fn to_proto(&self) -> proto::PutToken {
        proto::PutToken {
            previous_etag: self.previous.map_or(0, |etag| etag.0),
            token: Some(StoredToken::clone(&self.token)),
        }
    }

    fn from_proto(message: proto::PutToken) -> Result<Self, CodecError> {
        Ok(Self {
            previous: (message.previous_etag != 0).then_some(Etag(message.previous_etag)),
            token: Arc::new(message.token.ok_or(CodecError::Missing("the token"))?),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let tokens = &mut state.founded()?.settings.tokens;
        let current = tokens.get(&self.token.name).map(|token| Etag(token.etag));
        if current == Some(Etag(self.token.etag)) {
            return Ok(Applied::default());
        }
        self.previous.map_or(Expect::NoRecord, Expect::Etag).check(current)?;
        if current.is_none() && tokens.len() >= STORED_TOKENS {
            let unused = oldest_unused(tokens).ok_or(CommandRefusal::TooManyTokens)?;
            Arc::make_mut(tokens).remove(&unused);
        }
        Arc::make_mut(tokens).insert(self.token.name.clone(), Arc::clone(&self.token));
        state.publish_cluster();
        Ok(Applied::default())
    }
}

/// Returns the name of the oldest revoked token whose removal would make no secret valid again.
fn oldest_unused(tokens: &StoredTokens) -> Option<String> {
    let unused = tokens.values().filter(|token| token.revoked && !token.overrides);
    unused.min_by_key(|token| token.updated_unix_ms).map(|token| token.name.clone())
}
