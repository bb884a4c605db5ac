//! The `SetAccessRules` command.

use std::{fmt, sync::Arc};

use rollcall_proto::storage::{self as proto, set_access_rules};

use super::{Expect, LogCommand};
use crate::{
    codec::CodecError,
    model::{
        ids::{Etag, LogIndex},
        policy::AccessRules,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Replaces the stored access rules. The proposing node validates `text`; the state machine treats
/// it as opaque.
///
/// Idempotent: the entry has no effect if the rules already have `new_etag`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetAccessRules {
    pub expect: Expect,
    /// Random and never 0.
    pub new_etag: Etag,
    /// The contents of an `access` file. An empty string removes the stored rules.
    pub text: Arc<str>,
}

impl fmt::Display for SetAccessRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set access rules ({} bytes)", self.text.len())
    }
}

impl LogCommand for SetAccessRules {
    type Message = proto::SetAccessRules;

    fn to_proto(&self) -> proto::SetAccessRules {
        proto::SetAccessRules {
            expect: Some(match self.expect {
                Expect::AnyRecord => set_access_rules::Expect::Any(proto::AnyRecord {}),
                Expect::NoRecord => set_access_rules::Expect::None(proto::NoRecord {}),
                Expect::Etag(etag) => set_access_rules::Expect::Etag(etag.0),
            }),
            new_etag: self.new_etag.0,
            text: self.text.to_string(),
        }
    }

    fn from_proto(message: proto::SetAccessRules) -> Result<Self, CodecError> {
        let expect = match message.expect.ok_or(CodecError::UnknownKind("a condition"))? {
            set_access_rules::Expect::Any(_) => Expect::AnyRecord,
            set_access_rules::Expect::None(_) => Expect::NoRecord,
            set_access_rules::Expect::Etag(etag) => Expect::Etag(Etag(etag)),
        };
        Ok(Self { expect, new_etag: Etag(message.new_etag), text: message.text.into() })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let stored = &mut state.founded()?.settings.access_rules;
        let current = stored.as_ref().map(|rules| rules.etag);
        let is_repeat = current.map_or(self.text.is_empty(), |etag| etag == self.new_etag);
        if is_repeat {
            return Ok(Applied::default());
        }
        self.expect.check(current)?;
        let rules = AccessRules { etag: self.new_etag, text: Arc::clone(&self.text) };
        *stored = (!self.text.is_empty()).then(|| Arc::new(rules));
        state.publish_cluster();
        Ok(Applied::default())
    }
}
