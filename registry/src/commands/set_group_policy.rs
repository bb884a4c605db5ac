//! The `SetGroupPolicy` command.

use std::fmt;

use compact_str::CompactString;
use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    model::{
        ids::{Etag, LogIndex},
        policy::GroupPolicy,
        refusal::{CommandRefusal, RecordRefusal},
        state::{Applied, State},
    },
};

/// Replaces a group's policy. Setting the default policy removes the group from the table.
///
/// Idempotent: the entry has no effect if the group already has this policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetGroupPolicy {
    pub namespace: CompactString,
    /// The group, which does not need to have devices. An empty name selects the whole namespace.
    pub group: CompactString,
    pub policy: GroupPolicy,
    /// If set, the current policy must have this etag.
    pub expect: Option<Etag>,
}

impl fmt::Display for SetGroupPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set policy of group {}/{}", self.namespace, self.group)
    }
}

impl LogCommand for SetGroupPolicy {
    type Message = proto::SetGroupPolicy;

    fn to_proto(&self) -> proto::SetGroupPolicy {
        let command = self.policy.to_command(&self.namespace, &self.group);
        proto::SetGroupPolicy { etag: self.expect.map(|etag| etag.0), ..command }
    }

    fn from_proto(message: proto::SetGroupPolicy) -> Result<Self, CodecError> {
        let policy = GroupPolicy::from_command(&message)?;
        let expect = message.etag.map(Etag);
        Ok(Self { namespace: message.namespace.into(), group: message.group.into(), policy, expect })
    }

    /// Calls already in progress keep their deadlines.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let policies = &mut state.founded()?.settings.groups;
        let present = policies.get(&self.namespace, &self.group).unwrap_or_default();
        if present == self.policy {
            return Ok(Applied::default());
        }
        let current = present.etag();
        if self.expect.is_some_and(|expected| expected != current) {
            return Err(RecordRefusal::EtagMismatch { current }.into());
        }
        policies.set(&self.namespace, &self.group, &self.policy)?;
        state.publish_cluster();
        Ok(Applied::default())
    }
}
