//! Converts openraft's log ids, votes, memberships and entries to and from `rollcall.storage.v1`.
//! Commands are encoded by [`crate::codec`].

use bytes::Bytes;
use openraft::{EntryPayload, vote::leader_id_adv::LeaderId};
use prost::Message;
use rollcall_proto::storage as proto;
use thiserror::Error;

use super::logged_command::LoggedCommand;
use crate::{
    codec::CodecError,
    raft::type_config::{Entry, LogId, Member, Membership, Vote},
};

/// Error returned when a Raft record cannot be decoded.
#[derive(Debug, Error)]
pub enum EntryCodecError {
    /// The bytes are not a valid protobuf message of the expected type.
    #[error("failed to decode a Raft record: {0}")]
    Decode(#[from] prost::DecodeError),
    /// A required field is missing.
    #[error("a Raft record is missing its {0}")]
    Missing(&'static str),
    /// An entry has both a command and a membership.
    #[error("an entry contains both a command and a membership")]
    TwoPayloads,
    /// A membership is invalid, for example because a voter is not a member.
    #[error("invalid membership: {0}")]
    Membership(String),
    /// A peer sent an entry that exceeds the size limit. Appending it would stop this node.
    #[error("an entry is too large: {bytes} bytes, the limit is {limit}")]
    TooLarge { bytes: usize, limit: usize },
    /// The entry's command cannot be decoded.
    #[error(transparent)]
    Command(#[from] CodecError),
}

impl From<EntryCodecError> for std::io::Error {
    fn from(error: EntryCodecError) -> Self {
        Self::other(error)
    }
}

/// Wire-compatible with `rollcall.storage.v1.Entry`, but leaves the command encoded.
#[derive(Clone, PartialEq, Message)]
struct EncodedEntry {
    #[prost(message, optional, tag = "1")]
    log_id: Option<proto::LogId>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    command: Option<Bytes>,
    #[prost(message, optional, tag = "3")]
    membership: Option<proto::Membership>,
}

/// Encodes an entry for the log and for replication.
pub fn encode_entry(entry: &Entry) -> Bytes {
    let (command, membership) = match &entry.payload {
        EntryPayload::Blank => (None, None),
        EntryPayload::Normal(command) => (Some(command.bytes().clone()), None),
        EntryPayload::Membership(membership) => (None, Some(membership_to_proto(membership))),
    };
    let log_id = Some(log_id_to_proto(&entry.log_id));
    EncodedEntry { log_id, command, membership }.encode_to_vec().into()
}

/// The inverse of [`encode_entry`]. The entry retains the encoded command.
///
/// # Errors
/// Fails if the entry is corrupt or not supported by this version.
pub fn decode_entry(bytes: Bytes) -> Result<Entry, EntryCodecError> {
    let entry = EncodedEntry::decode(bytes)?;
    let log_id = log_id_from_proto(entry.log_id.ok_or(EntryCodecError::Missing("log id"))?);
    let payload = match (entry.command, entry.membership) {
        (None, None) => EntryPayload::Blank,
        (Some(command), None) => EntryPayload::Normal(LoggedCommand::read(command)?),
        (None, Some(membership)) => EntryPayload::Membership(membership_from_proto(membership)?),
        (Some(_), Some(_)) => return Err(EntryCodecError::TwoPayloads),
    };
    Ok(Entry { log_id, payload })
}

pub fn log_id_to_proto(log_id: &LogId) -> proto::LogId {
    proto::LogId { term: log_id.leader_id.term, leader: log_id.leader_id.node_id, index: log_id.index }
}

pub fn log_id_from_proto(log_id: proto::LogId) -> LogId {
    LogId { leader_id: LeaderId { term: log_id.term, node_id: log_id.leader }, index: log_id.index }
}

pub fn vote_to_proto(vote: &Vote) -> proto::Vote {
    proto::Vote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
}

pub fn vote_from_proto(vote: proto::Vote) -> Vote {
    Vote { leader_id: LeaderId { term: vote.term, node_id: vote.node }, committed: vote.committed }
}

pub fn membership_to_proto(membership: &Membership) -> proto::Membership {
    let configs = membership.get_joint_config().iter();
    let members = membership.nodes().map(|(&id, member)| {
        (id, proto::Member { name: member.name.clone(), peer_addr: member.peer_addr.clone() })
    });
    proto::Membership {
        configs: configs.map(|voters| proto::VoterSet { ids: voters.iter().copied().collect() }).collect(),
        members: members.collect(),
    }
}

/// Decodes and validates a membership.
///
/// # Errors
/// Fails if a voter is not a member or a voter set is empty.
pub fn membership_from_proto(membership: proto::Membership) -> Result<Membership, EntryCodecError> {
    let configs = membership.configs.into_iter().map(|voters| voters.ids.into_iter().collect());
    let members = membership
        .members
        .into_iter()
        .map(|(id, member)| (id, Member { name: member.name, peer_addr: member.peer_addr }));
    let members: std::collections::BTreeMap<u64, Member> = members.collect();
    Membership::new(configs.collect(), members)
        .map_err(|error| EntryCodecError::Membership(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::Entry as RaftEntry;

    use super::*;
    use crate::{
        commands::{Command, NodeDown, NodeDownReason},
        model::ids::{Incarnation, NodeId, UnixMillis},
    };

    fn log_id() -> LogId {
        LogId { leader_id: LeaderId { term: 5, node_id: 3 }, index: 77 }
    }

    fn joint() -> Membership {
        let member = |id: u64| Member { name: format!("n{id}"), peer_addr: format!("h{id}:7402") };
        let members: BTreeMap<u64, Member> = (1..=4).map(|id| (id, member(id))).collect();
        Membership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])], members).unwrap()
    }

    #[test]
    fn all_entry_kinds_round_trip() {
        let (node, incarnation, at) = (NodeId(2), Incarnation(9), UnixMillis(5));
        let down =
            NodeDown { node, incarnation, reason: NodeDownReason::Stopped, at, min_log_position: None };
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Command::NodeDown(down).into()),
            EntryPayload::Membership(joint()),
        ];
        for payload in payloads {
            let entry: Entry = RaftEntry { log_id: log_id(), payload };
            let bytes = encode_entry(&entry);
            assert!(proto::Entry::decode(bytes.clone()).is_ok());
            assert_eq!(decode_entry(bytes).unwrap(), entry);
        }
    }

    #[test]
    fn votes_round_trip() {
        let vote = Vote { leader_id: LeaderId { term: 5, node_id: 3 }, committed: true };
        assert_eq!(vote_from_proto(vote_to_proto(&vote)), vote);
    }

    #[test]
    fn entry_without_log_id_is_rejected() {
        assert!(matches!(decode_entry(Bytes::new()), Err(EntryCodecError::Missing("log id"))));
    }

    #[test]
    fn voter_missing_from_members_is_rejected() {
        let mut membership = membership_to_proto(&joint());
        membership.members.remove(&2);
        assert!(matches!(membership_from_proto(membership), Err(EntryCodecError::Membership(_))));
    }
}
